//! Functions that only deliberate bugs call.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::thread;
use std::time::Duration;

use kvd_data_dir::{DataDir, DataDirError};
use quorumkv_protocol::NodeId;
use tokio::sync::mpsc;

use crate::config::Config;
use crate::shared::Done;

/// Returns a queue that passes finished tasks on a little later, so that other events overtake them.
pub(super) fn delay(done: mpsc::UnboundedSender<Done>) -> mpsc::UnboundedSender<Done> {
    #[allow(clippy::disallowed_methods, reason = "it takes the place of an unbounded queue")]
    let (sender, mut receiver) = mpsc::unbounded_channel();
    thread::spawn(move || {
        while let Some(first) = receiver.blocking_recv() {
            thread::sleep(Duration::from_millis(10));
            let rest = std::iter::from_fn(|| receiver.try_recv().ok());
            std::iter::once(first).chain(rest).for_each(|finished| drop(done.send(finished)));
        }
    });
    sender
}

/// Gives an empty directory the id that each earlier one at this address had.
pub(super) fn reuse_identity(data_dir: &mut DataDir, config: &Config) -> Result<(), DataDirError> {
    let mut hasher = DefaultHasher::new();
    config.advertise.to_string().hash(&mut hasher);
    match data_dir.identity().membership {
        None => data_dir.adopt(NodeId::new(hasher.finish())),
        Some(_) => Ok(()),
    }
}
