//! Real `sequeld` processes on SQLite. The tests with PostgreSQL and with real drivers are in `tests/external`.

mod conversations;
mod differential;
mod log;
#[allow(dead_code, reason = "the tests in tests/external use the rest")]
mod operator;
mod outcomes;
mod statements;
mod versions;
