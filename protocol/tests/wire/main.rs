//! The bytes of all messages: golden bytes, round trips, and malformed input; and the rules of spans,
//! transactions and rights.

mod blocks;
mod golden;
mod hostile;
mod large;
mod rights;
mod roundtrip;
#[path = "../samples/mod.rs"]
mod samples;
mod spans;
mod strategies;
mod transactions;
mod users;
