//! The owner as the driver's host.

use std::io;
use std::sync::Arc;

use quorumkv_driver::{Driver, Host};
use quorumkv_links::host::log_step_down;
use quorumkv_links::snapshots::Unavailable;
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_replica::{
    Degraded, Input, LogRecord, Notice, Outgoing, PersistId, Reply, Task, Timestamp, footprint,
};

use super::{Owner, now};
use crate::core::log::Change;
use crate::core::{Core, Effects, Now, broker_number};
use crate::server::tasks::{TaskResult, Transfer};
use crate::storage::checkpoint::Checkpoint;
use crate::storage::transfer;

impl Host<Core> for Owner {
    type Error = io::Error;

    fn parts(&mut self) -> (&mut Driver<Core>, &mut Core) {
        (&mut self.host.driver, &mut self.core)
    }

    fn timestamp(&self) -> Timestamp {
        self.host.now()
    }

    fn now(&mut self) -> Now {
        now(self.origin)
    }

    fn entropy(&mut self) -> u64 {
        rand::random()
    }

    fn send(&mut self, messages: Vec<Outgoing<Change>>) {
        self.host.send(messages);
    }

    fn execute(&mut self, effects: Effects, _: &[Change]) {
        self.audit(&effects.audit, &effects.unreached);
        // A client may log in as soon as the creation of its user is answered.
        self.publish_catalog(effects.has_passed_barrier);
        for (id, answer) in effects.answers {
            if let Some(reply) = self.replies.remove(&id) {
                // The client may have disconnected.
                let _ = reply.send(answer);
            }
        }
        self.forward_topic_creation(effects.missing);
    }

    fn persist(
        &mut self,
        batch: Option<PersistId>,
        log: Vec<LogRecord<Change>>,
        held: Vec<Outgoing<Change>>,
    ) {
        let size =
            |record: &_| if let LogRecord::Entry(entry) = record { footprint(entry) as u64 } else { 0 };
        let bytes = log.iter().map(size).sum();
        self.space.logged(bytes);
        if batch.is_some() {
            self.checkpoints.logged(bytes);
            self.log.submit(&log, batch, held);
        }
    }

    /// The store is updated first, since a client may fetch the records as soon as they are acknowledged.
    fn before_apply(&mut self, entries: &[Arc<Entry<Change>>]) -> io::Result<()> {
        entries.iter().try_for_each(|entry| match &*entry.body {
            Body::Write(change) => self.store.apply(change, self.core.state()),
            _ => Ok(()),
        })
    }

    fn lacks_space(&self, error: &io::Error) -> bool {
        quorumkv_wal::is_out_of_space(error)
    }

    fn on_change_reply(&mut self, reply: &Reply) {
        tracing::debug!(?reply, "membership change answered");
    }

    fn start(&mut self, task: Task) {
        let transfer = Transfer(self.data_dir.path().to_owned(), Arc::clone(&self.store));
        self.host.start(task, self.log.reader(), transfer, self.done.0.clone());
    }

    fn on_notice(&mut self, notice: &Notice) {
        self.host.on_notice(notice);
        match notice {
            Notice::Following { epoch } => {
                tracing::info!(broker = broker_number(epoch.node()), %epoch, "became follower");
            }
            Notice::Reconfigured { .. } | Notice::ConfigurationCommitted { .. } => {
                let is_voter = self.host.driver.is_voter(&self.core.state().members);
                if is_voter && !self.is_voter {
                    tracing::info!("promoted to voter: this broker has everything that is committed");
                }
                self.is_voter = is_voter;
            }
            Notice::Removed { .. } => self.on_removed(),
            _ => {}
        }
    }

    fn on_step_down(&mut self, cause: Degraded) {
        log_step_down(cause);
    }
}

impl Owner {
    /// Stops this broker after its removal.
    pub(super) fn on_removed(&self) {
        if let Some(pod) = &self.pod {
            pod.mark_removed();
        }
        let reason =
            "this broker was removed from its cluster: to add it again, start it with an empty --data-dir";
        self.failure.send_replace(Some(reason.to_owned()));
    }

    pub(super) fn on_done(&mut self, result: TaskResult) -> io::Result<()> {
        match result {
            TaskResult::Input(input) => self.host.handle(input),
            TaskResult::Chunk(to, chunk) => {
                if chunk == Err(Unavailable::NeedsSnapshot) {
                    self.checkpoints.request_now();
                }
                self.host.handle(Input::ChunkRead { to, chunk: chunk.ok() });
            }
            TaskResult::Installed(snapshot, installed) => {
                installed.map_err(io::Error::other)?;
                self.checkpoints.adopt(snapshot);
                let _rewrites = self.store.exclude_rewrites();
                transfer::adopt(self.data_dir.path())?;
                let missing = || io::Error::other("the checkpoint of another broker is missing");
                let Checkpoint { state, files } =
                    Checkpoint::read(self.data_dir.path())?.ok_or_else(missing)?;
                self.store.reopen(&state, files)?;
                self.core.replace(state);
                tracing::info!(%snapshot, "installed a checkpoint from a peer");
                self.host.driver.report_installed(self.host.now(), snapshot, &self.core);
            }
        }
        Ok(())
    }
}
