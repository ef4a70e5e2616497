//! Executes a transaction that is given as text (docs/kvd/transactions.md).
//!
//! | Module | What it does |
//! |---|---|
//! | `scanner` | decodes the text, and reads its words and quoted strings |
//! | `parser` | the grammar, and that of etcdctl |

pub(crate) mod parser;
mod scanner;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use quorumkv_client::{
    Client, Projection, RangeOptions, RangeResult, Rejection, Step, Transaction, TxnResponse,
};
use serde::Serialize;

use crate::commands::items::{self, Fields, ItemJson};
use crate::commands::value_source::{Source, ValueArguments};
use crate::exit::{Code, Failure};
use crate::files::Input;
use crate::output::{Format, Output};
use crate::warnings::warn;

pub(crate) const EXAMPLES: &str = "\
Examples:
  kvctl txn 'if absent(owner) then put owner me; put state new'
  kvctl txn <<'END'
  if value(job/state) = running and version(job/plan) = 42
  then
    put job/state \"all done\"
    del --prefix job/tasks/
  else
    get job/state    # beside a put or a del, a get needs history
  end
  END

Tests:      version|created|count|lease|value(KEYS) =|!=|<|> OPERAND, exists(KEYS), absent(KEYS)
Operations: put KEY VALUE [--lease ID], del KEYS, if ... end,
            get KEYS [--limit N] [--reverse] [--keys-only] [--count-only]
KEYS:       KEY, --prefix PREFIX, --from KEY --to KEY (either or both), --all

The three paragraphs of `etcdctl txn` are accepted too. Exits with status 4 if the first condition fails.";

/// The text of a transaction.
#[derive(Args, Debug)]
pub(crate) struct TxnArguments {
    /// The transaction; omit it to read stdin
    #[arg(conflicts_with = "file")]
    text: Option<OsString>,
    /// Read the transaction from a file
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Accepted for etcdctl users: a terminal is always read interactively
    #[arg(short = 'i', long = "interactive", hide = true)]
    _interactive: bool,
}

impl TxnArguments {
    /// Reads and parses the transaction.
    pub(crate) fn read(self) -> Result<Transaction, Failure> {
        let is_file_name = self.text.as_ref().is_some_and(|text| Path::new(text).is_file());
        let value = self.text.or_else(|| Some("-".into()));
        let source = Source::from(ValueArguments { value, file: self.file });
        if source == Source::Read(Input::Stdin) && io::stdin().is_terminal() {
            warn("type the transaction, then press Ctrl-D; `kvctl txn --help` shows the syntax");
        }
        parser::parse(&source.value()?).map_err(|error| {
            let failure = match error.rejection {
                Some(reason) => Failure::rejected(reason, error.to_string()),
                None => Failure::new(Code::Usage, error.to_string()),
            };
            let advice = if is_file_name { "to read a file, use --file" } else { "see `kvctl txn --help`" };
            failure.advise(advice).detail("line", error.line).detail("column", error.column)
        })
    }
}

pub(crate) async fn run(
    client: &Client,
    transaction: Transaction,
    output: &mut Output,
) -> Result<(), Failure> {
    let response = client.txn(transaction.clone()).await.map_err(|error| match error.rejection() {
        Some(Rejection::HistoryOff) => needs_history(&transaction),
        Some(_) | None => error.into(),
    })?;
    let executed = transaction.steps_on(response.path);
    let options = executed.iter().filter_map(|step| match step {
        Step::Get { options, .. } => Some(*options),
        _ => None,
    });
    let reads: Vec<Read> =
        options.zip(&response.reads).map(|(options, result)| Read { options, result }).collect();
    let is_conditional = transaction.steps.iter().any(|step| matches!(step, Step::If { .. }));
    let succeeded = !is_conditional || response.path.held(0);
    let has_written = executed.iter().any(|step| !matches!(step, Step::Get { .. }));
    show(&response, succeeded, has_written, &reads, output)?;
    if reads.iter().any(Read::is_truncated) {
        warn(
            "the keys that were read exceed the size of one response, so some are missing: use `kvctl scan`",
        );
    }
    let version = response.version;
    if response.reads_lost {
        let message = format!("the transaction was committed at version {version}, but its reads are lost");
        return Err(Failure::new(Code::Other, message)
            .advise("do not repeat it")
            .detail("reason", "reads_lost"));
    }
    if succeeded {
        return Ok(());
    }
    let effect = if has_written { "the remaining operations were executed" } else { "nothing changed" };
    Err(Failure::new(Code::PreconditionFailed, format!("the condition failed; {effect}")))
}

/// Its exit code is not 4, which a script would take for a condition that failed.
fn needs_history(transaction: &Transaction) -> Failure {
    let (step, instead) = if transaction.has_gets() && !transaction.is_read_only() {
        ("a get in a transaction that also writes", "read the key afterwards")
    } else {
        ("a test of a key's creation or count against a number other than 0", "test its version (etcd's mod)")
    };
    Failure::new(Code::Other, format!("{step} needs history, which is off; nothing changed"))
        .advise(format!("run `kvctl history on`, or {instead}"))
        .detail("reason", Rejection::HistoryOff.name())
}

/// A get that was executed.
struct Read<'a> {
    options: RangeOptions,
    result: &'a RangeResult,
}

impl Read<'_> {
    fn is_truncated(&self) -> bool {
        self.result.more && (self.options.limit == 0 || self.result.count < u64::from(self.options.limit))
    }

    fn fields(&self, meta: bool) -> Fields {
        Fields { value: self.options.projection == Projection::Values, meta }
    }
}

#[derive(Serialize)]
struct TxnJson<'a> {
    succeeded: bool,
    version: String,
    deleted: u32,
    reads: Vec<ReadJson<'a>>,
}

#[derive(Serialize)]
struct ReadJson<'a> {
    items: Vec<ItemJson<'a>>,
    count: String,
    more: bool,
}

impl<'a> From<&Read<'a>> for ReadJson<'a> {
    fn from(read: &Read<'a>) -> Self {
        let RangeResult { items, count, more } = read.result;
        let items = items.iter().map(|item| ItemJson::new(item, read.fields(true))).collect();
        Self { items, count: count.to_string(), more: *more }
    }
}

fn show(
    response: &TxnResponse,
    succeeded: bool,
    has_written: bool,
    reads: &[Read],
    output: &mut Output,
) -> Result<(), Failure> {
    let (version, deleted) = (response.version.to_string(), response.deleted);
    match output.format {
        Format::Json => {
            let reads = reads.iter().map(ReadJson::from).collect();
            return output.json(&TxnJson { succeeded, version, deleted, reads });
        }
        Format::Raw => output.line(&version)?,
        Format::Table => {
            let done = if has_written { "committed" } else { "evaluated" };
            let deleted = if deleted > 0 { format!("; keys deleted: {deleted}") } else { String::new() };
            output.line(&format!("{done} at version {version}{deleted}"))?;
        }
    }
    for read in reads {
        let is_table = output.format == Format::Table;
        if is_table {
            output.line("")?;
        }
        match read.options.projection {
            Projection::Count => output.line(&read.result.count.to_string())?,
            _ if is_table && read.result.items.is_empty() => output.line("no keys")?,
            Projection::Values | Projection::Keys => {
                items::show(&read.result.items, read.fields(false), true, output)?;
            }
        }
    }
    Ok(())
}
