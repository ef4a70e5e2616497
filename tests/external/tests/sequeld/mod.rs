//! `sequeld` with real databases.

mod applier;
mod chaos;
mod clients;
mod clients_sqlx;
mod clients_together;
mod copies;
mod differences;
mod differential;
mod edges;
mod exclusion;
mod fidelity;
mod log;
mod long_writes;
mod once;
mod open;
#[path = "../../../../servers/sequel/tests/sqlite/operator.rs"]
mod operator;
mod replay;
mod security;
mod spellings;
mod transactions;
