//! Rejects client statements that SQLite would permit, but that are unsafe to replicate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::{Connection, Statement};

use super::checks::Usage;
use crate::sql::{Dialect, Tokens, WRITE_PRAGMAS};
use crate::wire::Message;

const FEATURE_NOT_SUPPORTED: &str = "0A000";

/// The prefix of sequeld's own tables.
pub(super) const OWN: &str = "_sequel_";

/// Pragmas that describe the schema. They are the same in every database.
const SCHEMA: &[&str] = &[
    "table_info",
    "table_xinfo",
    "table_list",
    "index_list",
    "index_info",
    "index_xinfo",
    "foreign_key_list",
    "foreign_key_check",
    // ALTER TABLE uses this internally.
    "quick_check",
];

/// Numbers that are part of the data, and may be written.
const NUMBERS: &[&str] = &["user_version", "application_id"];

/// The further pragmas that a session may read, but not set, in its local database.
const LOCAL: &[&str] = &[
    "integrity_check",
    "database_list",
    "collation_list",
    "function_list",
    "module_list",
    "pragma_list",
    "compile_options",
    "encoding",
    "page_count",
    "page_size",
    "freelist_count",
    "journal_mode",
    "schema_version",
    "data_version",
    "synchronous",
    "auto_vacuum",
];

/// Pragmas that full-text tables and R-trees read for themselves. Their values belong to one file, so a write
/// must not ask for them.
const VIRTUAL_TABLE_PRAGMAS: &[&str] = &["data_version", "page_size"];

/// Functions whose result belongs to one server or one file.
const NON_DETERMINISTIC: &[&str] = &[
    "sqlite_version",
    "sqlite_source_id",
    "sqlite_compileoption_get",
    "sqlite_compileoption_used",
    "sqlite_offset",
    "load_extension",
    "fts3_tokenizer",
];

/// The origin of the statements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Purpose {
    /// The log, from which every server executes them.
    Ordered,
    /// A client of this server.
    Local,
}

/// Authorizes the statements of a connection while it is enabled.
#[derive(Clone, Debug, Default)]
pub(super) struct Guard {
    on: Arc<AtomicBool>,
    reason: Reason,
    /// What the statement that is being prepared may do.
    usage: Arc<Mutex<Usage>>,
}

/// Why a statement was rejected. SQLite itself reports only "not authorized", or drops the code.
#[derive(Clone, Debug, Default)]
pub(super) struct Reason(Arc<Mutex<Option<Message>>>);

impl Reason {
    /// Stores the first message for the error that follows.
    pub(super) fn keep_first(&self, message: Message) {
        self.0.lock().get_or_insert(message);
    }

    fn take(&self) -> Option<Message> {
        self.0.lock().take()
    }
}

impl Guard {
    /// Installs the authorizer, which SQLite calls while it prepares a statement.
    pub(super) fn install(connection: &mut Connection, purpose: Purpose) -> rusqlite::Result<Self> {
        let guard = Self::default();
        guard.extend_to(connection, purpose)?;
        Ok(guard)
    }

    /// Guards a further connection of the same thread.
    pub(super) fn extend_to(&self, connection: &mut Connection, purpose: Purpose) -> rusqlite::Result<()> {
        let Self { on, reason, usage } = self.clone();
        connection.authorizer(Some(move |context: AuthContext<'_>| {
            if !on.load(Ordering::Relaxed) {
                return Authorization::Allow;
            }
            if let AuthAction::Analyze { table_name } = context.action
                && is_own(table_name)
            {
                // ANALYZE skips this table.
                return Authorization::Ignore;
            }
            usage.lock().note(&context);
            match violation(&context, purpose) {
                None => Authorization::Allow,
                Some(message) => {
                    reason.keep_first(message);
                    Authorization::Deny
                }
            }
        }))
    }

    /// Prepares a statement of a client.
    pub(super) fn prepare<'c>(
        &self,
        connection: &'c Connection,
        sql: &str,
    ) -> rusqlite::Result<(Statement<'c>, Usage)> {
        let take = || std::mem::take(&mut *self.usage.lock());
        take();
        Ok((connection.prepare(sql)?, take()))
    }

    /// Whether the next statements are those of clients.
    pub(super) fn watch(&self, on: bool) {
        self.on.store(on, Ordering::Relaxed);
        self.reason.take();
    }

    /// The slot in which functions store their error.
    pub(super) fn reason(&self) -> Reason {
        self.reason.clone()
    }

    /// An error for the client.
    pub(super) fn explain(&self, error: &rusqlite::Error) -> Message {
        self.reason.take().unwrap_or_else(|| super::errors::message(error))
    }
}

/// The error for an action, if it is forbidden.
fn violation(context: &AuthContext<'_>, purpose: Purpose) -> Option<Message> {
    let action = &context.action;
    let refuse = |message: &str, hint: &str| Some(Message::error(FEATURE_NOT_SUPPORTED, message).hint(hint));
    if table(action).is_some_and(is_own) {
        let message = "tables whose names begin with _sequel_ belong to sequeld";
        return Some(
            Message::error("42501", message).hint("They hold the position of this database in the log."),
        );
    }
    match *action {
        AuthAction::Attach { .. } | AuthAction::Detach { .. } => {
            refuse("ATTACH and DETACH are not supported", "Every server has this one database only.")
        }
        AuthAction::Transaction { .. } | AuthAction::Savepoint { .. } => {
            refuse("a write is already a transaction", "Omit BEGIN, COMMIT, ROLLBACK and savepoints.")
        }
        AuthAction::Pragma { pragma_name, pragma_value } => {
            let has = |names: &[&str]| names.iter().any(|name| name.eq_ignore_ascii_case(pragma_name));
            let reads = purpose == Purpose::Local
                && (has(LOCAL) || has(&WRITE_PRAGMAS.map(|(name, _)| name)))
                && (pragma_value.is_none() || has(&["integrity_check"]));
            let is_internal = has(VIRTUAL_TABLE_PRAGMAS) && pragma_value.is_none();
            if has(SCHEMA) || has(NUMBERS) || reads || is_internal {
                return None;
            }
            Some(refused_pragma(pragma_name))
        }
        _ if creates_temporary(context) => refuse(
            "temporary tables are not supported with SQLite",
            "Use a CTE (WITH … AS), or an ordinary table with a column for the session.",
        ),
        _ if purpose == Purpose::Local => None,
        AuthAction::Function { function_name }
            if NON_DETERMINISTIC.iter().any(|name| name.eq_ignore_ascii_case(function_name)) =>
        {
            refuse(
                &format!("{function_name}() is non-deterministic"),
                "Query the value first, and send it with the statement.",
            )
        }
        AuthAction::Read { table_name, .. } if table_name.eq_ignore_ascii_case("dbstat") => {
            refuse("dbstat is non-deterministic", "Query the value first, and send it with the statement.")
        }
        AuthAction::Read { table_name, .. } if is_local_pragma(table_name) => {
            Some(refused_pragma(table_name))
        }
        AuthAction::CreateVtable { module_name, .. } if module_name.eq_ignore_ascii_case("dbstat") => {
            refuse("dbstat is non-deterministic", "Query the table dbstat, which needs no definition.")
        }
        _ => None,
    }
}

/// SQLite reports an object in the schema `temp` as temporary only if its statement says `TEMP`.
fn creates_temporary(context: &AuthContext<'_>) -> bool {
    match context.action {
        AuthAction::CreateTempTable { .. }
        | AuthAction::CreateTempView { .. }
        | AuthAction::CreateTempIndex { .. }
        | AuthAction::CreateTempTrigger { .. } => true,
        AuthAction::CreateTable { .. }
        | AuthAction::CreateView { .. }
        | AuthAction::CreateTrigger { .. }
        | AuthAction::CreateVtable { .. } => context.database_name == Some("temp"),
        _ => false,
    }
}

/// Rejects a write's own `PRAGMA` of those that virtual tables may read. The authorizer cannot tell who asks.
pub(super) fn check_pragma(sql: &str) -> Result<(), Message> {
    let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
    let name = tokens.unquoted(tokens.last_part(1)).trim_matches('\'').to_ascii_lowercase();
    if tokens.is(0, "pragma") && VIRTUAL_TABLE_PRAGMAS.contains(&name.as_str()) {
        return Err(refused_pragma(&name));
    }
    Ok(())
}

/// Whether a table is the table-valued function of such a pragma.
fn is_local_pragma(table: &str) -> bool {
    table.split_at_checked("pragma_".len()).is_some_and(|(prefix, name)| {
        prefix.eq_ignore_ascii_case("pragma_")
            && VIRTUAL_TABLE_PRAGMAS.iter().any(|own| own.eq_ignore_ascii_case(name))
    })
}

fn refused_pragma(name: &str) -> Message {
    let hint =
        "docs/sequeld/sqlite.md lists the pragmas that a session can set, and those that a write can read.";
    Message::error(FEATURE_NOT_SUPPORTED, format!("PRAGMA {name} is not supported")).hint(hint)
}

fn is_own(table: &str) -> bool {
    table.get(..OWN.len()).is_some_and(|start| start.eq_ignore_ascii_case(OWN))
}

/// The table that an action concerns, or what is made or dropped.
const fn table<'a>(action: &AuthAction<'a>) -> Option<&'a str> {
    match *action {
        AuthAction::CreateIndex { table_name, .. }
        | AuthAction::CreateTable { table_name }
        | AuthAction::CreateTrigger { table_name, .. }
        | AuthAction::Delete { table_name }
        | AuthAction::DropIndex { table_name, .. }
        | AuthAction::DropTable { table_name }
        | AuthAction::DropTrigger { table_name, .. }
        | AuthAction::Insert { table_name }
        | AuthAction::Read { table_name, .. }
        | AuthAction::Update { table_name, .. }
        | AuthAction::AlterTable { table_name, .. }
        | AuthAction::Analyze { table_name }
        | AuthAction::CreateVtable { table_name, .. }
        | AuthAction::DropVtable { table_name, .. } => Some(table_name),
        AuthAction::CreateView { view_name } | AuthAction::DropView { view_name } => Some(view_name),
        _ => None,
    }
}
