//! Closed clusters of real processes, with real certificates.

mod backups;
mod expiry;
mod handshake;
mod kvctl;
mod raw;
mod rights;
mod rotation;
mod switch;
mod zookeeper;
