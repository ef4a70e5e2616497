//! Output on stdout: tables for humans, JSON for scripts, and raw bytes for pipes.

use std::io::{self, BufWriter, IsTerminal, StdoutLock, Write};
use std::os::fd::AsFd;

use clap::ValueEnum;
use comfy_table::{Cell, CellAlignment, Table, presets};
pub(crate) use quorumkv_records::text::{printable, shortened, text_or_base64, to_json};
use quorumkv_values::text::bidi_escaped;
use serde::Serialize;
use tokio::io::{Interest, Ready};
use tokio::net::unix::pipe;

use crate::exit::Failure;

/// How results are written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Format {
    /// Aligned columns; values are shortened and made printable.
    Table,
    /// One JSON object per line; 64-bit numbers are strings.
    Json,
    /// The bytes themselves, or tab-separated columns without a header.
    Raw,
}

/// Stdout, buffered, in the chosen format.
pub(crate) struct Output {
    pub(crate) format: Format,
    stdout: BufWriter<StdoutLock<'static>>,
    /// Whether a person reads the table. Only then may it differ from what scripts know.
    pub(crate) is_interactive: bool,
    is_reader_gone: bool,
}

impl Output {
    pub(crate) fn new(format: Format) -> Self {
        Self {
            format,
            stdout: BufWriter::with_capacity(64 << 10, io::stdout().lock()),
            is_interactive: format == Format::Table && io::stdout().is_terminal(),
            is_reader_gone: false,
        }
    }

    /// Writes bytes. Without a reader they are dropped, so that the command still runs to completion.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let written = if self.is_interactive
            && let Ok(text) = std::str::from_utf8(bytes)
        {
            self.stdout.write_all(bidi_escaped(text).as_bytes())
        } else {
            self.stdout.write_all(bytes)
        };
        self.check(written)
    }

    /// One line of text.
    pub(crate) fn line(&mut self, line: &str) -> Result<(), Failure> {
        self.bytes(line.as_bytes())?;
        self.bytes(b"\n")
    }

    /// One line of JSON.
    pub(crate) fn json(&mut self, value: &impl Serialize) -> Result<(), Failure> {
        self.line(&to_json(value))
    }

    /// Rows in columns: a table with its header, or tab-separated.
    pub(crate) fn rows(&mut self, columns: &[Column], rows: &[Vec<String>]) -> Result<(), Failure> {
        if self.format == Format::Table {
            return self.bytes(table(columns, rows).as_bytes());
        }
        rows.iter().try_for_each(|row| self.line(&row.join("\t")))
    }

    /// Flushes, ignoring a missing reader. For a command that has more work to do.
    pub(crate) fn show_now(&mut self) -> Result<(), Failure> {
        let flushed = self.stdout.flush();
        self.check(flushed)
    }

    /// Flushes. Fails with [`Failure::BrokenPipe`] without a reader, which ends a listing.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        self.show_now()?;
        if self.is_reader_gone { Err(Failure::BrokenPipe) } else { Ok(()) }
    }

    fn check(&mut self, written: io::Result<()>) -> Result<(), Failure> {
        match written.map_err(|error| Failure::stdout(&error)) {
            Err(Failure::BrokenPipe) => {
                self.is_reader_gone = true;
                Ok(())
            }
            written => written,
        }
    }
}

/// Waits until the reader of stdout has exited. A command that prints rarely would otherwise outlive its pipeline.
pub(crate) async fn reader_gone() {
    // Unchecked, so that stdout stays blocking. This fails for a regular file, which has no reader.
    let stdout = io::stdout().as_fd().try_clone_to_owned().and_then(pipe::Sender::from_owned_fd_unchecked);
    if !matches!(&stdout, Ok(stdout) if stdout.ready(Interest::ERROR).await.is_ok_and(Ready::is_error)) {
        std::future::pending::<()>().await;
    }
}

/// A member of a JSON object with these bytes: `NAME` if they are UTF-8, else `NAME_base64`.
pub(crate) fn bytes_member(name: &str, bytes: &[u8]) -> (String, String) {
    match text_or_base64(bytes) {
        (Some(text), _) => (name.to_owned(), text.to_owned()),
        (None, base64) => (format!("{name}_base64"), base64.unwrap_or_default()),
    }
}

/// A column's header, and whether it holds numbers.
#[derive(Clone, Copy)]
pub(crate) struct Column {
    name: &'static str,
    numeric: bool,
}

/// A column of text.
pub(crate) const fn text(name: &'static str) -> Column {
    Column { name, numeric: false }
}

/// A column of numbers, aligned to the right.
pub(crate) const fn number(name: &'static str) -> Column {
    Column { name, numeric: true }
}

/// Columns aligned with spaces, without lines, so that other tools can split them.
pub(crate) fn table(columns: &[Column], rows: &[Vec<String>]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(columns.iter().map(|column| column.name));
    for row in rows {
        table.add_row(row.iter().zip(columns).map(|(cell, column)| {
            let side = if column.numeric { CellAlignment::Right } else { CellAlignment::Left };
            Cell::new(cell).set_alignment(side)
        }));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_table_is_aligned_without_trailing_spaces() {
        let rows = [vec!["a".to_owned(), "5".to_owned()], vec!["größer".to_owned(), "1000".to_owned()]];
        expect![[r"
            KEY     VERSION
            a             5
            größer     1000
        "]]
        .assert_eq(&table(&[text("KEY"), number("VERSION")], &rows));
    }
}
