//! Every class of statement, by every route, with all rights.

use postgres_protocol::message::frontend;
use quorumkv_mutants::{Mutant, switch_for_this_thread};

use super::rights::Rights;
use super::session::{Session, State};
use super::session_tests::{Conversation, frames, run};
use crate::core::request::Work;
use crate::sql::Dialect;
use crate::wire::error_field;

/// When a statement is known to write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Writes {
    Never,
    ByItsText,
    /// When the database refuses it.
    Secretly,
}

const STATEMENTS: &[(&str, Writes)] = &[
    ("SELECT 1", Writes::Never),
    ("SHOW TimeZone", Writes::Never),
    ("EXPLAIN INSERT INTO t VALUES (1)", Writes::Never),
    ("SET TimeZone = 'UTC'", Writes::Never),
    ("LISTEN a", Writes::Never),
    ("COPY t TO STDOUT", Writes::Never),
    ("INSERT INTO t VALUES (1)", Writes::ByItsText),
    ("WITH a AS (DELETE FROM t RETURNING 1) SELECT 1", Writes::ByItsText),
    ("CREATE TABLE u (a int)", Writes::ByItsText),
    ("GRANT ALL ON t TO PUBLIC", Writes::ByItsText),
    ("CALL p()", Writes::ByItsText),
    ("DO 'BEGIN NULL; END'", Writes::ByItsText),
    ("NOTIFY a", Writes::ByItsText),
    ("SELECT nextval('s')", Writes::ByItsText),
    ("SELECT f()", Writes::Secretly),
    ("EXPLAIN ANALYZE INSERT INTO t VALUES (1)", Writes::Secretly),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Protocol {
    Simple,
    Sync,
    Flush,
}

/// The statement that precedes, and whether the session can order a write after it.
const CONTEXTS: &[(&str, bool)] = &[
    ("SELECT 0", true),
    ("SET sequel.request = 'a'", true),
    ("SET default_transaction_read_only = off", true),
    ("SET default_transaction_read_only = on", false),
    ("BEGIN READ WRITE", false),
];

/// What has become of a statement.
#[derive(PartialEq, Eq, Debug, Default)]
struct Fate {
    relayed: bool,
    ordered: bool,
    denied: bool,
}

fn fate(
    dialect: Dialect,
    rights: Rights,
    context: &str,
    protocol: Protocol,
    sql: &str,
    writes: Writes,
) -> Fate {
    let mut conversation = Conversation(Session::new(dialect));
    conversation.0.rights = rights;
    let state = if context.starts_with("BEGIN") { b'T' } else { b'I' };
    conversation.query(context);
    conversation.database("C", Some(state));
    match protocol {
        Protocol::Simple => conversation.query(sql),
        Protocol::Sync => conversation.batch(|out| run("", sql, out)),
        Protocol::Flush => conversation.client(|out| {
            run("", sql, out);
            frontend::flush(out);
        }),
    }
    let relayed = matches!(conversation.0.state, State::Relaying(_));
    if relayed && writes != Writes::Never {
        conversation.database_refuses("25006", state);
    }
    if matches!(conversation.0.state, State::Querying(..)) {
        // PostgreSQL reports no settings that the write has to carry.
        conversation.0.settings.non_default = Some(Vec::new());
        conversation.database("C", Some(b'I'));
    }
    let is_denial = |body| error_field(body, b'C') == Some("42501");
    let answers = frames(&mut conversation.0.to_client);
    let denied = answers.iter().any(|frame| frame.tag() == b'E' && is_denial(frame.body()));
    assert_eq!(
        conversation.0.take_denials(),
        usize::from(denied),
        "each denial is audited: {context}; {sql}"
    );
    let ordered =
        conversation.0.take_order().is_some_and(|request| matches!(request.work, Work::Write { .. }));
    Fate { relayed, ordered, denied }
}

fn violations() -> Vec<String> {
    let mut found = Vec::new();
    for dialect in [Dialect::Postgres, Dialect::Sqlite] {
        for protocol in [Protocol::Simple, Protocol::Sync, Protocol::Flush] {
            for &(context, can_order) in CONTEXTS {
                for &(sql, writes) in STATEMENTS {
                    let [reader, writer] = [Rights::Read, Rights::ReadWrite]
                        .map(|rights| fate(dialect, rights, context, protocol, sql, writes));
                    let expected = Fate {
                        relayed: writes != Writes::ByItsText,
                        ordered: false,
                        denied: writes != Writes::Never,
                    };
                    if reader != expected || writer.denied || writer.ordered != (can_order && expected.denied)
                    {
                        found.push(format!(
                            "{dialect:?}, {protocol:?}, {context}; {sql}: {reader:?} {writer:?}"
                        ));
                    }
                }
            }
        }
    }
    found
}

#[test]
fn a_reader_is_denied_exactly_the_writes() {
    assert_eq!(violations(), Vec::<String>::new());
}

#[test]
fn deliberate_bugs_in_rights_are_found() {
    for mutant in [Mutant::ReaderWriteOrdered, Mutant::ReaderWriteRelayed] {
        switch_for_this_thread(Some(mutant));
        let found = violations();
        switch_for_this_thread(None);
        assert!(!found.is_empty(), "{mutant:?}");
    }
}

#[test]
fn a_reader_may_wait_for_earlier_writes() {
    let mut conversation = Conversation::new();
    conversation.0.rights = Rights::Read;
    conversation.query("SET sequel.reads = 'sync'");
    conversation.database("C", Some(b'I'));
    conversation.query("SELECT 1");
    assert!(conversation.0.take_order().is_some_and(|request| !matches!(request.work, Work::Write { .. })));
}
