//! A write has the same result everywhere, or its client hears that it may not.

use anyhow::Result;

use crate::operator::Log;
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
