//! Reads a whole backup and verifies its checksum.

use std::io::{self, BufRead, Read};

use quorumkv_records::backup::mark::{Content, Mark};
use quorumkv_records::error::Unsupported;
use quorumkv_records::lines::Lines;

use crate::commands::transfer;
use crate::exit::{Code, Failure};
use crate::formats::{self, Options};

/// Reads the input, which has `size` bytes if known. Returns the last line of an intact backup.
pub(super) fn check(name: &str, input: impl Read + Send, size: Option<u64>) -> Result<Mark, Failure> {
    let bar = transfer::bar(size);
    let opened = formats::open(bar.wrap_read(input), Options::default())
        .and_then(|converted| read(&mut Lines::of_backup(converted.lines)));
    bar.finish_and_clear();
    opened.unwrap_or_else(|error| Err(unreadable(&error))).map_err(|problem| {
        let failure = Failure::new(Code::Other, format!("{name} {}", problem.what));
        match problem.advice {
            Some(advice) => failure.advise(advice),
            None => failure,
        }
    })
}

/// A defect of a file, with advice.
#[derive(PartialEq, Eq, Debug)]
struct Problem {
    what: String,
    advice: Option<&'static str>,
}

impl Problem {
    fn damaged(what: impl Into<String>) -> Self {
        Self { what: what.into(), advice: Some("take another backup") }
    }
}

/// An unexpected end of file, as in a compressed file, also counts as truncation.
fn unreadable(error: &io::Error) -> Problem {
    if let Some(hint) = Unsupported::within(error) {
        return Problem { what: format!("cannot be read as a backup: {hint}"), advice: None };
    }
    match error.kind() {
        io::ErrorKind::UnexpectedEof => Problem::damaged("is truncated: its end is missing"),
        io::ErrorKind::InvalidData => Problem::damaged(format!("is damaged, or not a backup: {error}")),
        _ => Problem { what: format!("cannot be read: {error}"), advice: None },
    }
}

fn read(lines: &mut Lines<impl BufRead>) -> io::Result<Result<Mark, Problem>> {
    let no_backup = || Problem {
        what: "is not a backup: its first line is not a backup header".to_owned(),
        advice: Some("other files are read by `kvctl import`"),
    };
    let first = match lines.next()? {
        Some(_) if Mark::is_in(lines.text()) => Mark::parse(lines.text()),
        Some(_) => return Ok(Err(no_backup())),
        None => return Ok(Err(Problem { what: "is empty".to_owned(), advice: None })),
    };
    let first = match first {
        Ok(first) => first,
        Err(problem) => return Ok(Err(Problem::damaged(format!("cannot be used: {problem}")))),
    };
    let mut content = Content::default();
    loop {
        // Only the last mark may lack its newline.
        let line = lines.next()?.filter(|line| line.complete || Mark::parse(lines.text()).is_ok());
        let Some(line) = line else {
            let what = format!("is truncated: its end is missing after {} records", content.records);
            return Ok(Err(Problem::damaged(what)));
        };
        match line.record {
            Ok(Some(record)) => content.add(&record),
            Ok(None) if Mark::is_in(lines.text()) => break,
            Ok(None) => {}
            Err(problem) => {
                return Ok(Err(Problem::damaged(format!("is damaged in line {}: {problem}", line.number))));
            }
        }
    }
    let last = first.end(&content);
    if Mark::parse(lines.text()).as_ref() != Ok(&last) {
        let what =
            format!("is damaged: its {} records do not match the checksum in its last line", content.records);
        return Ok(Err(Problem::damaged(what)));
    }
    while let Some(line) = lines.next()? {
        if !lines.text().trim_ascii().is_empty() {
            return Ok(Err(Problem::damaged(format!(
                "has trailing data after its end, in line {}",
                line.number
            ))));
        }
    }
    Ok(Ok(last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorumkv_records::lines::{self, Record};

    /// A backup of two records, with its last line.
    fn backup() -> (String, Mark) {
        let first = Mark::new("c".to_owned(), "7".to_owned(), "today".to_owned());
        let (mut text, mut content) = (first.line(), Content::default());
        for (key, value) in [("a", "1"), ("b", "\u{fc}\n")] {
            let record = Record { key: key.into(), value: value.into() };
            text.push_str(&format!("{}\n", lines::format(&record.key, &record.value)));
            content.add(&record);
        }
        let last = first.end(&content);
        text.push_str(&last.line());
        (text, last)
    }

    fn checked(text: &str) -> Result<Mark, Problem> {
        read(&mut Lines::of_backup(text.as_bytes())).unwrap()
    }

    #[test]
    fn any_changed_or_missing_line_is_detected() {
        let (text, last) = backup();
        assert_eq!(checked(&text), Ok(last));
        let lines: Vec<&str> = text.lines().collect();
        for missing in 0..lines.len() {
            let rest: Vec<_> =
                (0..lines.len()).filter(|&line| line != missing).map(|line| lines[line]).collect();
            assert!(checked(&rest.join("\n")).is_err(), "without line {missing}");
            let twice: Vec<_> = lines[..=missing].iter().chain(&lines[missing..]).copied().collect();
            assert!(checked(&twice.join("\n")).is_err(), "line {missing} twice");
        }
        for (from, to) in [("\"1\"", "\"2\""), ("today", "never"), ("\"7\"", "\"8\""), ("\"a\"", "\"aa\"")] {
            assert!(checked(&text.replacen(from, to, 1)).is_err(), "{from} became {to}");
        }
    }

    #[test]
    fn every_truncation_is_detected() {
        let (text, _) = backup();
        for end in (0..text.len() - 1).filter(|&end| text.is_char_boundary(end)) {
            assert!(checked(&text[..end]).is_err(), "cut at {end}");
        }
    }
}
