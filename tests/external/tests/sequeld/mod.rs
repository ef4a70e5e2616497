//! `sequeld` with real databases.

mod applier;
mod ballots;
mod chaos;
mod clients;
mod clients_sqlx;
mod clients_together;
mod copies;
mod determinism;
mod differences;
mod differential;
mod edges;
mod exclusion;
mod fidelity;
mod log;
mod long_writes;
mod open;
#[path = "../../../../servers/sequel/tests/sqlite/operator.rs"]
mod operator;
mod security;
mod spellings;
mod transactions;
mod warnings;
