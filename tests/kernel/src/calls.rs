//! Dispatches system calls, and answers those for sleep, chance and futexes.

use std::time::Duration;

use anyhow::{Result, bail};
use nix::errno::Errno;
use nix::libc;

use crate::Kernel;
use crate::ProcessId;
use crate::Report;
use crate::clock::START_OF_CLOCKS;
use crate::handles::Descriptor;
use crate::outcome::{Attempt, DONE, Outcome, Wait, count, fail};
use crate::tracee::Call;

/// The id that each process and each thread is told.
const ID: i64 = 7;

/// The time for which a thread that yields does not run.
const YIELD_TIME: Duration = Duration::from_micros(20);

impl Kernel {
    /// A call that is not listed fails the run, so no program reaches the real network or the real time.
    pub(crate) fn handle(&mut self, process: ProcessId, call: &Call, attempt: Attempt) -> Result<Outcome> {
        let (tracee, [first, _, third, ..]) = (call.tracee, call.arguments);
        let host = self.processes[process.0].host;
        Ok(match call.number {
            libc::SYS_futex => self.futex(process, call, attempt)?,
            libc::SYS_clock_nanosleep | libc::SYS_sched_yield if attempt != Attempt::First => DONE,
            libc::SYS_clock_nanosleep => {
                let is_absolute = call.int(1) & libc::TIMER_ABSTIME != 0;
                let since = if is_absolute { self.clock(process, call.int(0)) } else { Duration::ZERO };
                Outcome::Wait(Wait::Time, tracee.read_time(third)?.map(|time| time.saturating_sub(since)))
            }
            libc::SYS_sched_yield => Outcome::Wait(Wait::Time, Some(YIELD_TIME)),
            libc::SYS_getrandom => {
                let mut bytes = vec![0; call.size(1)];
                self.random.fill(&mut bytes);
                tracee.write(first, &bytes)?;
                count(bytes.len())
            }
            libc::SYS_getpid | libc::SYS_gettid => Outcome::Return(ID),
            libc::SYS_sched_getaffinity => {
                tracee.write(third, &((1_u64 << self.host(host).cores) - 1).to_le_bytes())?;
                Outcome::Return(8)
            }
            libc::SYS_getrusage => fail(Errno::ENOSYS),
            libc::SYS_exit => Outcome::ThreadExit,
            libc::SYS_exit_group => Outcome::ProcessExit(call.int(0)),
            // Only `abort` sends a signal.
            libc::SYS_tgkill => Outcome::ProcessExit(128 + call.int(2)),
            libc::SYS_clone | libc::SYS_clone3 | libc::SYS_sysinfo | libc::SYS_uname => Outcome::Continue,
            libc::SYS_poll if call.int(2) == 0 => Outcome::Continue,
            libc::SYS_close => self.close(process, call.int(0)),
            libc::SYS_fcntl => self.duplicate(process, call)?,
            libc::SYS_epoll_create1 | libc::SYS_eventfd2 | libc::SYS_timerfd_create => {
                self.create(process, call)?
            }
            libc::SYS_timerfd_settime => self.set_alarm(process, call)?,
            libc::SYS_epoll_ctl => self.epoll_control(process, call)?,
            libc::SYS_epoll_wait | libc::SYS_epoll_pwait => self.epoll_wait(process, call, attempt)?,
            libc::SYS_socket | libc::SYS_accept4 if self.host(host).lacks_descriptors => fail(Errno::EMFILE),
            libc::SYS_socket => self.socket(process, call)?,
            libc::SYS_socketpair => self.socket_pair(process, call)?,
            libc::SYS_read | libc::SYS_readv | libc::SYS_write | libc::SYS_writev => {
                self.transfer(process, call, attempt)?
            }
            _ if let Some(outcome) = self.socket_call(process, call)? => outcome,
            _ if let Some(outcome) = self.file_call(process, call, attempt)? => outcome,
            _ => bail!("it is not simulated"),
        })
    }

    /// The time on one of the clocks of a process.
    pub(crate) fn clock(&mut self, process: ProcessId, clock: i32) -> Duration {
        let offset = self.host(self.processes[process.0].host).clock_offset;
        self.now + offset + if clock == libc::CLOCK_REALTIME { START_OF_CLOCKS } else { Duration::ZERO }
    }

    fn futex(&mut self, process: ProcessId, call: &Call, attempt: Attempt) -> Result<Outcome> {
        let (address, operation, value) = (call.arguments[0], call.int(1), call.int(2).cast_unsigned());
        let command = operation & libc::FUTEX_CMD_MASK;
        Ok(match (command, attempt) {
            (_, Attempt::Woken) => DONE,
            (_, Attempt::TimedOut) => fail(Errno::ETIMEDOUT),
            (libc::FUTEX_WAKE, _) => {
                let mut waiting = self
                    .waiting(|of, wait| of == process && matches!(wait, Wait::Futex(at, _) if at == address));
                waiting.truncate(value.try_into()?);
                waiting.iter().for_each(|&thread| self.wake(thread, Attempt::Woken));
                count(waiting.len())
            }
            (libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET, _) => {
                if call.tracee.read_array(address)? != value.to_le_bytes() {
                    return Ok(fail(Errno::EAGAIN));
                }
                let since = match (command, operation & libc::FUTEX_CLOCK_REALTIME) {
                    (libc::FUTEX_WAIT, _) => Duration::ZERO,
                    (_, 0) => self.clock(process, libc::CLOCK_MONOTONIC),
                    _ => self.clock(process, libc::CLOCK_REALTIME),
                };
                let timeout =
                    call.tracee.read_time(call.arguments[3])?.map(|time| time.saturating_sub(since));
                Outcome::Wait(Wait::Futex(address, value), timeout)
            }
            _ => bail!("this operation on a futex is not simulated"),
        })
    }

    /// `read`, `write` and their forms with several buffers, on any kind of descriptor.
    fn transfer(&mut self, process: ProcessId, call: &Call, attempt: Attempt) -> Result<Outcome> {
        let is_write = matches!(call.number, libc::SYS_write | libc::SYS_writev);
        let buffers = || match call.number {
            libc::SYS_read | libc::SYS_write => Ok(vec![(call.arguments[1], call.size(2))]),
            _ => call.tracee.read_buffers(call.arguments[1], call.arguments[2]),
        };
        match self.processes[process.0].descriptors.get(&call.int(0)) {
            Some(&Descriptor::Socket(socket)) if is_write => self.send(socket, call, &buffers()?),
            Some(&Descriptor::Socket(socket)) => self.receive(socket, call, &buffers()?, false),
            Some(&Descriptor::Signal(signal)) => self.signal(signal, call, is_write),
            Some(Descriptor::Output) => self.output(process, call, &buffers()?),
            _ => Ok(self.file_call(process, call, attempt)?.expect("files are read and written")),
        }
    }

    fn output(&mut self, process: ProcessId, call: &Call, buffers: &[(u64, usize)]) -> Result<Outcome> {
        let output = &mut self.processes[process.0].output;
        for &(address, length) in buffers {
            output.extend(call.tracee.read(address, length)?);
        }
        while let Some(end) = output.iter().position(|&byte| byte == b'\n') {
            let line = Vec::from_iter(output.drain(..=end));
            self.reports.push((process, Report::Line(String::from_utf8_lossy(&line[..end]).into_owned())));
        }
        Ok(count(buffers.iter().map(|(_, length)| length).sum()))
    }
}
