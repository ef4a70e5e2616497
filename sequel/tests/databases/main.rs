//! `sequeld` with real databases.

mod applier;
mod chaos;
mod clients;
mod clients_sqlx;
mod clients_together;
mod copies;
mod differences;
mod edges;
mod log;
mod long_writes;
mod operator;
mod sameness;
mod support;
mod transactions;
mod warnings;
