//! Tests in network and mount namespaces of their own: with a name server, a second machine, or volumes.

mod name_server;
mod names;
pub(crate) mod namespaces;
mod recover_volumes;
mod remote_stop;
