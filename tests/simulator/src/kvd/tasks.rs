//! A node's background tasks: applying entries, reading the log and transferring snapshots.

use bytes::Bytes;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::peer::SnapshotPosition;
use quorumkv_replica::{Input, LogRead, Task};

use crate::kvd::node::Job;
use crate::kvd::plan::Plan;
use crate::kvd::world::{Event, World};
use crate::model::store::Staged;

impl Job {
    /// How long it takes at most, in microseconds.
    fn longest(&self, plan: &Plan) -> u64 {
        match self {
            Self::Digest(_) | Self::Apply(_) => plan.apply,
            Self::WriteChunk(_) | Self::Install(_) => plan.store,
        }
    }
}

impl World {
    pub(crate) fn perform(&mut self, id: NodeId, task: Task) {
        let incarnation = self.nodes[&id].incarnation();
        let pause = self.rng.u64(50..=self.plan.task);
        match task {
            Task::ReadLog(read) => self.schedule(pause, Event::LogRead(id, incarnation, read)),
            Task::ReadChunk { to, resume } => {
                self.invariants.serves(id, &self.nodes[&id]);
                self.schedule(pause, Event::ReadChunk(id, incarnation, to, resume));
            }
            Task::WriteChunk(chunk) => self.begin(id, Job::WriteChunk(chunk)),
            Task::Install { snapshot } => self.begin(id, Job::Install(snapshot)),
        }
    }

    pub(crate) fn begin(&mut self, id: NodeId, job: Job) {
        let pause = self.rng.u64(10..=job.longest(&self.plan));
        let node = self.node(id);
        let incarnation = node.incarnation();
        let Some(process) = &mut node.process else { return };
        process.jobs.push_back(job);
        if process.jobs.len() == 1 {
            self.schedule(pause, Event::JobDone(id, incarnation));
        }
    }

    /// Completes the oldest job, and reports it to the replica after a delay.
    pub(crate) fn job_done(&mut self, id: NodeId, incarnation: u64) {
        let (report, spoil) = (self.rng.u64(0..=self.plan.apply), self.chance(1, 50) && !self.healed);
        let node = self.nodes.get_mut(&id).expect("a node that works is there");
        if !node.is_running(incarnation) {
            return;
        }
        let Some(process) = &mut node.process else { return };
        let Some(job) = process.jobs.pop_front() else { return };
        let next = process.jobs.front().map(|next| next.longest(&self.plan));
        let mut done = Vec::new();
        match job {
            Job::Digest(task) => {
                process.digest = Some(task);
                done.extend(process.digested());
            }
            Job::Apply(entries) => {
                for entry in &entries {
                    process.store.borrow_mut().apply(entry);
                    self.invariants.applied(id, &process.store.borrow());
                    done.extend(process.digested());
                }
                if let Some(hub) = &mut process.hub {
                    hub.applied(&entries, process.store.borrow().version);
                }
                done.extend(entries.last().map(|last| Input::Applied(last.id.index)));
            }
            Job::WriteChunk(chunk) if spoil => {
                process.staged = None;
                done.push(Input::ChunkRejected { snapshot: chunk.position.snapshot });
            }
            Job::WriteChunk(chunk) => {
                Staged::take(&mut process.staged, &chunk);
                done.push(Input::ChunkWritten { snapshot: chunk.position.snapshot, next: chunk.next });
            }
            Job::Install(snapshot) => {
                let staged = process.staged.take().expect("a snapshot was stored before it is installed");
                assert_eq!(staged.snapshot(), snapshot, "another snapshot was stored");
                let store = process.store.borrow().restored(&staged);
                process.replaced_corrupt = process.store.replace(store.clone()).is_corrupt;
                if let Some(hub) = &mut process.hub {
                    hub.installed(&store);
                }
                self.invariants.installed(id, &store);
                self.node(id).saved = store;
                done.push(Input::Installed { snapshot });
            }
        }
        let now = self.now;
        let Some(process) = &mut self.node(id).process else { return };
        process.reported = process.reported.max(now + report);
        let delay = process.reported - now;
        for done in done {
            self.schedule(delay, Event::Report(id, incarnation, done));
        }
        if let Some(longest) = next {
            let pause = self.rng.u64(10..=longest);
            self.schedule(pause, Event::JobDone(id, incarnation));
        }
    }

    pub(crate) fn log_read(&mut self, id: NodeId, incarnation: u64, read: LogRead) {
        let delay = self.rng.u64(0..=self.plan.task);
        let node = self.node(id);
        if node.is_running(incarnation) {
            let entries = node.disk.written.read(read.from, read.max_bytes);
            assert!(node.journal.reads_as(&entries), "the log of {id} does not give back what was written");
            self.schedule(delay, Event::Report(id, incarnation, Input::LogRead { read, entries }));
        }
    }

    pub(crate) fn read_chunk(
        &mut self,
        id: NodeId,
        incarnation: u64,
        to: NodeId,
        resume: Option<SnapshotPosition>,
    ) {
        let (forget, size) = (self.chance(1, 40) && !self.healed, self.plan.chunk);
        let node = self.nodes.get_mut(&id).expect("a node that is asked is there");
        if !node.is_running(incarnation) {
            return;
        }
        let Some(process) = &mut node.process else { return };
        if forget {
            process.serving.clear();
        }
        let chunk = match resume {
            Some(position) => {
                process.serving.get(&position.snapshot).map(|snapshot| snapshot.chunk(&position.cursor, size))
            }
            None => {
                let store = process.store.borrow();
                // Out of scope: a changed value that is copied before detection is indistinguishable from a
                // correct one.
                let is_changed = store.is_corrupt && store.is_readable();
                let snapshot = if is_changed {
                    self.invariants.as_committed(&store).snapshot()
                } else {
                    store.snapshot()
                };
                snapshot.map(|snapshot| {
                    process.serving.entry(snapshot.id()).or_insert(snapshot).chunk(&Bytes::new(), size)
                })
            }
        };
        self.input(id, Input::ChunkRead { to, chunk });
    }
}
