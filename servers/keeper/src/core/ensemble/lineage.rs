//! Where the data of an ensemble comes from, and whether it includes the writes of another server.
//!
//! A server that continues without a quorum cannot extend the old log, which the others may extend too. It
//! begins a *successor*: a new ensemble that remembers how much of the old log it has.

use std::sync::{Arc, OnceLock};

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::{ClusterId, EntryId, NodeId};
use serde::{Deserialize, Serialize};
use sha1::{Digest, Sha1};

use crate::core::state::State;
use crate::core::tree::Tree;
use crate::core::txn::{Change, LoggedTxn, ZnodeOwner};
use crate::wire::path::{CONFIG, ROOT};

/// The most ancestors that a lineage names. Servers of an earlier one count as unrelated.
const MAX_ANCESTORS: usize = 64;

/// The origin of an ensemble, which all of its servers store. The default is that of one that began empty.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Lineage {
    /// The ensembles whose data it continues, oldest first.
    pub(crate) ancestors: Vec<Ancestor>,
    /// When it was shrunk, rescued or restored, in milliseconds since the Unix epoch; otherwise 0.
    pub(crate) begun_ms: i64,
    /// Whether it began with a shrink. Unlike with a rescue or a restore, nobody has accepted a loss then.
    pub(crate) is_shrunk: bool,
    /// The rank of the imported or restored tree that it goes back to.
    pub(crate) seed: Option<(u64, u64)>,
}

/// An earlier ensemble, as the server that left it has known it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Ancestor {
    pub(super) ensemble: ClusterId,
    pub(super) quorum: usize,
    last: EntryId,
    digest: u64,
}

/// What a server stores about its data besides its identity, whose file admits no further fields.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Provenance {
    /// The origin of its ensemble.
    pub lineage: Lineage,
    /// Whether its removal from the ensemble is committed.
    pub is_removed: bool,
    /// Whether another server has shown that this directory is an older copy.
    pub(crate) is_older_copy: bool,
    /// Whether no quorum was left without older copies, so that the next leader needs the promises of all voters.
    pub(crate) awaits_all_voters: bool,
    /// The voters among those that this server's log lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) forgotten_voters: Vec<NodeId>,
    /// Whether a rescue has copied this data. That mark is a file of its own, which an operator can delete.
    #[serde(skip)]
    pub is_rescued: bool,
    /// The peer address at which the servers of the last ancestor look for this one.
    pub former_address: Option<String>,
    /// The peer addresses of the members that this server has left behind in a shrink.
    pub(crate) former_members: Vec<String>,
    /// The address of a server with writes that this one has missed before its shrink.
    pub(crate) objector: Option<String>,
    /// Whether this directory has given up its data for that of another server.
    pub(crate) has_given_way: bool,
    /// Whether the data is an imported or restored tree that has yet to be compared with those of the others.
    pub(crate) is_candidate: bool,
    /// A newer ensemble that may lack writes of this server, and the address at which it has answered.
    pub(crate) rival: Option<(ClusterId, String)>,
    /// Whether the ensemble may have grown while this server had a list of one, if that is known.
    pub(crate) had_lone_list: Option<bool>,
    /// Whether this server has yet to see its ensemble serve, since it joined or was its only voter.
    pub(crate) awaits_formation: bool,
}

/// All that a stopped server holds, whether it is committed or not.
#[derive(Debug)]
pub struct Holdings {
    state: State,
    snapshot: EntryId,
    /// The last write of a client after the snapshot.
    last_write: Option<EntryId>,
    /// Computed on demand, because that visits every znode.
    digest: OnceLock<u64>,
}

impl Lineage {
    /// Which of two seeds begins an ensemble. A restore is an operator's later decision, so it outranks an import,
    /// whatever the zxids in ZooKeeper's files.
    pub(super) fn rank(&self) -> (bool, Option<(u64, u64)>) {
        let is_restored = self.seed.is_some() && self.begun_ms > 0 && self.ancestors.is_empty();
        (is_restored, self.seed)
    }

    pub(super) fn ancestor(&self, ensemble: Option<ClusterId>) -> Option<&Ancestor> {
        self.ancestors.iter().find(|ancestor| Some(ancestor.ensemble) == ensemble)
    }

    /// The lineage of a successor of `ensemble`, which has this one.
    pub(super) fn extended(&self, ensemble: ClusterId, holdings: &Holdings, time_ms: i64) -> Self {
        let State { applied: last, members, .. } = &holdings.state;
        let parent = Ancestor { ensemble, quorum: members.quorum(), last: *last, digest: holdings.digest() };
        let earlier = self.ancestors.iter().skip((self.ancestors.len() + 1).saturating_sub(MAX_ANCESTORS));
        let earlier = earlier.filter(|_| mutant!(OnlyParentRemembered => false, else true));
        Self {
            ancestors: earlier.cloned().chain([parent]).collect(),
            begun_ms: time_ms.max(self.begun_ms.saturating_add(1)),
            ..*self
        }
    }
}

impl Holdings {
    /// The holdings of a server with this snapshot, and these entries after it.
    #[must_use]
    pub fn new(snapshot: State, entries: &[Arc<Entry<LoggedTxn>>]) -> Self {
        let mut holdings =
            Self { snapshot: snapshot.applied, last_write: None, state: snapshot, digest: OnceLock::new() };
        entries.iter().for_each(|entry| holdings.append(entry));
        holdings
    }

    /// The state after the last entry.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// Adds the next entry of the log.
    pub(crate) fn append(&mut self, entry: &Entry<LoggedTxn>) {
        match &*entry.body {
            Body::Write(LoggedTxn { txn, origin }) => {
                self.state.tree.apply(txn);
                let concerns_session = matches!(
                    txn.change,
                    Change::CreateSession { .. } | Change::ResumeSession { .. } | Change::CloseSession { .. }
                );
                if origin.is_some() && !concerns_session {
                    self.last_write = Some(entry.id);
                }
            }
            Body::Configure(change) => self.state.members = change.configuration.clone(),
            Body::Open => {}
        }
        self.state.applied = entry.id;
        self.digest.take();
    }

    /// When the last rescue of this data took place. Data from before 0.3.0 may have no lineage, but only a
    /// rescue issues a zxid whose lower half is zero.
    pub(super) fn rescued_ms(&self) -> Option<i64> {
        let stat = self.state.tree.get(CONFIG)?.stat();
        (stat.mzxid > 0 && stat.mzxid.trailing_zeros() >= 32).then_some(stat.mtime)
    }

    /// Whether the server that left this ensemble had all acknowledged writes that are here. Zxids cannot
    /// tell, because a leader reuses those of entries that were never committed.
    pub(super) fn is_included_in(&self, left: &Ancestor) -> bool {
        mutant!(LaterWritesSuperseded => return true);
        // Its log would have won an election against this one.
        let is_behind = self.state.applied <= left.last;
        mutant!(ElectionCountsAsWrite => return is_behind);
        // Otherwise the rest must be only elections and sessions, as when servers are stopped one by one.
        let bound = self.last_write.unwrap_or(self.snapshot);
        let has_last_write = bound.epoch == left.last.epoch && bound <= left.last;
        is_behind || has_last_write || (self.last_write <= Some(left.last) && self.has_znodes_of(left))
    }

    /// Whether no client has changed the znodes since a server left that ensemble.
    pub(super) fn has_znodes_of(&self, left: &Ancestor) -> bool {
        self.digest() == left.digest
    }

    fn digest(&self) -> u64 {
        *self.digest.get_or_init(|| digest(&self.state.tree))
    }
}

/// A hash of the znodes that the end of a session leaves unchanged. The creation of an ephemeral znode shows
/// in its parent. Hashes are stored and exchanged, so this function must not change.
fn digest(tree: &Tree) -> u64 {
    let (mut hash, mut paths) = (Sha1::new(), vec![ROOT.to_owned()]);
    while let Some(path) = paths.pop() {
        let Some(node) = tree.get(&path) else { continue };
        if path == CONFIG || matches!(node.owner(), ZnodeOwner::Session(_)) {
            continue;
        }
        let stat = node.stat();
        hash.update(&path);
        for number in [0, stat.czxid, stat.mzxid, stat.mtime] {
            hash.update(number.to_be_bytes());
        }
        for number in [stat.version, stat.aversion, node.creations(), stat.data_length] {
            hash.update(number.to_be_bytes());
        }
        hash.update(node.data().map_or(0, |data| crc32c::crc32c(data)).to_be_bytes());
        paths.extend(node.children().map(|name| format!("{}/{name}", path.trim_end_matches('/'))));
    }
    hash.finalize().iter().take(8).fold(0, |digest, &byte| (digest << 8) | u64::from(byte))
}
