//! A write has the same result everywhere, or its client hears that it may not.

use anyhow::Result;

use crate::operator::{Log, directly, status, until};
use crate::support::{Kind, Servers};

/// A server that replays has many requests in one transaction, where the others had one for each.
#[test]
fn a_request_does_not_notice_those_that_share_its_transaction() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TYPE mood AS ENUM ('calm'); CREATE TABLE t (m mood)")?;
    log.execute(&servers, 0, "CREATE PROCEDURE more() LANGUAGE sql AS $$ALTER TYPE mood ADD VALUE 'sad'$$")?;
    servers.kill(1)?;
    // While the database is busy with this, the server reads the rest.
    log.execute(&servers, 0, "DO $$BEGIN PERFORM pg_sleep(0.5); END$$")?;
    for sql in [
        "/* a migration */ ALTER TYPE mood ADD VALUE 'glad'",
        "INSERT INTO t VALUES ('glad')",
        "CALL more()",
        "INSERT INTO t VALUES ('sad')",
        "BEGIN; SAVEPOINT a; INSERT INTO t VALUES ('calm'); COMMIT",
    ] {
        log.execute(&servers, 0, sql)?;
    }
    let refused = log.refusal(&servers, 0, "BEGIN; INSERT INTO t VALUES ('calm'); ROLLBACK TO a; COMMIT")?;
    assert_eq!(refused.code().code(), "3B001");
    servers.start_again(1)?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (3, 3));
    Ok(())
}

#[test]
fn a_server_that_lacks_a_role_waits_for_it_and_a_misspelt_role_stops_none() -> Result<()> {
    let mut servers = Servers::start(3, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    until("all serve", || Ok(status(&servers)?.matches("serves").count() == 3))?;
    // One server that has done a write outweighs two that cannot.
    directly(&servers, 0, "CREATE ROLE clerk")?;
    log.execute(&servers, 0, "GRANT SELECT ON t TO clerk; INSERT INTO t VALUES (1)")?;
    let reason = "role \"clerk\" does not exist (42704); server0 has no such error";
    until("the others say what they lack", || Ok(status(&servers)?.matches(reason).count() == 2))?;
    for at in 1..3 {
        directly(&servers, at, "CREATE ROLE clerk")?;
        until("it has executed the write", || Ok(log.rows(&servers, at).is_ok_and(|rows| rows == 1)))?;
    }

    let misspelt = "INSERT INTO t VALUES (2); GRANT SELECT ON t TO clark";
    assert_eq!(log.refusal(&servers, 1, misspelt)?.code().code(), "42704");
    servers.kill(2)?;
    assert_eq!(log.refusal(&servers, 1, misspelt)?.code().code(), "42704");
    log.execute(&servers, 0, "INSERT INTO t VALUES (3)")?;
    servers.start_again(2)?;
    assert_eq!((log.rows(&servers, 1)?, log.rows(&servers, 2)?), (2, 2));
    Ok(())
}
