//! The commands of kvctl. Each one defines its own arguments.

pub(crate) mod backup;
pub(crate) mod bench;
mod child;
pub(crate) mod cluster;
pub(crate) mod count;
pub(crate) mod delete;
mod events;
mod evidence;
pub(crate) mod export;
pub(crate) mod get;
pub(crate) mod history;
pub(crate) mod import;
mod items;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod member;
mod pipeline;
pub(crate) mod recover;
pub(crate) mod scan;
mod selection;
pub(crate) mod status;
pub(crate) mod transfer;
pub(crate) mod txn;
pub(crate) mod value_source;
pub(crate) mod values;
pub(crate) mod verify;
pub(crate) mod watch;
