//! The configurations in the log. Each takes effect when it is appended, not when it is committed. If its
//! entry is truncated, the previous one is active again (docs/design/membership.md).

use std::sync::Arc;

use quorumkv_protocol::LogIndex;
use quorumkv_protocol::entry::{Entry, Payload};
use quorumkv_protocol::membership::Configuration;

/// The newest configuration that is known to be committed, and all after it.
#[derive(Debug)]
pub(crate) struct Configurations {
    /// In the order of the log; never empty.
    known: Vec<Configuration>,
}

impl Configurations {
    /// Rebuilds the list from the applied configuration and the unapplied entries.
    pub(crate) fn recover<P: Payload>(applied: Configuration, unapplied: &[Arc<Entry<P>>]) -> Self {
        let mut configurations = Self { known: vec![applied] };
        for entry in unapplied {
            configurations.append(entry);
        }
        configurations
    }

    /// The active configuration: the last one appended.
    pub(crate) fn latest(&self) -> &Configuration {
        self.known.last().expect("there is always a committed configuration")
    }

    /// The newest that is known to be committed.
    pub(crate) fn committed(&self) -> &Configuration {
        self.known.first().expect("there is always a committed configuration")
    }

    /// All that may still become active, the committed one first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Configuration> {
        self.known.iter()
    }

    /// Records an appended entry. Returns true if it contains a configuration.
    pub(crate) fn append<P: Payload>(&mut self, entry: &Entry<P>) -> bool {
        let configuration = entry.configuration();
        self.known.extend(configuration.cloned());
        configuration.is_some()
    }

    /// Drops the configurations after `index`. Returns true if the active one was among them.
    pub(crate) fn truncate_after(&mut self, index: LogIndex) -> bool {
        let before = self.known.len();
        self.known.retain(|configuration| configuration.id.index <= index);
        assert!(!self.known.is_empty(), "a committed configuration is never dropped");
        self.known.len() < before
    }

    /// Commits up to `index`. Returns the superseded configurations, oldest first.
    pub(crate) fn commit(&mut self, index: LogIndex) -> Vec<Configuration> {
        let committed = self.known.partition_point(|configuration| configuration.id.index <= index);
        self.known.drain(..committed.saturating_sub(1)).collect()
    }

    /// Resets to the configuration of an installed snapshot.
    pub(crate) fn reset(&mut self, configuration: Configuration) {
        self.known = vec![configuration];
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::entry::{Body, Reconfiguration};
    use quorumkv_protocol::mutation::Entry;
    use quorumkv_protocol::{EntryId, Epoch, NodeId};

    use super::*;

    fn id(index: u64) -> EntryId {
        EntryId::new(Epoch::new(1, NodeId::new(1)), LogIndex::new(index))
    }

    fn entry(index: u64) -> Arc<Entry> {
        let configuration = Configuration { id: id(index), ..Configuration::UNKNOWN };
        let body = Body::Configure(Box::new(Reconfiguration { asked: None, configuration }));
        Arc::new(Entry { id: id(index), body: body.into() })
    }

    fn ids(configurations: &Configurations) -> (EntryId, EntryId) {
        (configurations.committed().id, configurations.latest().id)
    }

    #[test]
    fn an_appended_configuration_is_active_until_truncated() {
        let mut configurations = Configurations::recover(Configuration::UNKNOWN, &[entry(3)]);
        assert_eq!(ids(&configurations), (EntryId::ZERO, id(3)));
        let opening: Entry = Entry { id: id(4), body: Body::Open.into() };
        assert!(!configurations.append(&opening));
        assert!(configurations.append(&entry(5)));
        assert_eq!(ids(&configurations), (EntryId::ZERO, id(5)));
        assert!(!configurations.truncate_after(LogIndex::new(5)));
        assert!(configurations.truncate_after(LogIndex::new(4)));
        assert_eq!(ids(&configurations), (EntryId::ZERO, id(3)));
        assert!(configurations.truncate_after(LogIndex::new(2)));
        assert_eq!(ids(&configurations), (EntryId::ZERO, EntryId::ZERO));
    }

    #[test]
    fn a_committed_configuration_supersedes_earlier_ones() {
        let mut configurations =
            Configurations::recover(Configuration::UNKNOWN, &[entry(3), entry(5), entry(7)]);
        assert_eq!(configurations.commit(LogIndex::new(2)), []);
        let past = configurations.commit(LogIndex::new(6));
        assert_eq!(past.iter().map(|past| past.id).collect::<Vec<_>>(), [EntryId::ZERO, id(3)]);
        assert_eq!(ids(&configurations), (id(5), id(7)));
        assert_eq!(configurations.commit(LogIndex::new(6)), []);
        configurations.reset(Configuration { id: id(9), ..Configuration::UNKNOWN });
        assert_eq!(ids(&configurations), (id(9), id(9)));
    }
}
