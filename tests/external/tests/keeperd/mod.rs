//! keeperd beside Apache ZooKeeper: raw bytes, random sequences, and real clients.

mod answer_text;
mod bad_requests;
mod clients;
mod compatibility;
mod differential;
mod moving;
mod servers;
