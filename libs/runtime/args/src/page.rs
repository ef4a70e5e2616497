//! The man page of one command.

use std::io;

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

/// Where the Debian package puts the manual.
const MANUAL: &str = "/usr/share/doc/quorumkv/docs";

/// The page, in roff. `command` is `program` or one of its subcommands, and has been built.
pub(crate) fn render(command: &Command, program: &str) -> io::Result<Vec<u8>> {
    // An empty date needs quotes, or the next argument takes its place. Without one, packages are reproducible.
    let man = Man::new(command.clone())
        .date("\"\"")
        .source(concat!("quorumkv ", env!("CARGO_PKG_VERSION")))
        .manual("quorumkv manual");
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    // A flag must not be hyphenated.
    page.extend(b".nh\n.ad l\n");
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    man.render_options_section(&mut page)?;

    let mut end = Roff::new();
    if let Some(text) = command.get_after_long_help().or_else(|| command.get_after_help()) {
        add_after_help(&mut end, &text.to_string());
    }
    end.control("SH", ["SEE ALSO"]);
    if command.get_name() != program {
        end.text([bold(program), roman("(1),")]);
    }
    end.text([roman(format!("{MANUAL}/README.md"))]);
    end.to_writer(&mut page)?;
    // Outside a UTF-8 locale, as in most containers, man drops an ellipsis. `\&` keeps a leading dot text.
    Ok(String::from_utf8_lossy(&page).replace('…', r"\&...").into_bytes())
}

/// Adds the text that ends `--help`. Its indented lines are commands or tables, which `clap_mangen` would
/// reflow into one paragraph.
fn add_after_help(page: &mut Roff, text: &str) {
    page.control("SH", [if text.contains("Example") { "EXAMPLES" } else { "NOTES" }]);
    for line in text.lines().skip_while(|line| matches!(*line, "Example:" | "Examples:")) {
        if line.is_empty() {
            page.control("PP", []);
        } else if line.starts_with(' ') {
            page.control("nf", []).text([roman(line)]).control("fi", []);
        } else {
            page.text([roman(line)]);
        }
    }
}
