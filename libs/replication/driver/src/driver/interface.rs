//! The two sides of the driver: the state machine, and the host that does the IO.

use std::convert::Infallible;
use std::sync::Arc;

use quorumkv_protocol::entry::{self, Entry};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, Epoch};
use quorumkv_replica::{Degraded, Input, LogRecord, Notice, Outgoing, PersistId, Reply, Task, Timestamp};

use super::Driver;

/// The payload of a state machine's entries.
pub type Payload<S> = <S as StateMachine>::Payload;

/// An input for the replica of a state machine.
pub type ReplicaInput<S> = Input<Payload<S>, Infallible>;

/// What the replica reports to the state machine.
#[derive(Debug)]
pub enum Event<P> {
    /// These entries are committed, and are to be applied in order.
    Committed(Vec<Arc<Entry<P>>>),
    /// The barrier with this number has ended. If `true`, all writes committed before it are applied.
    Barrier(u64, bool),
    /// This server leads an established epoch.
    Elected(Epoch),
    /// It no longer does.
    SteppedDown,
    /// Whether the log has an uncommitted membership change.
    Reconfiguring(bool),
}

/// A replicated state machine that evaluates requests itself.
pub trait StateMachine {
    /// What it logs.
    type Payload: entry::Payload;
    /// A reading of its clocks.
    type Now: Copy;
    /// The numbers of the ReadIndex barriers that one flush starts.
    type Barriers: IntoIterator<Item = u64>;
    /// Its effects for the host.
    type Effects;

    /// Whether entries are applied one by one, so that [`Host::before_apply`] sees the state before each.
    const APPLIES_SINGLY: bool = false;
    /// Whether it retries a failed barrier at once. Then failures wait for [`Driver::fail_barriers`].
    const RETRIES_BARRIERS: bool = false;

    /// The proposals, barriers and other effects of all inputs since the last call.
    fn take_effects(&mut self) -> (Vec<Self::Payload>, Self::Barriers, Self::Effects);

    /// Handles an event of the replica.
    fn on_event(&mut self, now: Self::Now, event: Event<Self::Payload>);

    /// The last applied entry, and the members as of that entry.
    fn applied(&self) -> (EntryId, &Configuration);
}

/// The owner of a driver and its state machine, which executes their effects.
pub trait Host<S: StateMachine> {
    /// Why committed entries cannot be stored.
    type Error;

    /// The driver and the state machine.
    fn parts(&mut self) -> (&mut Driver<S>, &mut S);

    /// The replica's clock.
    fn timestamp(&self) -> Timestamp;

    /// The state machine's clock.
    fn now(&mut self) -> S::Now;

    /// A random number.
    fn entropy(&mut self) -> u64;

    /// Executes the effects of the state machine, which also makes these proposals.
    fn execute(&mut self, effects: S::Effects, proposals: &[S::Payload]);

    /// Sends messages to peers. Called after every flush of the replica.
    fn send(&mut self, messages: Vec<Outgoing<S::Payload>>);

    /// Logs the batch, if there is one. The messages must not be sent before it is durable.
    fn persist(
        &mut self,
        batch: Option<PersistId>,
        records: Vec<LogRecord<S::Payload>>,
        when_durable: Vec<Outgoing<S::Payload>>,
    );

    /// Stores committed entries, before the state machine applies and acknowledges them.
    ///
    /// # Errors
    /// They cannot be stored. They are not applied, and the server has to stop unless it
    /// [lacks space](Self::lacks_space).
    fn before_apply(&mut self, _entries: &[Arc<Entry<S::Payload>>]) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Whether storing failed for lack of space. It is then repeated with the same entries until it succeeds.
    fn lacks_space(&self, _error: &Self::Error) -> bool {
        false
    }

    /// Reports the result of a membership change. One that is refused is proposed again later.
    fn on_change_reply(&mut self, _reply: &Reply) {}

    /// Starts a background task of the replica.
    fn start(&mut self, task: Task);

    /// Observes a notice, before the driver acts on it.
    fn on_notice(&mut self, notice: &Notice);

    /// Observes the decision to step down.
    fn on_step_down(&mut self, _cause: Degraded) {}
}
