//! The outbox, in which effects gather until the next flush.

use quorumkv_protocol::NodeId;
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage};

use crate::effects::{Effects, LogRecord, Notice, Outgoing, Reply, Token};

/// The effects so far, with what is needed to add to them while other parts of the replica are borrowed.
#[derive(Debug)]
pub(crate) struct Outbox<P> {
    pub(crate) effects: Effects<P>,
    correlation: u64,
}

impl<P> Default for Outbox<P> {
    fn default() -> Self {
        Self { effects: Effects::default(), correlation: 0 }
    }
}

impl<P> Outbox<P> {
    /// Allocates a correlation id for a request.
    pub(crate) const fn next_correlation(&mut self) -> u64 {
        self.correlation += 1;
        self.correlation
    }

    /// The last allocated correlation id.
    pub(crate) const fn last_correlation(&self) -> u64 {
        self.correlation
    }

    /// Sends a request.
    pub(crate) fn send(&mut self, to: NodeId, body: PeerMessage<P>) {
        let correlation = self.next_correlation();
        self.send_as(to, correlation, body);
    }

    /// Sends a request with an existing correlation id, for a broadcast or a retry.
    pub(crate) fn send_as(&mut self, to: NodeId, correlation: u64, body: PeerMessage<P>) {
        self.effects.sends.push(Outgoing { to, envelope: PeerEnvelope { correlation, body } });
    }

    /// Sends a reply at once.
    pub(crate) fn reply(&mut self, to: NodeId, correlation: u64, body: PeerMessage<P>) {
        self.effects.sends.push(Outgoing { to, envelope: PeerEnvelope { correlation, body } });
    }

    /// Sends a reply when everything logged so far is durable.
    pub(crate) fn reply_when_durable(&mut self, to: NodeId, correlation: u64, body: PeerMessage<P>) {
        self.effects.when_durable.push(Outgoing { to, envelope: PeerEnvelope { correlation, body } });
    }

    pub(crate) fn log(&mut self, record: LogRecord<P>) {
        self.effects.log.push(record);
    }

    pub(crate) fn answer(&mut self, token: Token, reply: Reply) {
        self.effects.replies.push((token, reply));
    }

    pub(crate) fn notice(&mut self, notice: Notice) {
        self.effects.notices.push(notice);
    }
}
