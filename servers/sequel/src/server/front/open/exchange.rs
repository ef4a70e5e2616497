//! One round trip to the local database: a client's messages between statements of sequeld's own.
//!
//! Everything is sent in the extended protocol, so that an error skips the rest. Each message has exactly one final
//! response, and its role decides whether the client gets that.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use super::unit::{Execution, Unit};
use super::watch::Watch;
use crate::server::front::statements::{Bound, Edit, EditKind, Prepared};
use crate::sql::Statement;
use crate::storage::MAX_NAMED;
use crate::storage::postgres::Collector;
use crate::wire::{Body, Frame, empty, frontend};

/// The name of sequeld's own statement and portal. The unnamed ones belong to the client.
const OWN: &str = "sequeld";

/// What becomes of the responses to a message.
#[derive(Clone, Debug)]
pub(super) enum Role {
    /// They are forwarded.
    Client,
    /// Responses are forwarded, unless the message is injected.
    Edit(Edit),
    /// They describe this statement to the client.
    Description(Option<Arc<Prepared>>),
    /// They describe the result of a statement of a `Query`.
    Columns,
    /// They are the result of the client's statement.
    Result,
    /// Only notices are forwarded.
    Own,
    /// Only notices are forwarded, and the rows are kept.
    Value(Value),
    /// Nothing is forwarded.
    Quiet,
}

/// The purpose of a query of sequeld's own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Value {
    Fence,
    Watch,
    Settings,
    Redefined,
    Changes,
}

impl Role {
    pub(super) fn parses_other(&self, bound: &Bound) -> bool {
        matches!(self, Self::Edit(edit) if edit.kind != EditKind::Close && edit.name != bound.statement.name)
    }
}

#[derive(Debug, Default)]
pub(super) struct Exchange {
    /// The messages that are not handed to the session yet.
    pub(super) out: BytesMut,
    /// The roles of the unanswered messages.
    pending: VecDeque<Role>,
    /// The number of `ReadyForQuery` messages that precede its responses.
    pub(super) ignored: usize,
    /// The number of the client's messages that are answered.
    pub(super) answered: usize,
    /// What the client has received of the result.
    pub(super) has_columns: bool,
    pub(super) has_rows: bool,
    /// The beginning of the result, if that is kept.
    pub(super) result: Option<BytesMut>,
    /// It gets the rows of [`Value::Changes`].
    pub(super) collector: Option<Collector>,
    /// Whether the `CommandComplete` of the result is held back, and then that message.
    pub(super) holds_tag: bool,
    pub(super) tag: Option<Frame>,
    pub(super) mutes_notices: bool,
    /// The number of notices in the result, and of those that the client has from an earlier attempt.
    pub(super) notices: usize,
    pub(super) known_notices: usize,
    pub(super) watch: Option<Box<Watch>>,
    /// Whether it leaves a guard open, because its read may have to be undone.
    pub(super) has_guard: bool,
    values: Vec<(Value, Frame)>,
    /// The error, and the query that has caused it if that has a purpose.
    pub(super) error: Option<(Frame, Option<Value>)>,
}

impl Exchange {
    /// Adds a statement of sequeld's own.
    pub(super) fn own(&mut self, sql: &str) {
        self.query(sql, &[], Role::Own);
    }

    /// Adds a statement of sequeld's own, with parameters in text form.
    pub(super) fn query(&mut self, sql: &str, values: &[Option<&str>], role: Role) {
        self.execute(sql, values.iter().map(|value| value.map(str::as_bytes)), &[], role);
    }

    /// The same with a result in binary form.
    pub(super) fn binary_query(&mut self, sql: &str, values: &[Option<&str>], purpose: Value) {
        self.execute(sql, values.iter().map(|value| value.map(str::as_bytes)), &[1], Role::Value(purpose));
    }

    /// The same for a whole statement.
    pub(super) fn statement(&mut self, statement: &Statement) {
        self.execute(&statement.sql, statement.values.iter().map(Option::as_deref), &[], Role::Own);
    }

    fn execute<'a>(
        &mut self,
        sql: &str,
        values: impl ExactSizeIterator<Item = Option<&'a [u8]>>,
        results: &[i16],
        role: Role,
    ) {
        self.close(b'P', OWN);
        self.parse(sql, &[], Role::Own);
        frontend::bind(&mut self.out, OWN, OWN, &[], values, results);
        frontend::execute(&mut self.out, OWN);
        self.pending.extend([Role::Own, role]);
        // An open portal would make COPY FREEZE fail.
        self.close(b'P', OWN);
    }

    /// Fails the local transaction, after an error that the database has not seen.
    pub(super) fn fail_first(&mut self) {
        frontend::close(&mut self.out, b'S', OWN);
        frontend::parse(&mut self.out, OWN, "the last statement was refused by sequeld", &[]);
        self.sync_first();
    }

    /// Ends what the database has received before.
    pub(super) fn sync_first(&mut self) {
        empty(&mut self.out, b'S');
        self.ignored += 1;
    }

    fn close(&mut self, kind: u8, name: &str) {
        frontend::close(&mut self.out, kind, name);
        self.pending.push_back(Role::Quiet);
    }

    fn parse(&mut self, sql: &str, types: &[u32], role: Role) {
        self.close(b'S', OWN);
        frontend::parse(&mut self.out, OWN, sql, types);
        self.pending.push_back(role);
    }

    fn bind(&mut self, portal: &str, statement: &Statement, roles: [Role; 2]) {
        let [parse, bind] = roles;
        self.parse(&statement.sql, &statement.types, parse);
        let values = statement.values.iter().map(Option::as_deref);
        frontend::bind(&mut self.out, portal, OWN, &statement.formats, values, &statement.results);
        self.pending.push_back(bind);
    }

    /// Adds the messages of a unit, but not its `Execute`.
    pub(super) fn messages(&mut self, messages: &[(Frame, Role)]) {
        for (message, role) in messages {
            self.out.put_slice(message.bytes());
            self.pending.push_back(role.clone());
        }
    }

    /// Adds a unit as the client has sent it, up to its execution.
    pub(super) fn bind_unit(&mut self, unit: &Unit) {
        match &unit.execution {
            Some(Execution { message: None, bound, .. }) => {
                self.rebind(unit, &Statement { sql: bound.statement.sql.clone(), ..Statement::default() });
            }
            _ => self.messages(&unit.messages),
        }
    }

    /// Adds that execution.
    pub(super) fn execute_unit(&mut self, unit: &Unit) {
        if let Some(Execution { message: Some(message), .. }) = &unit.execution {
            self.out.put_slice(message.bytes());
            self.pending.push_back(Role::Result);
        } else {
            self.execute_to_end(unit);
        }
    }

    /// Adds a unit with another statement in the client's portal, and executes that to its end.
    pub(super) fn substitute(&mut self, unit: &Unit, statement: &Statement) {
        self.rebind(unit, statement);
        self.execute_to_end(unit);
    }

    pub(super) fn rebind(&mut self, unit: &Unit, statement: &Statement) {
        let Some(execution) = &unit.execution else { return };
        let portal = execution.portal();
        let binds =
            |(message, _): &(Frame, Role)| message.tag() == b'B' && Body(message.body()).text() == Ok(portal);
        if execution.message.is_none() {
            self.bind(portal, statement, [Role::Own, Role::Own]);
            if execution.bound.describe && !execution.is_own {
                frontend::describe(&mut self.out, b'P', portal);
                self.pending.push_back(Role::Columns);
            }
        } else if let Some(at) = unit.messages.iter().rposition(binds) {
            self.messages(&unit.messages[..at]);
            self.bind(portal, statement, [Role::Quiet, Role::Client]);
            self.messages(&unit.messages[at + 1..]);
        } else {
            self.close(b'P', portal);
            self.bind(portal, statement, [Role::Quiet, Role::Quiet]);
            self.messages(&unit.messages);
        }
    }

    /// Adds that execution, without a limit on its rows.
    pub(super) fn execute_to_end(&mut self, unit: &Unit) {
        let Some(execution) = &unit.execution else { return };
        frontend::execute(&mut self.out, execution.portal());
        self.pending.push_back(if execution.is_own { Role::Quiet } else { Role::Result });
    }

    /// Handles a response other than `ReadyForQuery`.
    pub(super) fn take(&mut self, response: &Frame, to_client: &mut BytesMut) {
        let (tag, role) = (response.tag(), self.pending.front().unwrap_or(&Role::Own));
        let is_final = matches!(tag, b'1' | b'2' | b'3' | b'T' | b'n' | b'C' | b'I' | b's');
        let is_taken = self.watch.as_mut().is_some_and(|watch| watch.takes(response, role, to_client));
        let is_forwarded = match (tag, role) {
            _ if is_taken => false,
            (b'E', role) => {
                let purpose = if let Role::Value(value) = role { Some(*value) } else { None };
                self.error.get_or_insert((response.clone(), purpose));
                false
            }
            (b'N', Role::Result) => {
                self.notices += 1;
                !self.mutes_notices && self.notices > self.known_notices
            }
            (b'N', role) => !self.mutes_notices && !matches!(role, Role::Quiet),
            (_, Role::Own | Role::Quiet) => false,
            (b'D', Role::Value(Value::Changes)) if self.collector.is_some() => {
                self.collector.iter_mut().for_each(|collector| collector.take(response.body()));
                false
            }
            (_, Role::Value(value)) => {
                self.values.extend((tag == b'D').then(|| (*value, response.clone())));
                false
            }
            (_, Role::Client) => true,
            (_, Role::Edit(edit)) => edit.kind != EditKind::Injection,
            (_, Role::Description(statement)) => {
                statement
                    .iter()
                    .filter(|_| tag != b'n')
                    .for_each(|statement| statement.on_description(response));
                true
            }
            (_, Role::Columns) => {
                self.has_columns = true;
                tag == b'T'
            }
            (_, Role::Result) => {
                self.has_rows |= tag == b'D';
                self.tag = (tag == b'C' && self.holds_tag).then(|| response.clone());
                self.tag.is_none()
            }
        };
        let is_result =
            matches!((tag, role), (b'T' | b'n', Role::Client | Role::Columns) | (b'D' | b'C', Role::Result));
        if let Some(result) = self.result.as_mut().filter(|result| is_result && result.len() <= MAX_NAMED) {
            result.put_slice(response.bytes());
        }
        if is_forwarded {
            to_client.put_slice(response.bytes());
        }
        if is_final
            && matches!(self.pending.pop_front(), Some(Role::Client | Role::Edit(_) | Role::Description(_)))
        {
            self.answered += 1;
        }
    }

    /// The first value of the query with this purpose.
    pub(super) fn value(&self, purpose: Value) -> Option<&[u8]> {
        let (_, row) = self.values.iter().find(|(value, _)| *value == purpose)?;
        *Body(row.body()).list(Body::value).ok()?.first()?
    }
}
