//! What a server does with its data, and why it may not serve.

use thiserror::Error;

use super::Provenance;

/// The result of [`Situation::decide`](super::Situation::decide).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Take part in the ensemble.
    Serve,
    /// Store this provenance, and decide again.
    Store(Provenance),
    /// Begin a successor with this server's data, as its only member.
    Shrink,
    /// Set the data aside, and bootstrap under a new identity.
    Rejoin,
    /// Neither serve nor vote, but answer probes, and decide again later.
    Wait(Obstacle),
    /// Exit.
    Refuse(Obstacle),
}

/// Why a server does not serve. Each text is a peer address.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Obstacle {
    /// The outcome depends on a server that is not ready.
    #[error(
        "waiting for the server at {0}, which may have newer data: start it, or remove it from the list of all servers"
    )]
    Pending(String),
    /// A newer ensemble may lack writes of this server.
    #[error(
        "refusing to serve: the server at {0} belongs to a newer ensemble, made by a shrink, a rescue or a restore, which may lack acknowledged writes that this server holds. To give them up, start this server with an empty --data-dir. To keep them, empty the servers of the newer ensemble instead"
    )]
    Superseded(String),
    /// This server went on alone without the writes of another.
    #[error(
        "refusing to serve: this server was started alone, but the server at {0} holds writes that it lacks, and that may have been acknowledged. Start this server with the whole list. If the refusal persists, keep the data of one, and start the other with an empty --data-dir. If that server is lost, use --rescue"
    )]
    Stale(String),
    /// Nothing shows which of two data sets is the current one.
    #[error(
        "this server and the one at {0} have unrelated data: keep the data of one, and start the other with an empty --data-dir. A backup has to be restored on a voter"
    )]
    Unrelated(String),
    /// Another member runs.
    #[error(
        "this data directory belongs to an ensemble whose server at {0} runs: --id and --servers are required, or standaloneEnabled=false in a zoo.cfg that lists one server. To continue with this server alone, stop all others first"
    )]
    MemberRuns(String),
    /// The server has to join an ensemble, and its list names nobody to ask.
    #[error(
        "this data directory is not current, because its server was removed, rescued or superseded, or has never caught up: --id and --servers are required, with the servers of the current ensemble. If none is left, use --rescue"
    )]
    NeedsList,
    /// The server was removed, or its data was rescued.
    #[error(
        "this server was removed from its ensemble, or its data was rescued: it waits to be added, which needs a running server of the current ensemble in --servers. If none is left, use --rescue"
    )]
    Retired,
    /// Another server has seen a later start of this one.
    #[error(
        "refusing to vote: this data directory is an older copy, which lacks the votes since. The server joins as a new one as soon as the others have a leader. If they are too few for that, the ensemble continues from the newest data when all voters run. If one is gone for good, stop all, and start the one with the newest data with --rescue OLD_DIR --data-dir NEW_DIR"
    )]
    OlderCopy,
}
