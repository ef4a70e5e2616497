//! Keeps the others from replacing a node that is busy with a large request (docs/design/elections.md#keepalives).
//! Its successor would get the same request, and be replaced too.

use std::time::{Duration, Instant};

use quorumkv_etcd::service::RequestLimits;
use quorumkv_links::keepalive::{Keepalive, is_recipient};
use quorumkv_replica::Status;
use tokio_util::sync::CancellationToken;

use super::Owner;
use crate::config::EtcdConfig;

/// How long after a large request a node may still be busy with applying it.
const AFTERMATH: Duration = Duration::from_secs(30);

/// The keepalives of a node. They run only while long steps are expected, since they also delay the replacement of a
/// leader that hangs.
pub(in crate::shell) struct LongSteps {
    /// Whether requests may be so large that even decoding them takes long.
    are_usual: bool,
    /// The thread, and until when it is needed.
    keepalive: Option<(Keepalive, Instant)>,
}

impl LongSteps {
    pub(in crate::shell) fn new(etcd: Option<&EtcdConfig>) -> Self {
        let is_raised = |RequestLimits { bytes, operations }| {
            bytes > RequestLimits::DEFAULT.bytes || operations > RequestLimits::DEFAULT.operations
        };
        Self { are_usual: etcd.is_some_and(|etcd| is_raised(etcd.limits)), keepalive: None }
    }
}

impl Owner {
    /// The next step may take longer than the others wait for a heartbeat.
    pub(super) fn expect_long_step(&mut self) {
        let start = || Keepalive::start(&self.node.peers(), self.cluster, CancellationToken::new());
        let keepalive = self.long_steps.keepalive.take().map_or_else(start, |(running, _)| running);
        self.address_keepalives(&keepalive);
        keepalive.begin_step();
        self.long_steps.keepalive = Some((keepalive, Instant::now() + AFTERMATH));
    }

    pub(super) fn tick_keepalives(&mut self) {
        match &self.long_steps.keepalive {
            _ if self.node.stopping.is_cancelled() => self.long_steps.keepalive = None,
            Some((keepalive, until)) if Instant::now() < *until => {
                self.address_keepalives(keepalive);
                keepalive.tick();
            }
            _ if self.long_steps.are_usual => self.expect_long_step(),
            _ => self.long_steps.keepalive = None,
        }
    }

    fn address_keepalives(&self, keepalive: &Keepalive) {
        let Status { role, promise, .. } = self.replica.status();
        let voters = self.replica.configuration().voters.iter().map(|voter| voter.node);
        keepalive
            .set_recipients(voters.filter(|&node| node != self.node.id && is_recipient(role, promise, node)));
    }
}
