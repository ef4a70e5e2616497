//! The entries of the log: batches of requests.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::turn::{Context, Script};
use crate::sql::{Statement, begins_with};

/// The maximum size of a batch. ZooKeeper's limit is 1 MiB, including paths and ACLs.
pub const MAX_BATCH: usize = 900 * 1024;

/// The maximum number of requests in a batch, all of which share a transaction.
pub const MAX_REQUESTS: usize = 128;

/// The setting with the pragmas of SQLite that differ from their defaults. No setting of PostgreSQL has such a name.
pub const PRAGMAS: &str = "sqlite pragmas";

/// The setting with which a request fails where its result would differ from that of a plain SQLite. A stored
/// request without it is replayed without these checks.
pub const SQLITE_CHECKS: &str = "sqlite checks";

/// The prefix of every batch. A znode without it is foreign.
const MAGIC: &[u8] = b"sequel";

/// The format that this version writes. Lower formats have the same layout. A server that knows only those would
/// execute some requests differently, so every batch has this format, at which such a server stops.
const FORMAT: u8 = 4;

/// Statements that leave state in their transaction which a later request could observe: an enum value that
/// is not yet usable, a savepoint, a cursor, or a notification, since PostgreSQL merges identical ones.
const NEED_OWN_TRANSACTION: &[&str] =
    &["alter", "create", "declare", "do", "drop", "notify", "release", "rollback", "savepoint"];

/// Requests that one server has ordered together.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The id of the process that created it.
    pub sender: u64,
    /// The sender's sequence number, from 1. A batch that is in the log twice is executed once.
    pub number: u64,
    /// The sender's clock, in microseconds since 1970: `now()` for these requests.
    pub time: i64,
    /// The seed of random values.
    pub seed: u64,
    /// The requests, in their order.
    pub requests: Vec<Arc<Request>>,
}

/// A client's request. It is executed atomically.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub struct Request {
    /// The client's idempotency key.
    pub name: Option<String>,
    /// The session's settings that differ from the defaults.
    pub settings: Vec<(String, String)>,
    /// Its work.
    pub work: Work,
}

/// The work of a request.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub enum Work {
    /// A barrier: once it is applied, so is everything before it.
    #[default]
    Nothing,
    /// Every server executes these statements, in one transaction. Releases up to 0.3.0 order writes like this.
    Statements(Vec<Statement>),
    /// Every server publishes the checksums of its tables at this position.
    Compare,
    /// A periodic comparison. A replaying server skips it, since another will follow.
    Audit,
    /// Reserves its position for a transaction of the client that the text describes. It is alone in its batch.
    Turn(String),
    /// The decision of a turn, in the form that 0.3.0 reads. It has a recorded outcome.
    Script(Script),
    /// The decision of a turn. Its statements fail on a database that lacks the expected rows.
    Changes(Script),
    /// Statements that one server executes in its next turn. They are never in the log.
    Write {
        /// The statements. With none, only the result of an earlier request of the same name is looked up.
        statements: Vec<Statement>,
        /// The edition of the definitions by which they were found to need no session of their own.
        definitions: u64,
    },
    /// Channels and payloads that a server's next turn sends to the other servers. They are never in the log.
    Notify(Vec<(String, String)>),
}

/// Why a znode does not decode as a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// It was not written by sequeld.
    #[error("not a batch of sequeld")]
    Foreign,
    /// A later version has written it.
    #[error(
        "batch format {0} is newer than this version of sequeld; install the version that the other servers have"
    )]
    Newer(u8),
}

impl Request {
    /// A request that does nothing.
    #[must_use]
    pub fn barrier() -> Self {
        Self::default()
    }

    /// Its approximate encoded size.
    #[must_use]
    pub fn size(&self) -> usize {
        let texts = |pair: &(String, String)| pair.0.len() + pair.1.len() + 8;
        let statements = self.statements().iter().map(Statement::size).sum::<usize>();
        let rest = match &self.work {
            Work::Script(Script { contexts, inputs, .. })
            | Work::Changes(Script { contexts, inputs, .. }) => {
                contexts.values().map(Context::size).chain(inputs.values().map(|data| data.len())).sum()
            }
            Work::Turn(client) => client.len(),
            Work::Notify(notifications) => notifications.iter().map(texts).sum(),
            Work::Nothing | Work::Statements(_) | Work::Write { .. } | Work::Compare | Work::Audit => 0,
        };
        self.settings.iter().map(texts).sum::<usize>() + statements + rest + 32
    }

    /// The statements that it executes.
    #[must_use]
    pub fn statements(&self) -> &[Statement] {
        match &self.work {
            Work::Statements(statements) | Work::Write { statements, .. } => statements,
            Work::Script(script) | Work::Changes(script) => &script.statements,
            Work::Nothing | Work::Compare | Work::Audit | Work::Turn(_) | Work::Notify(_) => &[],
        }
    }

    /// Whether it may have a recorded outcome.
    #[must_use]
    pub const fn may_be_recorded(&self) -> bool {
        matches!(self.work, Work::Statements(_) | Work::Turn(_) | Work::Script(_))
    }

    /// Whether any of its statements runs with [`PRAGMAS`].
    #[must_use]
    pub fn has_pragmas(&self) -> bool {
        let has = |settings: &Vec<(String, String)>| settings.iter().any(|(name, _)| name == PRAGMAS);
        match &self.work {
            Work::Script(script) => script.contexts.values().filter_map(|own| own.settings.as_ref()).any(has),
            _ => has(&self.settings),
        }
    }

    /// The value of one of its settings.
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.settings.iter().find(|(own, _)| own == name).map(|(_, value)| value.as_str())
    }

    /// Whether it has [`SQLITE_CHECKS`].
    #[must_use]
    pub fn has_sqlite_checks(&self) -> bool {
        self.setting(SQLITE_CHECKS).is_some()
    }

    /// Whether it changes nothing.
    #[must_use]
    pub const fn is_barrier(&self) -> bool {
        matches!(self.work, Work::Nothing)
    }

    /// Whether it is likely to change the schema, or to lock a whole table.
    #[must_use]
    pub fn redefines(&self) -> bool {
        self.statements().iter().any(Statement::redefines)
    }

    /// Whether it needs its own transaction. Servers group requests into transactions differently, so no
    /// request may observe the others.
    #[must_use]
    pub fn needs_own_transaction(&self) -> bool {
        match &self.work {
            Work::Nothing | Work::Write { .. } | Work::Notify(_) => false,
            // Definitions and notifications have contexts.
            Work::Changes(script) => !script.contexts.is_empty(),
            Work::Compare | Work::Audit | Work::Turn(_) | Work::Script(_) => true,
            Work::Statements(statements) => statements.iter().any(|statement| {
                begins_with(&statement.sql, NEED_OWN_TRANSACTION) || statement.sql.contains("pg_notify")
            }),
        }
    }
}

impl Statement {
    /// Its approximate encoded size.
    #[must_use]
    pub fn size(&self) -> usize {
        let values = self.values.iter().map(|value| value.as_ref().map_or(0, Vec::len) + 8);
        self.sql.len() + 8 * self.types.len() + values.sum::<usize>() + 16
    }

    /// Whether it is likely to change the schema, or to lock a whole table.
    #[must_use]
    pub fn redefines(&self) -> bool {
        begins_with(&self.sql, &["alter", "create", "do", "drop", "import", "lock", "truncate"])
    }
}

impl Batch {
    /// Whether it has a write or a turn.
    #[must_use]
    pub fn has_writes(&self) -> bool {
        self.requests.iter().any(|request| request.may_be_recorded())
    }

    /// The description of its client, if it is a turn.
    #[must_use]
    pub fn turn(&self) -> Option<&str> {
        match &self.requests.first()?.work {
            Work::Turn(client) => Some(client),
            _ => None,
        }
    }

    /// Encodes it for a znode.
    ///
    /// # Panics
    ///
    /// Never: every field is serializable.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.push(FORMAT);
        postcard::to_extend(self, bytes).expect("encoding to memory cannot fail")
    }

    /// Decodes a batch.
    ///
    /// # Errors
    ///
    /// [`DecodeError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (&format, rest) =
            bytes.strip_prefix(MAGIC).and_then(<[u8]>::split_first).ok_or(DecodeError::Foreign)?;
        if format > FORMAT {
            return Err(DecodeError::Newer(format));
        }
        postcard::from_bytes(rest).map_err(|_| DecodeError::Foreign)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_round_trips_and_foreign_data_is_rejected() {
        let statement = Statement {
            sql: "INSERT INTO t VALUES ($1, $2)".to_owned(),
            types: vec![23, 0],
            formats: vec![1],
            values: vec![Some(vec![0, 0, 0, 7]), None],
            results: vec![0],
            describe: true,
        };
        let request = Request {
            name: Some("order 7".to_owned()),
            settings: vec![("TimeZone".to_owned(), "Asia/Tokyo".to_owned())],
            work: Work::Statements(vec![statement]),
        };
        let batch = Batch { sender: 1, number: 2, time: -3, seed: 4, requests: vec![Arc::new(request)] };
        let bytes = batch.encode();
        assert_eq!(Batch::decode(&bytes), Ok(batch));
        assert_eq!(Batch::decode(&bytes[..bytes.len() - 1]), Err(DecodeError::Foreign));
        assert_eq!(Batch::decode(b""), Err(DecodeError::Foreign));
        assert_eq!(Batch::decode(b"sequel"), Err(DecodeError::Foreign));
        assert_eq!(Batch::decode(b"sequel\x05..."), Err(DecodeError::Newer(5)));
    }

    #[test]
    fn every_batch_is_written_in_format_4_and_lower_formats_are_read() {
        let statements = || Work::Statements(Vec::new());
        for (work, setting, stored) in [
            (Work::Nothing, "TimeZone", 2),
            (statements(), "TimeZone", 2),
            (Work::Turn("ann".to_owned()), "TimeZone", 3),
            (statements(), PRAGMAS, 4),
        ] {
            let settings = vec![(setting.to_owned(), String::new())];
            let requests = vec![Arc::new(Request { name: None, settings, work })];
            let batch = Batch { sender: 1, number: 1, time: 0, seed: 0, requests };
            let mut bytes = batch.encode();
            assert_eq!(bytes[MAGIC.len()], 4);
            bytes[MAGIC.len()] = stored;
            assert_eq!(Batch::decode(&bytes), Ok(batch));
        }
    }
}
