//! The task that owns the core: it feeds it inputs, and dispatches its outputs.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval};
use tracing::{error, info, warn};

use super::log::Command;
use super::{AuditResult, Event, Status};
use crate::core::ballot::Question;
use crate::core::{Answer, Core, Input, Output, Step, Ticket};

/// The interval of the core's timer.
const TICK: Duration = Duration::from_millis(100);

/// The maximum size of the requests that ZooKeeper retains in memory.
const MAX_BYTES: usize = 256 << 20;

/// A command to the database.
#[derive(Debug)]
pub(super) enum Run {
    Open,
    Steps(Vec<Step>),
    Consult(Question),
}

pub(super) struct Owner {
    core: Core,
    events: mpsc::Receiver<Event>,
    log: mpsc::Sender<Command>,
    database: mpsc::Sender<Run>,
    interrupts: Arc<Notify>,
    status: watch::Sender<Status>,
    clients: HashMap<Ticket, oneshot::Sender<Answer>>,
    tickets: Ticket,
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
        log: mpsc::Sender<Command>,
        database: mpsc::Sender<Run>,
        interrupts: Arc<Notify>,
        status: watch::Sender<Status>,
    ) -> Self {
        Self {
            core: Core::new(rand::random()),
            events,
            log,
            database,
            interrupts,
            status,
            admitted: false,
            finding: AuditResult::default(),
            clients: HashMap::new(),
            tickets: 0,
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
                    Some(Event::Order(request, reply)) => {
                        self.tickets += 1;
                        self.clients.insert(self.tickets, reply);
                        Input::Order(self.tickets, request)
                    }
                    Some(Event::AuditResult(finding)) => {
                        self.on_finding(finding);
                        Input::Outvoted(self.finding.outvoted)
                    }
                    Some(Event::Stop(reason)) => return reason,
                    None => return "the server has stopped".to_owned(),
                },
                _ = ticks.tick() => Input::Tick,
            };
            if let Input::Found { data, .. } = &input {
                self.request_sizes.add(data.len());
            }
            self.admitted |= matches!(input, Input::Opened(_));
            let outputs = self.core.handle(now(), input);
            for output in outputs {
                if let Some(reason) = self.dispatch(output).await {
                    return reason;
                }
            }
            self.report();
        }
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
            Output::Open => return self.send_to_database(Run::Open).await,
            Output::Run(steps) => return self.send_to_database(Run::Steps(steps)).await,
            Output::Consult(question) => return self.send_to_database(Run::Consult(question)).await,
            Output::Interrupt => {
                self.interrupts.notify_waiters();
                return None;
            }
            Output::Answer(ticket, answer) => {
                self.answered += u64::from(matches!(answer, Answer::Reply(_)));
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
        self.log.send(command).await.is_err().then(|| "the server has stopped".to_owned())
    }

    async fn send_to_database(&self, run: Run) -> Option<String> {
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
            caught_up: self.core.is_serving(),
            serving: self.core.is_serving() && !self.finding.outvoted,
            finding: self.finding.clone(),
            position,
            durable: self.core.durable(),
            answered: self.answered,
            trim_before: position.saturating_sub(self.request_sizes.retainable()),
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

/// The sizes of the newest requests, for size-based retention.
#[derive(Debug, Default)]
struct RequestSizes {
    sizes: VecDeque<usize>,
    total: usize,
}

impl RequestSizes {
    fn add(&mut self, size: usize) {
        self.sizes.push_back(size);
        self.total += size;
        while self.total > MAX_BYTES
            && let Some(oldest) = self.sizes.pop_front()
        {
            self.total -= oldest;
        }
        if self.sizes.len() > 2 * usize::try_from(crate::core::trim::MAX_RETAINED).unwrap_or(usize::MAX) {
            self.total -= self.sizes.pop_front().unwrap_or(0);
        }
    }

    /// The number of newest requests that fit within the size limit.
    fn retainable(&self) -> u64 {
        if self.total < MAX_BYTES / 2 { u64::MAX } else { self.sizes.len() as u64 }
    }
}
