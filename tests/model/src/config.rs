//! The size of the model, and the rule that is replaced by a wrong one.

use clap::ValueEnum;

use crate::log::{MAX_ENTRIES, MAX_WRITES};

/// Maximum number of replicas.
pub const MAX_NODES: usize = 4;

/// Maximum number of epochs.
pub const MAX_EPOCHS: usize = 4;

/// Bounds and rules of a model.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Config {
    /// Replicas.
    pub nodes: usize,
    /// Epochs that are ever opened.
    pub epochs: u8,
    /// Writes that clients ever send. All are of one key.
    pub writes: u8,
    /// The initial state.
    pub start: Start,
    /// Whether replicas crash. If not, everything is durable at once.
    pub crashes: bool,
    /// The kind of reads. There may be any number of them, in sequence.
    pub reads: Reads,
    /// Votes that commit an entry, and promises that permit a leader to open its epoch.
    pub write_quorum: usize,
    /// Responses that a read needs.
    pub read_quorum: usize,
    /// The rule that is wrong, if one is.
    pub bug: Option<Bug>,
}

/// The initial state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Start {
    /// With empty logs.
    Empty,
    /// With the first epoch established, its opening entry durable everywhere.
    Established,
}

/// The kind of reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Reads {
    /// None.
    None,
    /// A read that meets a conflict restarts.
    Sampled,
    /// A read that meets a conflict keeps its candidate, and accepts further responses.
    Contested,
}

/// Wrong rules. The model must find a counterexample to each.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Bug {
    /// Read rule (a): the entries of all responses are compared by index and value, without the epochs of
    /// the logs.
    ReadIgnoresEpochs,
    /// Read rule (c): the highest index among the values that are present is the candidate.
    ReadPrefersPresent,
    /// Read rule (d): logs that are not settled count.
    ReadCountsUnsettled,
    /// Settled logs of other epochs count if they are long enough.
    ReadCountsOtherEpochs,
    /// The longest log decides, whatever its epoch.
    ReadLongestDecides,
    /// The version of an entry that is not applied is compared with the indexes of the logs.
    ReadComparesVersion,
    /// Responses include entries that are not durable.
    ReadShowsUnsynced,
    /// The promise is given before it is durable.
    PromiseNotDurable,
    /// The promise reports the durable part of the log only.
    PromiseOmitsUnsynced,
    /// Replicas vote before they have synced.
    VoteBeforeSync,
    /// The leader counts its own log before it is durable.
    LeaderCountsUnsynced,
    /// Entries of an earlier epoch are committed by counting.
    CommitOldEpoch,
    /// The best log is the longest.
    BestLogLongest,
    /// A new leader continues from its own log.
    BestLogOwn,
    /// A promise to a later epoch is forgotten when the leader of an earlier one sends entries.
    AcceptBelowPromise,
    /// Entries that conflict with the leader's are not truncated.
    NoTruncation,
    /// The entry before an append is not compared.
    NoPreviousCheck,
    /// A follower commits entries that are not known to equal the leader's log.
    CommitUnmatched,
    /// Two nodes may be given one epoch.
    SharedEpoch,
}

/// Why a configuration is invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TooLarge {
    /// More replicas than a state holds, or none.
    #[error("from 1 to {MAX_NODES} nodes")]
    Nodes,
    /// More epochs than a state holds, or none.
    #[error("from 1 to {MAX_EPOCHS} epochs")]
    Epochs,
    /// More writes than a log can distinguish.
    #[error("at most {MAX_WRITES} writes")]
    Writes,
    /// Logs could exceed their capacity.
    #[error("at most {MAX_ENTRIES} epochs and writes together")]
    Entries,
    /// A quorum size is out of range.
    #[error("quorums of at least 1 and at most all nodes")]
    Quorum,
}

impl Config {
    /// A model with the correct rules, with crashes and reads, that begins with empty logs.
    pub const fn new(nodes: usize, epochs: u8, writes: u8) -> Self {
        let quorum = nodes / 2 + 1;
        Self {
            nodes,
            epochs,
            writes,
            start: Start::Empty,
            crashes: true,
            reads: Reads::Sampled,
            write_quorum: quorum,
            read_quorum: quorum,
            bug: None,
        }
    }

    /// Whether that rule is wrong.
    pub fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Whether all rules are correct. If not, only client-visible violations count as counterexamples.
    pub const fn is_right(&self) -> bool {
        let quorum = self.nodes / 2 + 1;
        self.bug.is_none() && self.write_quorum == quorum && self.read_quorum == quorum
    }

    /// Whether a model of this size fits a state.
    ///
    /// # Errors
    /// Which bound it exceeds.
    pub fn check(&self) -> Result<(), TooLarge> {
        let quorums = 1..=self.nodes;
        if self.nodes == 0 || self.nodes > MAX_NODES {
            Err(TooLarge::Nodes)
        } else if self.epochs == 0 || usize::from(self.epochs) > MAX_EPOCHS {
            Err(TooLarge::Epochs)
        } else if self.writes > MAX_WRITES {
            Err(TooLarge::Writes)
        } else if usize::from(self.epochs + self.writes) > MAX_ENTRIES {
            Err(TooLarge::Entries)
        } else if !quorums.contains(&self.write_quorum) || !quorums.contains(&self.read_quorum) {
            Err(TooLarge::Quorum)
        } else {
            Ok(())
        }
    }
}
