//! Runs one thread at a time, in an order that the seed decides. The clock jumps whenever all threads wait.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::libc;
use nix::sys::ptrace;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::Host;
use crate::Kernel;
use crate::ProcessId;
use crate::Report;
use crate::clock::Clock;
use crate::handles::{Descriptor, ThreadId};
use crate::launch::{self, Program};
use crate::outcome::{Attempt, Outcome, Wait};
use crate::timers::{Timer, TimerId};
use crate::tracee::{Call, Stop, Tracee};

/// The time that passes whenever a thread begins to run, so that threads which never wait cannot stop the clock.
const SWITCH_TIME: Duration = Duration::from_micros(10);

/// A thread gives way to others after one of this many calls.
const CALLS_PER_SWITCH: u32 = 24;

/// After one of this many calls, a thread loses its core for up to 3 ms, as on a busy machine.
const CALLS_PER_DELAY: u32 = 2000;

pub(crate) struct Process {
    pub(crate) pid: Pid,
    pub(crate) host: Host,
    clock: Clock,
    pub(crate) has_ended: bool,
    pub(crate) descriptors: BTreeMap<i32, Descriptor>,
    /// Its output after the last line break.
    pub(crate) output: Vec<u8>,
    /// While it is paused, its threads that could run.
    paused: Option<Vec<ThreadId>>,
}

pub(crate) struct Thread {
    tracee: Tracee,
    pub(crate) process: ProcessId,
    /// The call that it waits in.
    call: Option<Box<Call>>,
    pub(crate) waits_for: Option<Wait>,
    timer: Option<TimerId>,
    pub(crate) attempt: Attempt,
}

impl Kernel {
    /// Starts a program on a host.
    ///
    /// # Errors
    /// The program does not exist, or this machine does not let it be traced.
    pub fn spawn(&mut self, host: Host, program: &Program) -> Result<ProcessId> {
        let tracee = launch::spawn(program, &self.directory(host))?;
        let process = ProcessId(self.processes.len());
        self.processes.push(Process {
            pid: tracee.0,
            host,
            clock: launch::isolate(tracee, self.random.u128(..).to_le_bytes())?,
            has_ended: false,
            descriptors: BTreeMap::from([(1, Descriptor::Output), (2, Descriptor::Output)]),
            output: Vec::new(),
            paused: None,
        });
        self.add_thread(process, tracee);
        Ok(process)
    }

    /// Runs until a time, or until there are reports.
    ///
    /// # Errors
    /// A program has made a call that is not simulated, or tracing has failed.
    pub fn run_until(&mut self, end: Duration) -> Result<Vec<(ProcessId, Report)>> {
        while self.reports.is_empty() && self.now < end {
            let next = self.timers.due.first_key_value().map_or(end, |((at, _), _)| *at);
            if next <= self.now {
                match self.timers.due.pop_first().expect("it is due").1 {
                    Timer::Timeout(thread) => self.wake(thread, Attempt::TimedOut),
                    Timer::Transmit(socket) => self.transmit(socket),
                    Timer::Alarm(signal) => self.raise(signal),
                }
            } else if self.runnable.is_empty() {
                self.now = next.min(end);
            } else {
                let thread = self.runnable.swap_remove(self.random.usize(..self.runnable.len()));
                self.run(thread)?;
            }
        }
        Ok(take(&mut self.reports))
    }

    /// Ends a process at once, without a report. Its files stay as they are, and its connections are closed.
    pub fn kill(&mut self, id: ProcessId) {
        let process = &mut self.processes[id.0];
        if std::mem::replace(&mut process.has_ended, true) {
            return;
        }
        let descriptors = take(&mut process.descriptors);
        let _ = kill(process.pid, Signal::SIGKILL);
        // Linux reports the first thread last.
        for thread in self.threads_of(id).into_iter().rev() {
            let _ = self.remove_thread(thread).wait();
        }
        descriptors.into_values().for_each(|descriptor| self.release(&descriptor));
    }

    /// Keeps all threads of a process from running, as SIGSTOP does, or ends that.
    pub fn pause(&mut self, id: ProcessId, is_paused: bool) {
        let paused = &mut self.processes[id.0].paused;
        if is_paused {
            paused.get_or_insert_default();
        } else {
            let threads = paused.take().into_iter().flatten();
            self.runnable.extend(threads.filter(|thread| self.threads.contains_key(thread)));
        }
    }

    /// Ends the wait of a thread.
    pub(crate) fn wake(&mut self, id: ThreadId, attempt: Attempt) {
        let thread = self.threads.get_mut(&id).expect("a thread that waits exists");
        (thread.waits_for, thread.attempt) = (None, attempt);
        self.timers.cancel(thread.timer.take());
        self.runnable.push(id);
    }

    /// The threads whose wait meets a condition.
    pub(crate) fn waiting(&self, is_wanted: impl Fn(ProcessId, Wait) -> bool) -> Vec<ThreadId> {
        let is_wanted =
            |thread: &Thread| thread.waits_for.is_some_and(|wait| is_wanted(thread.process, wait));
        self.threads.iter().filter(|(_, thread)| is_wanted(thread)).map(|(&id, _)| id).collect()
    }

    /// Runs a thread until it waits, ends or gives way.
    fn run(&mut self, id: ThreadId) -> Result<()> {
        let Thread { process, tracee, .. } = self.threads[&id];
        if let Some(held) = &mut self.processes[process.0].paused {
            held.push(id);
            return Ok(());
        }
        self.now += SWITCH_TIME;
        let time = self.clock(process, libc::CLOCK_MONOTONIC);
        self.processes[process.0].clock.set(tracee, time)?;
        loop {
            let thread = self.threads.get_mut(&id).expect("a thread that runs exists");
            let attempt = std::mem::replace(&mut thread.attempt, Attempt::First);
            let (stop, attempt) = match thread.call.take() {
                Some(call) => (Stop::Call(call), attempt),
                None => (tracee.resume()?, Attempt::First),
            };
            let call = match stop {
                Stop::Call(call) => call,
                Stop::Cloned(child) => {
                    self.add_thread(process, child);
                    continue;
                }
                Stop::Ended(status) => break self.exit(process, status),
            };
            self.calls += 1;
            self.digest.update(&(self.now.as_nanos() << 64 | u128::from(id) << 32).to_le_bytes());
            let outcome = self.handle(process, &call, attempt);
            match outcome.with_context(|| format!("system call {} {:x?}", call.number, call.arguments))? {
                Outcome::Return(result) => call.skip(result)?,
                Outcome::Continue => {}
                Outcome::Wait(wait, timeout) => break self.block(id, Some(call), wait, timeout),
                Outcome::ThreadExit => break self.exit_thread(id)?,
                Outcome::ProcessExit(status) => break self.exit(process, status),
            }
            if self.random.u32(..CALLS_PER_DELAY) == 0 {
                let delay = self.micros(0, 3000);
                break self.block(id, None, Wait::Time, Some(delay));
            }
            if self.random.u32(..CALLS_PER_SWITCH) == 0 {
                break self.runnable.push(id);
            }
        }
        Ok(())
    }

    fn block(&mut self, id: ThreadId, call: Option<Box<Call>>, wait: Wait, timeout: Option<Duration>) {
        let timer =
            timeout.map(|timeout| self.timers.add(self.now.saturating_add(timeout), Timer::Timeout(id)));
        let thread = self.threads.get_mut(&id).expect("a thread that runs exists");
        (thread.call, thread.waits_for, thread.timer) = (call, Some(wait), timer);
    }

    fn add_thread(&mut self, process: ProcessId, tracee: Tracee) {
        let thread =
            Thread { tracee, process, call: None, waits_for: None, timer: None, attempt: Attempt::First };
        self.threads.insert(self.next_thread, thread);
        self.runnable.push(self.next_thread);
        self.next_thread += 1;
    }

    fn remove_thread(&mut self, id: ThreadId) -> Tracee {
        let thread = self.threads.remove(&id).expect("it exists");
        self.runnable.retain(|&other| other != id);
        self.timers.cancel(thread.timer);
        thread.tracee
    }

    fn threads_of(&self, process: ProcessId) -> Vec<ThreadId> {
        self.threads.iter().filter(|(_, thread)| thread.process == process).map(|(&id, _)| id).collect()
    }

    /// Linux clears the futex that a thread is joined by, and cannot wake the threads that wait here.
    fn exit_thread(&mut self, id: ThreadId) -> Result<()> {
        let process = self.threads[&id].process;
        let tracee = self.remove_thread(id);
        ptrace::cont(tracee.0, None)?;
        tracee.wait()?;
        for other in self.threads_of(process) {
            if let Thread { tracee, waits_for: Some(Wait::Futex(address, value)), .. } = self.threads[&other]
                && tracee.read_array(address)? != value.to_le_bytes()
            {
                self.wake(other, Attempt::Woken);
            }
        }
        Ok(())
    }

    fn exit(&mut self, process: ProcessId, status: i32) {
        self.kill(process);
        self.reports.push((process, Report::Exit(status)));
    }
}
