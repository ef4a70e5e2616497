//! What the command lines of all programs share: [paths], and the commands `completions` and `man`.
//!
//! Those two are generated from the definition of the command line, so they always agree with `--help`, and a
//! program from `cargo install` needs no files beside it.

mod page;
pub mod paths;

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::{Command, Subcommand, ValueHint};
use clap_complete::Shell;
use thiserror::Error;

/// The commands that document a program.
#[derive(Subcommand, Clone, Debug)]
pub enum ManualCommand {
    /// Print a completion script for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Write the man pages of this program and its commands
    Man {
        /// The directory for the pages; created if it is missing
        #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
        directory: PathBuf,
    },
}

/// A man page or its directory cannot be written.
#[derive(Debug, Error)]
#[error("cannot write {}: {source}; name a directory that you may write to", path.display())]
pub struct WriteError {
    path: PathBuf,
    source: io::Error,
}

impl ManualCommand {
    /// The definitions of these commands, to be added after a program's own.
    #[must_use]
    pub fn definitions(program: &str) -> Vec<Command> {
        let parent = Self::augment_subcommands(Command::new("parent"));
        let define = |command: &Command| Self::with_example(program, command.clone().display_order(None));
        parent.get_subcommands().map(define).collect()
    }

    /// Adds the example to the help of one of these commands. Any other command is returned unchanged.
    #[must_use]
    pub fn with_example(program: &str, command: Command) -> Command {
        let arguments = match command.get_name() {
            "completions" => format!("completions bash >/etc/bash_completion.d/{program}"),
            "man" => "man /usr/local/share/man/man1".to_owned(),
            _ => return command,
        };
        command.after_help(format!("Example:\n  {program} {arguments}"))
    }

    /// Runs this command for the program with the command line `program`. Returns the text for stdout.
    ///
    /// # Errors
    /// A man page cannot be written.
    pub fn run(&self, mut program: Command) -> Result<String, WriteError> {
        match self {
            Self::Completions { shell } => {
                let (name, mut script) = (program.get_name().to_owned(), Vec::new());
                clap_complete::generate(*shell, &mut program, name, &mut script);
                Ok(String::from_utf8_lossy(&script).into_owned())
            }
            Self::Man { directory } => {
                let failed = |source| WriteError { path: directory.clone(), source };
                fs::create_dir_all(directory).map_err(failed)?;
                program = program.disable_help_subcommand(true);
                // This gives each command its full name, and the global options.
                program.build();
                write_pages(&program, program.get_name(), directory)?;
                Ok(String::new())
            }
        }
    }
}

/// Writes the page of a command, and those of the commands below it.
fn write_pages(command: &Command, program: &str, directory: &Path) -> Result<(), WriteError> {
    let path = directory.join(format!("{}.1", command.get_display_name().unwrap_or(program)));
    let written = page::render(command, program).and_then(|page| fs::write(&path, page));
    written.map_err(|source| WriteError { path, source })?;
    let mut visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    visible.try_for_each(|command| write_pages(command, program, directory))
}
