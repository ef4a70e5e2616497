//! The front end, which speaks PostgreSQL's protocol to clients.

mod access_mode;
mod answers;
mod authentication;
mod backend;
mod cancels;
mod committing;
mod connection;
#[cfg(test)]
mod driver_tests;
mod effects;
mod functions;
#[cfg(test)]
mod fuzz;
mod group;
mod locks;
mod open;
mod ordering;
mod pump;
mod relay;
mod rights;
#[cfg(test)]
mod rights_tests;
mod session;
#[cfg(test)]
mod session_tests;
mod settings;
mod startup;
mod statements;
mod turns;
mod waiting;
mod waits;

pub use backend::Backend;
pub use cancels::Cancels;
pub use connection::Front;
pub use rights::Readers;
pub use turns::TurnLimits;
