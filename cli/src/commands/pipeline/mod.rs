//! The write pipeline of import and restore: many concurrent puts, and a checkpoint of the confirmed
//! progress.

mod ledger;
mod reader;
mod resume;

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use indicatif::ProgressBar;
use quorumkv_client::Client;
use quorumkv_keys::formats::Omissions;
use quorumkv_records::lines::Record;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use ledger::Ledger;
use reader::Batch;
pub(super) use reader::{Kind, Reader};

use crate::checkpoint::{Checkpoint, Mark};
use crate::commands::transfer;
use crate::exit::{Code, Failure};
use crate::warnings::warn;

/// The maximum number of bytes of keys and values in flight, unless a single record has more.
const MAX_IN_FLIGHT: usize = 32 << 20;

/// How often the checkpoint is written.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// The advice after a failure before the first line was written.
const FROM_THE_START: &str = "the next run starts at the first line";

/// The limits of a pipeline.
pub(super) struct Limits {
    /// The maximum number of writes in flight.
    pub(super) window: usize,
    /// The timeout of each write.
    pub(super) timeout: Duration,
}

/// The result of a pipeline that has written its whole input.
pub(super) struct Summary {
    /// Records written by this run.
    pub(super) records: u64,
    /// Lines of the input.
    pub(super) lines: u64,
    /// The unit: `line`, or `record` if the input is not line-oriented.
    pub(super) unit: &'static str,
    /// Lines that an earlier run had written.
    pub(super) resumed_after: u64,
}

/// Writes all records of the input. Those up to `mark` are written only if they are missing from the cluster.
pub(super) async fn write_all(
    client: &Client,
    mut reader: Reader,
    checkpoint: Checkpoint,
    mark: Mark,
    limits: Limits,
) -> Result<Summary, Failure> {
    let (unit, resumed_after) = (reader.unit, mark.lines);
    resume::catch_up(client, &mut reader, &checkpoint, &mark, &limits)
        .await
        .inspect_err(|_| reader.bar.finish_and_clear())?;
    let mut pipeline = Pipeline {
        client: client.clone(),
        limits,
        checkpoint: Arc::new(Mutex::new(checkpoint)),
        ledger: Ledger::new(mark),
        writes: JoinSet::new(),
        keys: HashSet::new(),
        in_flight: 0,
        records: 0,
        bar: reader.bar.clone(),
        saved: Instant::now(),
    };
    let ended = pipeline.run(reader.spawn()).await;
    pipeline.finish(ended, unit)?;
    Ok(Summary { records: pipeline.records, lines: pipeline.ledger.mark.lines, unit, resumed_after })
}

/// The writes in flight, and the progress.
struct Pipeline {
    client: Client,
    limits: Limits,
    /// Shared with the thread that saves it.
    checkpoint: Arc<Mutex<Checkpoint>>,
    ledger: Ledger,
    writes: JoinSet<Completion>,
    /// Keys that are being written. A later line with the same key waits, so that the last line wins.
    keys: HashSet<Bytes>,
    /// Bytes of the keys and values that are being written.
    in_flight: usize,
    /// Records confirmed as written.
    records: u64,
    bar: ProgressBar,
    saved: Instant,
}

/// A completed write.
struct Completion {
    line: u64,
    key: Bytes,
    size: usize,
    result: Result<(), Failure>,
}

impl Pipeline {
    /// Writes all batches. After a failure, it still waits for the writes in flight, because they may
    /// succeed.
    async fn run(&mut self, mut batches: mpsc::Receiver<Batch>) -> Result<(), Failure> {
        let writing = async {
            let started = self.start_all(&mut batches).await;
            let finished = self.wait_until(Self::is_idle).await;
            worse(started, finished)
        };
        tokio::select! {
            ended = writing => ended,
            failure = transfer::interrupted() => Err(failure),
        }
    }

    async fn start_all(&mut self, batches: &mut mpsc::Receiver<Batch>) -> Result<(), Failure> {
        let mut omissions = Omissions::new(Arc::new(warn));
        loop {
            let batch = self.next_batch(batches).await?;
            if batch.is_empty() {
                return Ok(());
            }
            self.wait_until(|pipeline| !pipeline.ledger.is_full()).await?;
            for line in batch {
                self.ledger.open(&line);
                let number = line.number;
                match line.record {
                    Err(problem) => {
                        let message = format!("line {number} of the input is malformed: {problem}");
                        return Err(Failure::new(Code::Other, message).detail("line", number.to_string()));
                    }
                    Ok(None) => self.ledger.close(number),
                    Ok(Some(record)) => {
                        omissions.report(&record);
                        self.start(number, record).await?;
                    }
                }
            }
            self.save_sometimes().await?;
        }
    }

    /// The next batch. Handles completed writes in the meantime, because stdin may block for a long time.
    async fn next_batch(&mut self, batches: &mut mpsc::Receiver<Batch>) -> Batch {
        loop {
            tokio::select! {
                biased;
                batch = batches.recv() => return batch.expect("the reader marks the end of its input"),
                Some(finished) = self.writes.join_next() => self.on_finished(finished.expect("a write does not panic"))?,
            }
        }
    }

    async fn start(&mut self, line: u64, record: Record) -> Result<(), Failure> {
        let (key, size) = (record.key.clone(), record.key.len() + record.value.len());
        self.wait_until(|pipeline| {
            let fits = pipeline.in_flight + size <= MAX_IN_FLIGHT || pipeline.is_idle();
            fits && pipeline.writes.len() < pipeline.limits.window && !pipeline.keys.contains(&key)
        })
        .await?;
        self.keys.insert(key.clone());
        self.in_flight += size;
        let (client, timeout) = (self.client.clone(), self.limits.timeout);
        self.writes.spawn(async move {
            let result = transfer::put(&client, record, timeout).await;
            Completion { line, key, size, result }
        });
        Ok(())
    }

    fn is_idle(&self) -> bool {
        self.writes.is_empty()
    }

    /// Waits for writes to complete until the condition holds, or until none is left.
    async fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        let mut ended = Ok(());
        while !condition(self) {
            let Some(finished) = self.writes.join_next().await else { break };
            ended = worse(ended, self.on_finished(finished.expect("a write does not panic")));
        }
        ended
    }

    fn on_finished(&mut self, finished: Completion) -> Result<(), Failure> {
        let Completion { line, key, size, result } = finished;
        self.keys.remove(&key);
        self.in_flight -= size;
        match result {
            Ok(()) => {
                self.records += 1;
                self.ledger.close(line);
                Ok(())
            }
            Err(failure) => Err(failure.detail("line", line.to_string())),
        }
    }

    async fn save_sometimes(&mut self) -> Result<(), Failure> {
        if self.saved.elapsed() < CHECKPOINT_INTERVAL {
            return Ok(());
        }
        self.bar.set_message(format!("{} records", self.records));
        self.saved = Instant::now();
        let (checkpoint, mark) = (Arc::clone(&self.checkpoint), self.ledger.mark.clone());
        // The disk may be slow, and the connections need this thread in the meantime.
        let save = move || checkpoint.lock().expect("saving does not panic").save(&mark);
        tokio::task::spawn_blocking(save).await.expect("saving does not panic")
    }

    /// Cleans up. After success, the checkpoint is removed; after a failure, it records all confirmed
    /// progress.
    fn finish(&self, ended: Result<(), Failure>, unit: &str) -> Result<(), Failure> {
        self.bar.finish_and_clear();
        let mut checkpoint = self.checkpoint.lock().expect("saving does not panic");
        let Err(failure) = ended else { return checkpoint.remove() };
        let mark = &self.ledger.mark;
        let failure = failure.detail("lines_written", mark.lines.to_string());
        if mark.lines == 0 && mark.backup.is_none() && failure.code() == Some(Code::Other) {
            // The first line is invalid, so there is nothing to resume.
            return Err(failure.advise(FROM_THE_START));
        }
        let failure = if self.records > 0 { failure.after_writes() } else { failure };
        // A failure to save must not hide why the writes have stopped.
        if let Err(unsaved) = checkpoint.save(mark) {
            unsaved.print_warning();
        }
        let next = if checkpoint.is_writable() {
            format!("to resume: {}", transfer::command_line())
        } else if mark.backup.is_some() {
            "there is no checkpoint, so repeat the restore with --merge".to_owned()
        } else {
            "with --checkpoint FILE it could be resumed".to_owned()
        };
        Err(failure.advise(format!("the first {} {unit}s are written; {next}", mark.lines)))
    }
}

/// The failure to report. An unknown outcome must not be hidden by a harmless failure.
fn worse(first: Result<(), Failure>, second: Result<(), Failure>) -> Result<(), Failure> {
    let is_unknown = |failure: &Failure| failure.code() == Some(Code::OutcomeUnknown);
    match (first, second) {
        (Err(first), Err(second)) if is_unknown(&second) && !is_unknown(&first) => Err(second),
        (first, second) => first.and(second),
    }
}
