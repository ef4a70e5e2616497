//! Scripted conversations between a client, a session and its database.

use bytes::{BufMut, Bytes, BytesMut};
use postgres_protocol::IsNull;
use postgres_protocol::message::frontend;

use super::session::Session;
use crate::core::request::{Request, Work};
use crate::core::{Answer, Reply};
use crate::sql::{Dialect, Statement};
use crate::wire::{self, Body, Frame, Message};

/// A session under test, with its unread output.
pub(super) struct Conversation(pub(super) Session);

pub(super) fn frames(bytes: &mut BytesMut) -> Vec<Frame> {
    std::iter::from_fn(|| Frame::take(bytes).expect("whole frames")).collect()
}

fn tags(bytes: &mut BytesMut) -> String {
    frames(bytes).iter().map(|frame| char::from(frame.tag())).collect()
}

impl Conversation {
    pub(super) fn new() -> Self {
        let mut session = Session::new(Dialect::Sqlite);
        session.on_database(&Self::ready(b'I'));
        session.to_client.clear();
        Self(session)
    }

    fn ready(state: u8) -> Frame {
        let mut out = BytesMut::new();
        wire::ready(&mut out, state);
        frames(&mut out).remove(0)
    }

    /// The client sends these messages.
    pub(super) fn client(&mut self, write: impl FnOnce(&mut BytesMut)) {
        let mut out = BytesMut::new();
        write(&mut out);
        for frame in frames(&mut out) {
            assert!(self.0.is_idle(), "the session waits for somebody");
            self.0.on_client(frame);
        }
    }

    /// The client sends these messages and a `Sync`.
    pub(super) fn batch(&mut self, write: impl FnOnce(&mut BytesMut)) {
        self.client(|out| {
            write(out);
            frontend::sync(out);
        });
    }

    pub(super) fn query(&mut self, sql: &str) {
        self.client(|out| frontend::query(sql, out).expect("a query"));
    }

    /// The database answers with frames of these types, and is then ready in this state.
    pub(super) fn database(&mut self, tags: &str, state: Option<u8>) {
        let mut out = BytesMut::new();
        tags.bytes().for_each(|tag| wire::empty(&mut out, tag));
        for frame in frames(&mut out).into_iter().chain(state.map(Self::ready)) {
            self.0.on_database(&frame);
        }
    }

    pub(super) fn database_refuses(&mut self, code: &str, state: u8) {
        let mut out = BytesMut::from(&Message::error(code, "no").bytes()[..]);
        self.0.on_database(&frames(&mut out).remove(0));
        self.0.on_database(&Self::ready(state));
    }

    pub(super) fn client_got(&mut self) -> String {
        tags(&mut self.0.to_client)
    }

    pub(super) fn database_got(&mut self) -> String {
        tags(&mut self.0.to_database)
    }

    pub(super) fn ordered(&mut self) -> Vec<Statement> {
        match self.0.take_order() {
            Some(Request { work: Work::Write { statements, .. }, .. }) => statements,
            Some(other) => panic!("{other:?}"),
            None => Vec::new(),
        }
    }

    pub(super) fn answer(&mut self, failed: bool, results: &[&str]) {
        let result = |tags: &&str| -> Bytes {
            let mut out = BytesMut::new();
            tags.bytes().for_each(|tag| wire::empty(&mut out, tag));
            out.freeze()
        };
        self.0.on_answer(Answer::Reply(Reply { failed, frames: results.iter().map(result).collect() }));
    }
}

pub(super) fn bind(portal: &str, statement: &str, out: &mut BytesMut) {
    let value = |value: &str, out: &mut BytesMut| {
        out.put_slice(value.as_bytes());
        Ok(IsNull::No)
    };
    frontend::bind(portal, statement, [0], ["7"], value, [0], out).unwrap_or_else(|_| panic!("a bind"));
}

/// `Bind` and `Execute`, with the unnamed portal.
pub(super) fn execute(statement: &str, out: &mut BytesMut) {
    bind("", statement, out);
    frontend::execute("", 0, out).expect("an execute");
}

/// `Parse`, and then [`execute`].
pub(super) fn run(statement: &str, sql: &str, out: &mut BytesMut) {
    frontend::parse(statement, sql, [], out).expect("a parse");
    execute(statement, out);
}

#[test]
fn reads_go_to_the_database_and_writes_into_the_log() {
    let mut conversation = Conversation::new();
    conversation.query("SELECT 1");
    assert_eq!((conversation.database_got().as_str(), conversation.ordered().len()), ("Q", 0));
    conversation.database("TDC", Some(b'I'));
    assert_eq!(conversation.client_got(), "TDCZ");
    conversation.query("INSERT INTO t VALUES (1); UPDATE t SET a = 2");
    let ordered = conversation.ordered();
    assert_eq!(
        (ordered.len(), ordered[1].sql.as_str(), conversation.database_got().as_str()),
        (2, "UPDATE t SET a = 2", "")
    );
    // The simple protocol has no `NoData` message.
    conversation.answer(false, &["nC", "nC"]);
    assert_eq!(conversation.client_got(), "CCZ");
}

#[test]
fn what_the_database_refuses_as_a_write_is_ordered() {
    let mut conversation = Conversation::new();
    conversation.query("SELECT f()");
    conversation.database("T", None);
    conversation.database_refuses("25006", b'I');
    let ordered = conversation.ordered();
    assert_eq!((ordered[0].sql.as_str(), ordered[0].describe), ("SELECT f()", false));
    conversation.answer(false, &["DC"]);
    assert_eq!(conversation.client_got(), "TDCZ", "the client notices nothing");
    // It is too late once rows have been sent.
    conversation.query("SELECT f(a) FROM t");
    conversation.database("TD", None);
    conversation.database_refuses("25006", b'I');
    assert_eq!((conversation.ordered().len(), conversation.client_got().as_str()), (0, "TDEZ"));
}

#[test]
fn a_transaction_in_one_message_is_one_request() {
    let mut conversation = Conversation::new();
    conversation.query("BEGIN; INSERT INTO t VALUES (1); SELECT 2; COMMIT");
    assert_eq!(conversation.ordered().len(), 2);
    conversation.answer(false, &["nC", "TDC"]);
    assert_eq!(conversation.client_got(), "CCTDCCZ");
}

#[test]
fn a_transaction_that_is_held_open_can_only_read() {
    let mut conversation = Conversation::new();
    conversation.query("BEGIN");
    conversation.database("C", Some(b'T'));
    conversation.query("INSERT INTO t VALUES (1)");
    assert_eq!((conversation.database_got().as_str(), conversation.ordered().len()), ("QQ", 0));
    conversation.client_got();
    conversation.database_refuses("25006", b'E');
    let error = frames(&mut conversation.0.to_client).remove(0);
    assert_eq!(wire::error_field(error.body(), b'C'), Some("0A000"));
    assert!(wire::error_field(error.body(), b'H').is_some_and(|hint| hint.contains("autocommit")));
}

#[test]
fn the_extended_protocol_is_answered_message_by_message() {
    let mut conversation = Conversation::new();
    conversation.batch(|out| {
        frontend::parse("", "INSERT INTO t VALUES ($1) RETURNING a", [23], out).expect("a parse");
        bind("", "", out);
        frontend::describe(b'P', "", out).expect("a describe");
        frontend::execute("", 0, out).expect("an execute");
    });
    let ordered = conversation.ordered();
    assert_eq!(
        (&ordered[0].types, &ordered[0].values, ordered[0].describe),
        (&vec![23], &vec![Some(b"7".to_vec())], true)
    );
    assert_eq!(conversation.database_got(), "", "the database has nothing to do with it");
    conversation.answer(false, &["TDC"]);
    assert_eq!(conversation.client_got(), "12TDCZ");
}

#[test]
fn a_prepared_write_is_described_by_the_database_and_executed_by_the_log() {
    let mut conversation = Conversation::new();
    conversation.client(|out| {
        frontend::parse("s", "INSERT INTO t VALUES ($1)", [], out).expect("a parse");
        frontend::describe(b'S', "s", out).expect("a describe");
        frontend::flush(out);
    });
    assert_eq!(conversation.database_got(), "PDH");
    conversation.database("1tn", None);
    assert_eq!(conversation.client_got(), "1tn");
    conversation.batch(|out| execute("s", out));
    // The database's pending work is finished first.
    assert_eq!((conversation.database_got().as_str(), conversation.ordered().len()), ("S", 0));
    conversation.database("", Some(b'I'));
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["C"]);
    assert_eq!(conversation.client_got(), "2CZ");
    // A statement that only the log has seen is prepared in the database on demand.
    conversation.batch(|out| run("u", "DELETE FROM t WHERE a = $1", out));
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["C"]);
    assert_eq!(conversation.client_got(), "12CZ");
    conversation.batch(|out| frontend::describe(b'S', "u", out).expect("a describe"));
    assert_eq!(conversation.database_got(), "PDS");
    conversation.database("1tn", Some(b'I'));
    assert_eq!(conversation.client_got(), "tnZ");
}

#[test]
fn an_error_ends_the_messages_up_to_the_sync() {
    let mut conversation = Conversation::new();
    conversation.batch(|out| {
        run("", "INSERT INTO t VALUES ($1)", out);
        execute("", out);
    });
    assert_eq!(conversation.ordered().len(), 2);
    conversation.answer(true, &["E"]);
    assert_eq!(conversation.client_got(), "12EZ");
}

fn with_synced_reads() -> Conversation {
    let mut conversation = Conversation::new();
    conversation.query("SET sequel.reads = 'sync'");
    conversation.database("C", Some(b'I'));
    conversation.client_got();
    conversation.database_got();
    conversation
}

#[test]
fn synced_reads_wait_for_a_barrier() {
    let mut conversation = with_synced_reads();
    conversation.query("SELECT 1");
    let barrier = conversation.0.take_order().expect("a request");
    assert!(barrier.is_barrier());
    assert_eq!(conversation.database_got(), "");
    conversation.answer(false, &[]);
    assert_eq!(conversation.database_got(), "Q");
    conversation.database("TDC", Some(b'I'));
    // Tables have to exist when a statement is prepared.
    conversation.batch(|out| frontend::parse("s", "SELECT a FROM t", [], out).expect("a parse"));
    assert!(conversation.0.take_order().is_some_and(|request| request.is_barrier()));
}

#[test]
fn a_failed_barrier_is_not_reported_as_a_write_in_doubt() {
    let reason = || "no connection".to_owned();
    for answer in [Answer::NotOrdered(reason()), Answer::Unknown(reason()), Answer::ResultLost] {
        let mut conversation = with_synced_reads();
        conversation.query("SELECT 1");
        conversation.0.on_answer(answer.clone());
        let error = frames(&mut conversation.0.to_client).remove(0);
        assert_eq!(wire::error_field(error.body(), b'C'), Some("57P03"), "{answer:?}");
        assert_eq!(conversation.database_got(), "");
    }
}

#[test]
fn a_statement_is_prepared_again_after_a_failed_barrier() {
    let mut conversation = with_synced_reads();
    // Only the log sees this statement, so the database gets it when it is described.
    conversation.batch(|out| run("u", "DELETE FROM t WHERE a = $1", out));
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["C"]);
    let failure = Answer::NotOrdered("no connection".to_owned());
    for (answer, sent) in [(failure, ""), (Answer::Reply(Reply::default()), "PDS")] {
        conversation.batch(|out| frontend::describe(b'S', "u", out).expect("a describe"));
        assert!(conversation.0.take_order().is_some_and(|request| request.is_barrier()));
        conversation.0.on_answer(answer);
        assert_eq!(conversation.database_got(), sent);
    }
}

#[test]
fn a_database_that_stops_after_a_commit_does_not_invite_a_retry() {
    let mut conversation = Conversation::new();
    conversation.query("INSERT INTO t VALUES (1); SET sequel.reads = 'sync'");
    assert_eq!(conversation.0.closed_by_database().code, "57P01");
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["C"]);
    assert_eq!((conversation.client_got().as_str(), conversation.database_got().as_str()), ("CC", "Q"));
    let shutdown = Message { severity: "FATAL", ..Message::error("57P01", "shutting down") };
    conversation.0.on_database(&frames(&mut BytesMut::from(&shutdown.bytes()[..]))[0]);
    let error = frames(&mut conversation.0.to_client).remove(0);
    assert_eq!(wire::error_field(error.body(), b'C'), Some("08006"));
    assert!(conversation.0.has_ended());
}

#[test]
fn writes_carry_the_settings_of_their_session() {
    let mut session = Session::new(Dialect::Postgres);
    let mut query = BytesMut::new();
    frontend::query("INSERT INTO t VALUES (1)", &mut query).expect("a query");
    session.on_client(frames(&mut query).remove(0));
    let settings_query = frames(&mut session.to_database).remove(0);
    let sql = Body(settings_query.body()).text().expect("a text").to_owned();
    assert!(sql.starts_with("SELECT pg_catalog.current_setting(E'TimeZone'"), "{sql}");
    let mut row = BytesMut::new();
    wire::frame(&mut row, b'D', |out| {
        let values: Vec<&str> = std::iter::once("Asia/Tokyo")
            .chain(crate::sql::DEFAULT_SETTINGS.iter().skip(1).map(|(_, value)| *value))
            .collect();
        out.put_u16(u16::try_from(values.len()).expect("few"));
        for value in values {
            out.put_i32(i32::try_from(value.len()).expect("short"));
            out.put_slice(value.as_bytes());
        }
    });
    session.on_database(&frames(&mut row).remove(0));
    session.on_database(&Conversation::ready(b'I'));
    let request = session.take_order().expect("a request");
    let settings = [("TimeZone", "Asia/Tokyo")];
    assert_eq!(request.settings, settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
    assert!(session.to_client.is_empty(), "the client has asked nothing of this");
}

#[test]
fn a_login_does_not_get_the_remembered_result_of_another() {
    let mut conversation = Conversation::new();
    conversation.0.settings.login = Some("bob".to_owned());
    for (owner, expected) in [("ann", "EZ"), ("bob", "CDZ")] {
        conversation.query("SET sequel.request = 'a'; DELETE FROM t RETURNING n");
        assert_eq!(conversation.ordered().len(), 1);
        let remembered = [b"D\0\0\0\x04L\xff\xff\xff\xff", owner.as_bytes()].concat();
        conversation.0.on_answer(Answer::Reply(Reply { failed: false, frames: vec![remembered.into()] }));
        assert_eq!(conversation.client_got(), expected);
    }
}

#[test]
fn a_database_that_stops_between_the_transactions_of_a_message_does_not_invite_a_retry() {
    let mut conversation = Conversation::new();
    conversation.query("BEGIN; INSERT INTO t VALUES (1); COMMIT; BEGIN; INSERT INTO t VALUES (2); COMMIT");
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["C"]);
    assert_eq!(conversation.0.closed_by_database().code, "08006");
    assert_eq!(conversation.0.last_error(Message::error("57P03", "catching up")).code, "08006");

    let second = conversation.0.take_held().expect("the second transaction");
    conversation.0.on_client(second);
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["C"]);
    assert_eq!(conversation.client_got(), "CCCCCCZ");
    assert_eq!(conversation.0.closed_by_database().code, "57P01");
}
