//! The owner as the driver's host.

use std::convert::Infallible;

use quorumkv_driver::{Driver, Host};
use quorumkv_links::host::log_step_down;
use quorumkv_replica::{Degraded, Input, LogRecord, Notice, Outgoing, PersistId, Reply, Task, Timestamp};

use super::Owner;
use crate::core::txn::LoggedTxn;
use crate::core::{Effects, Keeper, Now};
use crate::server::tasks::{TaskResult, Transfer};

impl Host<Keeper> for Owner {
    type Error = Infallible;

    fn parts(&mut self) -> (&mut Driver<Keeper>, &mut Keeper) {
        (&mut self.host.driver, &mut self.keeper)
    }

    fn timestamp(&self) -> Timestamp {
        self.host.now()
    }

    fn now(&mut self) -> Now {
        self.clock.now()
    }

    fn entropy(&mut self) -> u64 {
        rand::random()
    }

    fn send(&mut self, messages: Vec<Outgoing<LoggedTxn>>) {
        self.host.send(messages);
    }

    fn execute(&mut self, effects: Effects, proposals: &[LoggedTxn]) {
        self.logged = proposals.last().map_or(self.logged, |last| last.txn.zxid);
        self.execute_keeper_effects(effects);
    }

    fn persist(
        &mut self,
        batch: Option<PersistId>,
        log: Vec<LogRecord<LoggedTxn>>,
        held: Vec<Outgoing<LoggedTxn>>,
    ) {
        if batch.is_some() {
            // The log's thread may send the votes before this turn ends.
            self.publish_situation();
            self.storage.submit(&log, batch, held);
        }
    }

    fn on_change_reply(&mut self, reply: &Reply) {
        tracing::debug!(?reply, "membership change answered");
    }

    fn start(&mut self, task: Task) {
        let source = match &task {
            Task::ReadChunk { to, resume } => {
                self.sources.get(*to, resume.as_ref(), || self.storage.source())
            }
            _ => None,
        };
        let transfer = Transfer(source, self.storage.incoming());
        self.host.start(task, self.storage.reader(), transfer, self.done.0.clone());
    }

    fn on_notice(&mut self, notice: &Notice) {
        self.host.on_notice(notice);
        match notice {
            Notice::SteppedDown { .. } => self.links.clear(),
            Notice::Reconfigured { .. } | Notice::ConfigurationCommitted { .. } => self.warn_of_lone_list(),
            Notice::Removed { .. } => self.on_removed(),
            Notice::Following { epoch } => {
                tracing::info!(server = self.number_of(epoch.node()), %epoch, "following leader");
            }
            _ => {}
        }
    }

    fn on_step_down(&mut self, cause: Degraded) {
        log_step_down(cause);
    }
}

impl Owner {
    pub(super) fn on_task_result(&mut self, result: TaskResult) {
        match result {
            TaskResult::Input(input) => self.host.handle(input),
            TaskResult::Chunk(to, chunk) => self.host.handle(Input::ChunkRead { to, chunk: chunk.ok() }),
            TaskResult::Installed(_, Err(reason)) => self.storage.fail(&reason),
            TaskResult::Installed(snapshot, Ok(installed)) => {
                let (state, meta) = *installed;
                self.storage.adopt(meta);
                self.keeper.replace(state);
                self.host.driver.report_installed(self.host.now(), snapshot, &self.keeper);
            }
        }
    }
}
