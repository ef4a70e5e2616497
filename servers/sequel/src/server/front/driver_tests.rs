//! Tests of unusual messages of drivers, each first seen with a real one.

use bytes::{BufMut, BytesMut};
use postgres_protocol::message::frontend;

use super::session::Session;
use super::session_tests::{Conversation, bind, execute, frames, run};
use crate::sql::Dialect;
use crate::wire::{self, Body};

#[test]
fn notices_come_once() {
    let mut conversation = Conversation::new();
    conversation.query("SELECT f()");
    conversation.database("TN", None);
    conversation.database_refuses("25006", b'I');
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["NNDC"]);
    assert_eq!(
        conversation.client_got(),
        "TNNDCZ",
        "the database has sent the first notice before it refused"
    );
}

#[test]
fn session_statements_run_locally_after_the_write() {
    let mut conversation = Conversation::new();
    conversation.query("UNLISTEN a; SET TimeZone = 'UTC'; INSERT INTO t VALUES (1)");
    assert_eq!((conversation.ordered().len(), conversation.database_got().as_str()), (1, ""));
    conversation.answer(false, &["C"]);
    let sent = frames(&mut conversation.0.to_database).remove(0);
    assert_eq!(Body(sent.body()).text(), Ok("UNLISTEN a;SET TimeZone = 'UTC'"));
    conversation.database("CC", Some(b'I'));
    assert_eq!(conversation.client_got(), "CCCZ");
    // A setting that the database has rolled back is reapplied.
    conversation.query("SET TimeZone = 'UTC'; SELECT f()");
    conversation.database("CT", None);
    conversation.database_refuses("25006", b'I');
    assert_eq!(conversation.ordered().len(), 1);
    conversation.database_got();
    conversation.answer(false, &["DC"]);
    assert_eq!(conversation.database_got(), "Q");
    conversation.database("C", Some(b'I'));
    assert_eq!(conversation.client_got(), "CTDCZ");
}

#[test]
fn the_log_needs_no_names_of_a_session() {
    let mut conversation = Conversation::new();
    conversation.query("PREPARE p (int) AS INSERT INTO t VALUES ($1)");
    conversation.database("C", Some(b'I'));
    conversation.query("EXECUTE p (7)");
    assert_eq!(conversation.ordered()[0].sql, "INSERT INTO t VALUES (CAST(7 AS int))");
    conversation.answer(false, &["C"]);
    conversation.batch(|out| run("w", "DELETE FROM t", out));
    conversation.answer(false, &["C"]);
    conversation.database_got();
    // The database does not know this statement, and would return an error.
    conversation.query("DEALLOCATE w");
    let sent = frames(&mut conversation.0.to_database).remove(0);
    assert_eq!(Body(sent.body()).text(), Ok("SET sequel.ignored = ''"));
}

#[test]
fn a_malformed_message_is_an_error_that_keeps_the_session() {
    let mut conversation = Conversation::new();
    conversation.client(|out| wire::frame(out, b'Q', |out| out.put_slice(b"SELECT '\xe9'\0")));
    assert_eq!(conversation.client_got(), "EZ");
    conversation.batch(|out| wire::frame(out, b'P', |out| out.put_slice(b"\0SELECT '\xe9'\0\0\0")));
    assert_eq!((conversation.client_got().as_str(), conversation.database_got().as_str()), ("E", "S"));
    conversation.database("", Some(b'I'));
    assert_eq!(conversation.client_got(), "Z");
}

#[test]
fn a_write_is_not_sent_if_its_client_has_cancelled() {
    let mut conversation = Conversation(Session::new(Dialect::Postgres));
    conversation.query("INSERT INTO t VALUES (1)");
    assert_eq!(conversation.database_got(), "Q", "the settings are looked up");
    conversation.database_refuses("57014", b'I');
    assert_eq!((conversation.ordered().len(), conversation.client_got().as_str()), (0, "EZ"));
}

#[test]
fn only_the_database_describes_what_a_statement_needs() {
    let mut conversation = Conversation::new();
    conversation.batch(|out| {
        frontend::parse("", "INSERT INTO t VALUES ($1)", [], out).expect("a parse");
        frontend::describe(b'S', "", out).expect("a describe");
        execute("", out);
    });
    assert_eq!((conversation.database_got().as_str(), conversation.ordered().len()), ("PDBES", 0));
    conversation.database("1tn2", None);
    conversation.database_refuses("25006", b'I');
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["C"]);
    assert_eq!(conversation.client_got(), "1tn2CZ");
}

#[test]
fn copied_rows_come_from_the_database_or_not_at_all() {
    let mut conversation = Conversation::new();
    conversation.query("COPY (INSERT INTO t VALUES (1) RETURNING *) TO STDOUT");
    conversation.database_refuses("25006", b'I');
    assert_eq!(conversation.ordered().len(), 0);
    let error = frames(&mut conversation.0.to_client).remove(0);
    assert!(wire::error_field(error.body(), b'M').is_some_and(|message| message.starts_with("COPY")));
}

#[test]
fn results_before_an_error_are_passed_on() {
    let mut conversation = Conversation::new();
    conversation.query("INSERT INTO t VALUES (1); INSERT INTO t VALUES (1)");
    conversation.answer(true, &["C", "E"]);
    assert_eq!(conversation.client_got(), "CEZ");
}

#[test]
fn the_unnamed_statement_survives_injected_queries() {
    let mut conversation = Conversation(Session::new(Dialect::Postgres));
    conversation.batch(|out| frontend::parse("", "SELECT 1", [], out).expect("a parse"));
    conversation.database("1", Some(b'I'));
    conversation.query("INSERT INTO t VALUES (1)");
    conversation.database("TDC", Some(b'I'));
    conversation.answer(false, &["C"]);
    conversation.client_got();
    conversation.database_got();
    conversation.batch(|out| execute("", out));
    assert_eq!(conversation.database_got(), "PBES");
    conversation.database("12DC", Some(b'I'));
    assert_eq!(conversation.client_got(), "2DCZ");
}

#[test]
fn a_read_only_transaction_does_not_write() {
    let mut conversation = Conversation::new();
    conversation.query("SET default_transaction_read_only = on");
    conversation.database("C", Some(b'I'));
    conversation.database_got();
    conversation.query("INSERT INTO t VALUES (1)");
    assert_eq!((conversation.database_got().as_str(), conversation.ordered().len()), ("Q", 0));
    conversation.client_got();
    conversation.database_refuses("25006", b'I');
    let error = frames(&mut conversation.0.to_client).remove(0);
    assert_eq!(wire::error_field(error.body(), b'C'), Some("25006"), "as PostgreSQL has it");
    conversation.query("BEGIN READ WRITE; INSERT INTO t VALUES (1); COMMIT");
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["C"]);
    conversation.query("RESET ALL");
    conversation.database("C", Some(b'I'));
    conversation.query("INSERT INTO t VALUES (1)");
    assert_eq!(conversation.ordered().len(), 1);
}

#[test]
fn a_query_waits_for_the_messages_before_it() {
    let mut conversation = Conversation::new();
    conversation.client(|out| {
        run("", "BEGIN", out);
        frontend::query("INSERT INTO t VALUES (1)", out).expect("a query");
    });
    assert_eq!(conversation.database_got(), "PBEH");
    conversation.database("12C", None);
    assert_eq!(conversation.client_got(), "12C");
    let query = conversation.0.take_held().expect("the query");
    conversation.0.on_client(query);
    assert_eq!(
        (conversation.database_got().as_str(), conversation.ordered().len()),
        ("Q", 0),
        "a transaction is open"
    );
}

#[test]
fn lastval_fails_with_a_hint_to_use_returning() {
    let mut conversation = Conversation::new();
    conversation.query("SELECT lastval()");
    let mut error = BytesMut::new();
    wire::frame(&mut error, b'E', |out| out.put_slice(b"C55000\0Mlastval is not yet defined\0Rlastval\0\0"));
    conversation.0.on_database(&frames(&mut error).remove(0));
    let told = frames(&mut conversation.0.to_client).remove(0);
    assert_eq!(wire::error_field(told.body(), b'C'), Some("55000"));
    assert!(wire::error_field(told.body(), b'H').is_some_and(|hint| hint.contains("RETURNING")));
}

#[test]
fn a_batch_with_two_transactions_is_refused_whole() {
    let mut conversation = Conversation::new();
    conversation.batch(|out| {
        for sql in ["BEGIN", "INSERT INTO t VALUES ($1)", "COMMIT", "DELETE FROM t"] {
            run("", sql, out);
        }
    });
    assert_eq!((conversation.ordered().len(), conversation.client_got().as_str()), (0, "EZ"));
}

#[test]
fn a_portal_that_writes_is_not_executed_twice_or_undone_after_a_flush() {
    let write = |out: &mut BytesMut| {
        frontend::parse("", "INSERT INTO t VALUES ($1) RETURNING a", [], out).expect("a statement");
        bind("", "", out);
        frontend::execute("", 1, out).expect("a portal");
    };
    let mut conversation = Conversation::new();
    conversation.batch(|out| {
        write(out);
        frontend::execute("", 1, out).expect("a portal");
    });
    assert_eq!((conversation.ordered().len(), conversation.client_got().as_str()), (0, "EZ"));

    conversation.client(|out| {
        write(out);
        frontend::flush(out);
    });
    assert_eq!(conversation.ordered().len(), 1);
    conversation.answer(false, &["DC"]);
    assert_eq!(conversation.client_got(), "12DC");
    conversation.query("ROLLBACK");
    assert_eq!((conversation.database_got().as_str(), conversation.client_got().as_str()), ("", "ENZ"));
}
