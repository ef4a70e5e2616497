//! The task that owns the core: it feeds it inputs, and dispatches its outputs.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval};
use tracing::{error, info, warn};

use super::log::Command;
use super::sizes::RequestSizes;
use super::{AuditResult, Event, Status};
use crate::core::ballot::BallotSubject;
use crate::core::request::Request;
use crate::core::turn::{Decision, Grant};
use crate::core::{Answer, Core, Input, Output, Step, Ticket};

/// The interval of the core's timer.
const TICK: Duration = Duration::from_millis(100);

/// A command to the database.
#[derive(Debug)]
pub(super) enum Run {
    Open,
    Steps(Vec<Step>),
    Consult(BallotSubject),
}

pub(super) struct Owner {
    core: Core,
    events: mpsc::Receiver<Event>,
    /// The queue of the last connection that the core has heard of.
    log: Option<mpsc::Sender<Command>>,
    database: mpsc::Sender<Run>,
    interrupts: Arc<Notify>,
    status: watch::Sender<Status>,
    clients: HashMap<Ticket, oneshot::Sender<Answer>>,
    /// The sessions that wait for their turns.
    grants: HashMap<Ticket, oneshot::Sender<Grant>>,
    /// Those that will wait for the permission to commit.
    commits: HashMap<Ticket, oneshot::Sender<()>>,
    /// For each turn, the input by which its session ends it.
    endings: FuturesUnordered<BoxFuture<'static, Input>>,
    admitted: bool,
    finding: AuditResult,
    request_sizes: RequestSizes,
    /// The number of executed requests of clients.
    answered: u64,
    trouble: Option<String>,
}

impl Owner {
    pub(super) fn new(
        events: mpsc::Receiver<Event>,
        database: mpsc::Sender<Run>,
        interrupts: Arc<Notify>,
        status: watch::Sender<Status>,
    ) -> Self {
        Self {
            core: Core::new(rand::random()),
            events,
            log: None,
            database,
            interrupts,
            status,
            admitted: false,
            finding: AuditResult::default(),
            clients: HashMap::new(),
            grants: HashMap::new(),
            commits: HashMap::new(),
            endings: FuturesUnordered::new(),
            request_sizes: RequestSizes::default(),
            answered: 0,
            trouble: None,
        }
    }

    /// Runs until a fatal error, and returns it.
    pub(super) async fn run(mut self) -> String {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let input = tokio::select! {
                event = self.events.recv() => match event {
                    Some(Event::Input(input)) => input,
                    Some(Event::LogConnected(queue)) => {
                        self.log = Some(queue);
                        Input::LogConnected
                    }
                    Some(Event::Order(ticket, request, reply)) => self.order(ticket, request, reply),
                    Some(Event::Turn { ticket, request, reply, grant, commit, ended }) => {
                        self.grants.insert(ticket, grant);
                        self.commits.insert(ticket, commit);
                        let ending = move |ended| match ended {
                            Ok(()) => Input::Committed(ticket),
                            Err(_) => Input::Withdraw(ticket),
                        };
                        self.endings.push(ended.map(ending).boxed());
                        self.order(ticket, request, reply)
                    }
                    Some(Event::AuditResult(finding)) => {
                        self.on_finding(finding);
                        Input::Outvoted(self.finding.outvoted)
                    }
                    Some(Event::Stop(reason)) => return reason,
                    None => return "the server has stopped".to_owned(),
                },
                Some(ending) = self.endings.next() => ending,
                _ = ticks.tick() => Input::Tick,
            };
            match &input {
                Input::Found { data, .. } => self.request_sizes.add(data.len()),
                Input::Decided(position, Decision::Commit(request)) => {
                    self.request_sizes.add_script(*position, request.size());
                }
                _ => {}
            }
            self.admitted |= matches!(input, Input::Opened(_));
            let outputs = self.core.handle(now(), input);
            // A client that has its answer may release a lock, which has to carry the new position.
            self.report();
            for output in outputs {
                if let Some(reason) = self.dispatch(output).await {
                    return reason;
                }
            }
        }
    }

    fn order(&mut self, ticket: Ticket, request: Request, reply: oneshot::Sender<Answer>) -> Input {
        self.clients.insert(ticket, reply);
        Input::Order(ticket, request)
    }

    /// Dispatches an output of the core. Returns the error if it is fatal.
    async fn dispatch(&mut self, output: Output) -> Option<String> {
        let command = match output {
            Output::Append { batch, end, data } => {
                self.request_sizes.add(data.len());
                Command::Append { batch, end, data }
            }
            Output::Read(number) => Command::Read(number),
            Output::Explain(number) => Command::Explain(number),
            Output::ReadRecord(position) => Command::ReadRecord(position),
            Output::CancelRecordReads(position) => Command::CancelRecordReads(position),
            Output::Propose(records) => Command::Propose(records),
            Output::ReadDecision(position) => Command::ReadDecision(position),
            Output::Decide { position, decision, record } => Command::Decide { position, decision, record },
            Output::Inquire { position, sender } => Command::Inquire { position, sender },
            Output::Grant(ticket, grant) => {
                // A session that has gone withdraws the turn.
                let _ = self.grants.remove(&ticket)?.send(grant);
                return None;
            }
            Output::Commit(ticket) => {
                let _ = self.commits.remove(&ticket)?.send(());
                return None;
            }
            Output::Open => return self.send_to_database(Run::Open).await,
            Output::Run(steps) => return self.send_to_database(Run::Steps(steps)).await,
            Output::Consult(subject) => return self.send_to_database(Run::Consult(subject)).await,
            Output::Interrupt => {
                self.interrupts.notify_waiters();
                return None;
            }
            Output::Answer(ticket, answer) => {
                self.answered += u64::from(matches!(answer, Answer::Reply(_)));
                self.grants.remove(&ticket);
                self.commits.remove(&ticket);
                if let Some(client) = self.clients.remove(&ticket) {
                    // The client may have disconnected.
                    let _ = client.send(answer);
                }
                return None;
            }
            Output::Serve(serving) => {
                info!(
                    position = self.core.position(),
                    "{}",
                    if serving { "caught up; serving clients" } else { "stopped serving clients" }
                );
                return None;
            }
            Output::Stop(reason) => return Some(reason),
        };
        // The connection may be lost. The core then repeats the command on the next one.
        let _ = self.log.as_ref()?.send(command).await;
        None
    }

    async fn send_to_database(&mut self, run: Run) -> Option<String> {
        self.database.send(run).await.is_err().then(|| "the server has stopped".to_owned())
    }

    fn on_finding(&mut self, finding: AuditResult) {
        if (&finding.difference, finding.outvoted) != (&self.finding.difference, self.finding.outvoted) {
            match (&finding.difference, finding.outvoted) {
                (Some(difference), true) => error!(difference, "{}", super::OUTVOTED),
                (Some(difference), false) => {
                    error!(
                        difference,
                        "the databases differ; docs/sequeld/divergence.md#table-comparison describes the recovery"
                    );
                }
                (None, _) => info!("the running databases are equal"),
            }
        }
        self.finding = finding;
    }

    fn report(&mut self) {
        let trouble = self.core.trouble();
        if trouble != self.trouble {
            match &trouble {
                Some(trouble) => warn!("{trouble}"),
                None => info!(position = self.core.position(), "apply resumed"),
            }
            self.trouble.clone_from(&trouble);
        }
        let position = self.core.position();
        let status = Status {
            admitted: self.admitted,
            sender: self.core.sender(),
            held: self.core.held(),
            diverged: self.core.diverged(),
            turn: self.core.open_turn(),
            has_older_servers: self.core.has_older_servers(),
            is_turn_contended: self.core.is_turn_contended(),
            caught_up: self.core.is_serving(),
            serving: self.core.is_serving() && !self.finding.outvoted,
            finding: self.finding.clone(),
            position,
            durable: self.core.durable(),
            answered: self.answered,
            trim_before: self.request_sizes.trim_before(position),
            trouble,
        };
        self.status.send_if_modified(|known| {
            let changed = *known != status;
            *known = status;
            changed
        });
    }
}

/// The wall clock in microseconds.
fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::Progress;

    /// The reader relies on that when it counts the responses that may still arrive.
    #[tokio::test]
    async fn a_command_for_a_lost_connection_does_not_reach_the_next() {
        let (events, received) = mpsc::channel(4);
        let (database, _runs) = mpsc::channel(4);
        let (lost, _) = mpsc::channel(16);
        let (next, mut commands) = mpsc::channel(16);
        // The log has reconnected before the owner handles the opening, which makes the core read.
        for event in [
            Event::LogConnected(lost),
            Event::Input(Input::Opened(Progress::default())),
            Event::Input(Input::LogLost),
            Event::LogConnected(next),
        ] {
            events.try_send(event).expect("the queue has room");
        }
        drop(events);
        Owner::new(received, database, Arc::default(), watch::Sender::default()).run().await;

        let commands: Vec<_> = std::iter::from_fn(|| commands.try_recv().ok()).collect();
        assert!(matches!(commands[..], [Command::Read(0), Command::Append { batch: 1, .. }]), "{commands:?}");
    }
}
