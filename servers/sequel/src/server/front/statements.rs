//! A client's prepared statements and portals.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::BytesMut;
use parking_lot::Mutex;

use crate::sql::{
    Catalog, Control, Dialect, Kind, Reach, Reaches, Statement, Template, Tokens, begins_with,
    bypasses_read_only, is_definition, kind, name, pin_types, rewritten, split,
};
use crate::wire::{Bind, Body, Frame, Message, Parse, WireError, frontend};

use super::access_mode::{AccessMode, without_writing};
use super::functions::calls_unknown;
use super::open::Class;

/// A statement that a client has sent.
#[derive(Debug)]
pub(super) struct Prepared {
    dialect: Dialect,
    pub(super) name: String,
    pub(super) sql: String,
    /// The client's text, if `sql` differs because that would make the local session writable.
    pub(super) original: Option<String>,
    pub(super) types: Vec<u32>,
    /// The types of all parameters, if the database has described them to the client.
    described: OnceLock<Vec<u32>>,
    /// Whether the database has described its columns to the client.
    has_columns: AtomicBool,
    pub(super) kind: Kind,
    class: OnceLock<Class>,
    /// What it is, if it controls a transaction or a session of SQLite.
    pub(super) control: Option<Control>,
    pub(super) copies_in: bool,
    pub(super) access_mode: Option<AccessMode>,
    /// Whether it calls a function that may change settings of the session.
    pub(super) may_set: bool,
    /// Whether it changes definitions by itself, so that its route needs no catalog.
    pub(super) is_definition: bool,
    /// Whether a read-only transaction would still perform its write.
    pub(super) bypasses_read_only: bool,
    /// The name that it has given to a template, if it is a `PREPARE`.
    defines: Option<String>,
    /// Its expansion for the log: an `EXECUTE` names a statement that only this session knows.
    filled: Option<String>,
    /// The catalog with which the applier has last got it.
    submitted: Mutex<Weak<Catalog>>,
    /// Its reach, with the catalog that it follows from.
    reach: Mutex<(Weak<Catalog>, Reach)>,
    /// The message that prepares it in the database.
    parse: Frame,
}

/// A statement with its values.
#[derive(Clone, Debug)]
pub(super) struct Bound {
    pub(super) statement: Arc<Prepared>,
    /// The `Bind`; `None` in the simple protocol.
    pub(super) bind: Option<Frame>,
    /// Whether the client wants its columns described.
    pub(super) describe: bool,
}

/// A change to a prepared statement. It is made when its message is read, and undone if that is not executed.
#[derive(Clone, Debug)]
pub(super) struct Edit {
    pub(super) name: String,
    pub(super) kind: EditKind,
    /// The earlier entry of that name.
    before: Option<(Arc<Prepared>, bool)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EditKind {
    Parse,
    /// A `Parse` of sequeld's own, to which the client expects no response.
    Injection,
    Close,
}

/// The statements and portals of a client, by name.
#[derive(Debug)]
pub(super) struct Statements {
    dialect: Dialect,
    /// Each with whether the database knows it.
    prepared: HashMap<String, (Arc<Prepared>, bool)>,
    /// Each with whether it was executed.
    portals: HashMap<String, (Bound, bool)>,
    /// The statements that `PREPARE` has defined.
    templates: HashMap<String, Template>,
    /// Whether the client's transactions are read-only.
    pub(super) read_only: bool,
}

impl Prepared {
    fn new(dialect: Dialect, kind: Kind, name: &str, sql: String, types: Vec<u32>) -> Self {
        let mut out = BytesMut::new();
        frontend::parse(&mut out, name, &sql, &types);
        let parse =
            Frame::take(&mut out).ok().flatten().unwrap_or_else(|| unreachable!("it was just written"));
        Self {
            dialect,
            sql,
            name: name.to_owned(),
            types,
            described: OnceLock::new(),
            has_columns: AtomicBool::new(false),
            kind,
            class: OnceLock::new(),
            control: None,
            original: None,
            copies_in: false,
            access_mode: None,
            may_set: false,
            is_definition: false,
            bypasses_read_only: false,
            defines: None,
            filled: None,
            submitted: Mutex::default(),
            reach: Mutex::default(),
            parse,
        }
    }

    pub(super) fn tokens(&self) -> Tokens<'_> {
        Tokens::in_dialect(self.dialect, &self.sql)
    }

    /// Its text, or the statement that an `EXECUTE` names.
    pub(super) fn executed_sql(&self) -> &str {
        self.filled.as_ref().unwrap_or(&self.sql)
    }

    pub(super) fn executed_tokens(&self) -> Tokens<'_> {
        Tokens::in_dialect(self.dialect, self.executed_sql())
    }

    /// Whether PostgreSQL may refuse it in a transaction block.
    pub(super) fn refuses_block(&self) -> bool {
        begins_with(&self.sql, &["cluster", "discard", "reindex", "vacuum"])
    }

    /// What it does to an open transaction.
    pub(super) fn class(&self) -> &Class {
        let sets_mode = self.access_mode.is_some_and(|mode| !mode.of_session);
        self.class.get_or_init(|| {
            let savepoint = self.control.as_ref().and_then(Class::of_savepoint);
            savepoint.unwrap_or_else(|| Class::of(&self.kind, sets_mode, &self.executed_tokens()))
        })
    }

    /// Whether it is a query or a write.
    pub(super) const fn accesses_tables(&self) -> bool {
        matches!(self.kind, Kind::Read | Kind::Copy | Kind::Write)
    }

    /// What it may do to its session. `new` has the definitions of its own transaction.
    pub(super) fn reach(&self, catalog: &Arc<Catalog>, new: &Reaches) -> Reach {
        let mut known = self.reach.lock();
        if known.0.as_ptr() != Arc::as_ptr(catalog) || !new.is_empty() {
            let source = if new.is_empty() { Arc::downgrade(catalog) } else { Weak::new() };
            *known = (source, catalog.reach(&self.executed_tokens(), new));
        }
        known.1.clone()
    }

    /// Records a part of the description that is sent to the client.
    pub(super) fn on_description(&self, message: &Frame) {
        if message.tag() == b'T' {
            self.has_columns.store(true, Ordering::Relaxed);
        } else if let Ok(types) = Body(message.body()).list(|body| body.i32().map(i32::cast_unsigned)) {
            self.described.get_or_init(|| types);
        }
    }

    /// Whether it changes a setting for a transaction only.
    pub(super) fn is_local(&self) -> bool {
        Tokens::in_dialect(self.dialect, self.original.as_ref().unwrap_or(&self.sql)).is(1, "local")
    }

    /// The setting of sequeld that it sets, if any.
    pub(super) fn own_setting(&self) -> Option<String> {
        let tokens = (self.kind == Kind::Setting).then(|| self.tokens())?;
        let at = if tokens.is_one_of(1, &["session", "local"]) { 2 } else { 1 };
        (tokens.is(at, "sequel") && tokens.text(at + 1) == ".").then(|| name(tokens.text(at + 2)))
    }

    /// Whether it is a `COMMIT AND CHAIN`, which begins another transaction.
    pub(super) fn chains(&self) -> bool {
        let tokens = self.tokens();
        tokens.have(&["chain"]) && !tokens.have(&["no"])
    }

    /// PostgreSQL's command tag for it, if it returns no rows.
    pub(super) fn tag(&self) -> String {
        let tokens = self.tokens();
        let first = tokens.text(0).to_ascii_uppercase();
        match first.as_str() {
            "START" => "START TRANSACTION".to_owned(),
            "END" => "COMMIT".to_owned(),
            "DISCARD" | "DEALLOCATE" if tokens.is(1 + usize::from(tokens.is(1, "prepare")), "all") => {
                format!("{first} ALL")
            }
            _ => first,
        }
    }

    /// Asks the database to describe it, as the unnamed statement.
    pub(super) fn put_description_request(&self, out: &mut BytesMut) {
        frontend::parse(out, "", &self.sql, &self.types);
        frontend::describe(out, b'S', "");
    }

    /// Whether it closes all prepared statements.
    pub(super) fn deallocates_all(&self) -> bool {
        matches!(self.kind, Kind::Setting | Kind::Session)
            && matches!(self.tag().as_str(), "DISCARD ALL" | "DEALLOCATE ALL")
    }
}

impl Bound {
    /// The statement as another session executes it.
    pub(super) fn statement(&self, catalog: &Arc<Catalog>) -> Result<Statement, Message> {
        *self.statement.submitted.lock() = Arc::downgrade(catalog);
        let mut statement = Statement {
            sql: self.statement.executed_sql().to_owned(),
            types: self.statement.types.clone(),
            describe: self.describe,
            ..Statement::default()
        };
        if let Some(bind) = &self.bind {
            let bind = Bind::read(bind.body()).map_err(|error| Message::error("08P01", error.to_string()))?;
            statement.formats = bind.formats;
            statement.values = bind.values.into_iter().map(|value| value.map(<[u8]>::to_vec)).collect();
            statement.results = bind.results;
        }
        let described = self.statement.described.get().map_or(&[][..], Vec::as_slice);
        pin_types(self.statement.dialect, &mut statement, described, catalog);
        Ok(statement)
    }
}

impl Statements {
    pub(super) fn new(dialect: Dialect) -> Self {
        Self {
            dialect,
            prepared: HashMap::new(),
            portals: HashMap::new(),
            templates: HashMap::new(),
            read_only: false,
        }
    }

    /// The statements of a `Query`.
    pub(super) fn simple(&mut self, sql: &str) -> Vec<Bound> {
        let statements = split(self.dialect, sql);
        let bound =
            |sql| Bound { statement: Arc::new(self.define("", sql, Vec::new())), bind: None, describe: true };
        statements.into_iter().map(bound).collect()
    }

    /// A `Parse`. Returns the one for the database, whose text may be rewritten.
    pub(super) fn parse(&mut self, body: &[u8]) -> Result<(Frame, Edit), WireError> {
        let parse = Parse::read(body)?;
        let prepared = self.define(parse.statement, parse.sql, parse.types);
        let (name, message) = (parse.statement.to_owned(), prepared.parse.clone());
        let before = self.prepared.insert(name.clone(), (Arc::new(prepared), true));
        Ok((message, Edit { name, kind: EditKind::Parse, before }))
    }

    fn define(&mut self, called: &str, sql: &str, types: Vec<u32>) -> Prepared {
        let sql = &*if self.dialect == Dialect::Postgres { rewritten(sql) } else { sql.into() };
        let tokens = Tokens::in_dialect(self.dialect, sql);
        if tokens.text(0) == ";" {
            // The database skips empty statements, also in a `Parse`.
            let first = (0..tokens.len()).find(|&at| tokens.text(at) != ";");
            return self.define(called, first.map_or("", |at| &sql[tokens.range(at).start..]), types);
        }
        let its_kind = kind(self.dialect, &tokens);
        let access_mode = AccessMode::of(&its_kind, &tokens);
        // The command `SEQUEL` makes a session of SQLite writable. In quotes, it is a syntax error.
        let quoted = tokens.is(0, "sequel").then(|| "\"sequel\"".to_owned());
        let changed = quoted.or_else(|| without_writing(&its_kind, sql, &tokens, self.read_only));
        let original = changed.is_some().then(|| sql.to_owned());
        let text = changed.unwrap_or_else(|| sql.to_owned());
        let mut prepared = Prepared {
            access_mode,
            original,
            control: (self.dialect == Dialect::Sqlite).then(|| Control::of(&tokens)).flatten(),
            copies_in: its_kind == Kind::Write
                && tokens.is(0, "copy")
                && (1..tokens.len()).any(|at| tokens.is(at, "stdin") && tokens.follows(at, &["from"])),
            may_set: calls_unknown(&tokens),
            is_definition: is_definition(&tokens),
            bypasses_read_only: its_kind == Kind::Write && bypasses_read_only(&tokens),
            ..Prepared::new(self.dialect, its_kind, called, text, types)
        };
        if let Some((name, template)) = Template::of(sql, &tokens) {
            // The database rejects a duplicate name.
            if let Entry::Vacant(free) = self.templates.entry(name) {
                prepared.defines = Some(free.key().clone());
                free.insert(template);
            }
        } else if tokens.is(0, "execute")
            && let Some(template) = self.templates.get(&name(tokens.text(1)))
        {
            let own = Tokens::of(template.sql());
            prepared.kind = kind(self.dialect, &own);
            prepared.bypasses_read_only = prepared.kind == Kind::Write && bypasses_read_only(&own);
            prepared.may_set |= calls_unknown(&own);
            prepared.filled = Some(template.fill(sql, &tokens));
        } else if tokens.is(0, "deallocate") {
            let name = name(tokens.text(if tokens.is(1, "prepare") { 2 } else { 1 }));
            self.templates.remove(&name);
            // The database would report an unknown statement.
            if matches!(self.prepared.remove(&name), Some((_, false))) {
                let nothing = "SET sequel.ignored = ''".to_owned();
                return Prepared::new(self.dialect, Kind::Session, called, nothing, Vec::new());
            }
        }
        prepared
    }

    pub(super) fn named(&self, name: &str) -> Option<Arc<Prepared>> {
        self.prepared.get(name).map(|(prepared, _)| Arc::clone(prepared))
    }

    /// The database's name for a statement whose columns may have changed since they were described.
    pub(super) fn stale<'a>(&self, statement: &'a Arc<Prepared>, catalog: &Arc<Catalog>) -> Option<&'a str> {
        if !statement.has_columns.load(Ordering::Relaxed) || statement.name.is_empty() {
            return None;
        }
        let (prepared, is_known) = self.prepared.get(&statement.name)?;
        let is_current = statement.submitted.lock().as_ptr() == Arc::as_ptr(catalog);
        (*is_known && Arc::ptr_eq(prepared, statement) && !is_current).then_some(statement.name.as_str())
    }

    /// A `Bind`.
    pub(super) fn bind(&mut self, frame: &Frame) -> Result<(), WireError> {
        let mut body = Body(frame.body());
        let (portal, statement) = (body.text()?, body.text()?);
        match self.prepared.get(statement) {
            Some((prepared, _)) => {
                let bound =
                    Bound { statement: Arc::clone(prepared), bind: Some(frame.clone()), describe: false };
                self.portals.insert(portal.to_owned(), (bound, false));
            }
            // The database reports the missing statement.
            None => drop(self.portals.remove(portal)),
        }
        Ok(())
    }

    /// Forgets the portal of a `Bind` that the database has not executed.
    pub(super) fn unbind(&mut self, frame: &Frame) {
        self.portals.remove(Body(frame.body()).text().unwrap_or_default());
    }

    /// A `Close`.
    pub(super) fn close(&mut self, body: &[u8]) -> Result<Option<Edit>, WireError> {
        let mut body = Body(body);
        let (kind, name) = (body.byte()?, body.text()?);
        if kind != b'S' {
            self.portals.remove(name);
            return Ok(None);
        }
        Ok(Some(Edit { name: name.to_owned(), kind: EditKind::Close, before: self.prepared.remove(name) }))
    }

    /// Closes all named statements.
    pub(super) fn close_all(&mut self) -> Vec<Edit> {
        let named = self.prepared.extract_if(|name, _| !name.is_empty());
        named.map(|(name, entry)| Edit { name, kind: EditKind::Close, before: Some(entry) }).collect()
    }

    /// An `Execute`. Returns the portal, and whether it was executed before.
    pub(super) fn execute(&mut self, name: &str) -> Option<(&Bound, bool)> {
        let (bound, is_executed) = self.portals.get_mut(name)?;
        Some((bound, std::mem::replace(is_executed, true)))
    }

    /// The `Parse` to inject before the database can use a statement, if it is not prepared there yet. Marks
    /// it as prepared.
    pub(super) fn ensure_prepared(&mut self, name: &str) -> Option<(Frame, Edit)> {
        let (prepared, known) = self.prepared.get_mut(name)?;
        (!std::mem::replace(known, true)).then(|| {
            let before = Some((Arc::clone(prepared), false));
            (prepared.parse.clone(), Edit { name: name.to_owned(), kind: EditKind::Injection, before })
        })
    }

    /// Undoes the last edit, since its message has failed or was skipped.
    pub(super) fn undo(&mut self, Edit { name, before, .. }: &Edit) {
        match before {
            // Whether the database still has the earlier one depends on where the error occurred.
            _ if name.is_empty() => self.mark_unnamed_unprepared(),
            Some(entry) => drop(self.prepared.insert(name.clone(), entry.clone())),
            None => drop(self.prepared.remove(name)),
        }
    }

    /// Keeps an edit whose message the database does not get. Returns whether the database has to close a
    /// statement of that name instead, so that the name can be prepared there again.
    pub(super) fn bypass_database(&mut self, edit: &mut Edit) -> bool {
        if let Some((_, known)) = self.prepared.get_mut(&edit.name) {
            *known = false;
        }
        let was_known = edit.before.as_mut().is_some_and(|(_, known)| std::mem::take(known));
        was_known && !edit.name.is_empty()
    }

    /// Forgets what these statements prepare, since the database has not executed them.
    pub(super) fn not_executed(&mut self, statements: &[Bound]) {
        for name in statements.iter().filter_map(|bound| bound.statement.defines.as_ref()) {
            self.templates.remove(name);
        }
    }

    /// Marks the unnamed statement as lost in the database.
    pub(super) fn mark_unnamed_unprepared(&mut self) {
        if let Some((_, known)) = self.prepared.get_mut("") {
            *known = false;
        }
    }

    /// Handles a statement that deallocates all others.
    pub(super) fn forget(&mut self, statement: &Bound) {
        // An `Execute` has closed them when it was read, and its batch may have prepared new ones.
        if statement.bind.is_none() {
            self.prepared.clear();
        }
        self.portals.clear();
        self.templates.clear();
    }

    /// Closes all portals at the end of a transaction.
    pub(super) fn end_portals(&mut self) {
        self.portals.clear();
    }
}
