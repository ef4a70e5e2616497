//! The data of access control. [`access`](crate::access) exports it, and relates it to requests.

pub(crate) mod actor;
pub(crate) mod change;
mod describe;
pub(crate) mod record;
pub(crate) mod report;
pub(crate) mod rights;
pub(crate) mod table;
