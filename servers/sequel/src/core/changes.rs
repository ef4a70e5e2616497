//! The changes of a turn, as the statements with which the other servers apply them.
//!
//! The statements name rows and values, and so have one result everywhere. Only a statement that changes definitions
//! is the client's own.

use super::outcomes::{self, Record};
use super::request::{Request, Work};
use super::turn::{Context, Script};
use crate::sql::Statement;
use crate::wire::Message;

/// The maximum size of the changes of a turn. ZooKeeper holds them in memory.
pub const MAX_CHANGES: usize = 128 << 20;

/// What the holder of a turn proposes to commit.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Changes {
    /// The request that the other servers execute.
    pub request: Request,
    /// Its outcome, which 0.3.0 compares with its own.
    pub record: Option<Record>,
}

/// Assembles [`Changes`].
#[derive(Clone, Debug, Default)]
pub struct ChangesBuilder {
    /// Whether a server of 0.3.0 has to execute them. It has only its own functions, and needs a record.
    pub for_older_servers: bool,
    /// When the transaction began, in microseconds since 1970.
    pub time: i64,
    script: Script,
    /// The command tag of each statement.
    tags: Vec<String>,
    size: usize,
}

impl ChangesBuilder {
    /// Creates a builder without statements.
    #[must_use]
    pub fn new(for_older_servers: bool) -> Self {
        Self { for_older_servers, ..Self::default() }
    }

    /// Sets the context of the next statement.
    pub fn enter(&mut self, context: Context) {
        self.size += context.size();
        self.script.contexts.insert(self.tags.len(), context);
    }

    /// Adds a statement, and the command tag that it must have.
    pub fn push(&mut self, statement: Statement, tag: &str) {
        self.size += statement.size();
        self.script.statements.push(statement);
        self.tags.push(tag.to_owned());
    }

    /// Adds a statement that is executed for each row of `input`.
    pub fn push_with_input(&mut self, statement: Statement, input: Vec<u8>) {
        self.size += input.len();
        self.script.inputs.insert(self.tags.len(), input.into());
        self.push(statement, "");
    }

    /// The number of statements so far.
    #[must_use]
    pub const fn count(&self) -> usize {
        self.tags.len()
    }

    /// Removes the statements from this one on.
    pub fn truncate(&mut self, count: usize) {
        let statements = self.script.statements.drain(count..).map(|statement| statement.size());
        let contexts = self.script.contexts.split_off(&count).into_values().map(|context| context.size());
        let inputs = self.script.inputs.split_off(&count).into_values().map(|input| input.len());
        self.size -= statements.chain(contexts).chain(inputs).sum::<usize>();
        self.tags.truncate(count);
    }

    /// Checks the size, with these bytes that are yet to be added.
    ///
    /// # Errors
    ///
    /// It exceeds [`MAX_CHANGES`].
    pub fn check_size(&self, pending: usize) -> Result<(), Message> {
        if self.size + pending > MAX_CHANGES { Err(too_large()) } else { Ok(()) }
    }

    /// The changes, which begin with these settings.
    ///
    /// # Errors
    ///
    /// They exceed [`MAX_CHANGES`].
    pub fn finish(self, settings: Vec<(String, String)>) -> Result<Changes, Message> {
        self.check_size(0)?;
        let script = Script { time: self.time, ..self.script };
        let work = if self.for_older_servers { Work::Script(script) } else { Work::Changes(script) };
        let request = Request { name: None, settings, work };
        let tags = self.tags.iter().map(String::as_str);
        let record = self.for_older_servers.then(|| vec![outcomes::of_tags(&request, tags.collect())]);
        Ok(Changes { request, record })
    }
}

/// The error for a transaction that exceeds [`MAX_CHANGES`].
#[must_use]
pub fn too_large() -> Message {
    let message =
        format!("the changes of this transaction exceed {} MiB; nothing was written", MAX_CHANGES >> 20);
    Message::error("54000", message).hint(
        "Split them into several transactions. A large database can also be the starting point of a new log.",
    )
}
