//! Moves a chosen node to the front of the election.

use std::time::Duration;

use quorumkv_zookeeper::Session;

use crate::Coordinator;
use crate::candidates::Listing;
use crate::registry::RegistryError;

impl Coordinator {
    /// Deletes the znodes before that of `address`, if it has one. Their owners enrol again at the tail. Idempotent.
    /// Returns their addresses, the lowest first.
    pub async fn nominate(&self, address: &str, within: Duration) -> Result<Vec<String>, RegistryError> {
        let folder = &format!("{}/election", self.registry.root);
        let attempt = |session: Session| async move {
            let listing = Listing::new(session.children(folder).await?.unwrap_or_default());
            // The lowest goes last, so that no other node is elected in between.
            for candidate in listing.before(address).iter().rev() {
                session.delete(&format!("{folder}/{}", candidate.name)).await?;
            }
            Ok(listing.before(address).iter().map(|candidate| candidate.address.clone()).collect())
        };
        self.registry.call("nominate a leader", self.stretch(within), attempt).await
    }
}
