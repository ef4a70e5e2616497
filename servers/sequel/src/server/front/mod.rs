//! The front end, which speaks PostgreSQL's protocol to clients.

mod access_mode;
mod answers;
mod connection;
#[cfg(test)]
mod driver_tests;
mod group;
mod handover;
mod login;
mod ordering;
mod relay;
mod resets;
mod session;
#[cfg(test)]
mod session_tests;
mod settings;
mod startup;
mod statements;

pub use connection::{Backend, Front};
pub use login::{Users, UsersError};
