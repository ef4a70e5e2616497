//! One thread of a traced process: its stops, its registers and its memory.

use std::io::{IoSlice, IoSliceMut};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use nix::libc::{self, user_regs_struct};
use nix::sys::ptrace;
use nix::sys::signal::Signal;
use nix::sys::uio::{RemoteIoVec, process_vm_readv, process_vm_writev};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

/// The longest path that is read.
const MAX_PATH_BYTES: usize = 1024;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Tracee(pub(crate) Pid);

/// Why a thread no longer runs.
pub(crate) enum Stop {
    /// It is about to make a system call.
    Call(Box<Call>),
    /// It has made another thread, which is stopped too.
    Cloned(Tracee),
    /// Its process has ended with this status.
    Ended(i32),
}

/// A system call that has not been made yet.
pub(crate) struct Call {
    pub(crate) tracee: Tracee,
    pub(crate) number: i64,
    pub(crate) arguments: [u64; 6],
    registers: user_regs_struct,
}

impl Tracee {
    /// Lets it run until it stops. It gets the signals that were sent to it.
    pub(crate) fn resume(self) -> Result<Stop> {
        let mut signal: Option<Signal> = None;
        loop {
            ptrace::cont(self.0, signal)?;
            match self.wait()? {
                WaitStatus::PtraceEvent(_, _, libc::PTRACE_EVENT_SECCOMP) => {
                    let registers @ user_regs_struct { rdi, rsi, rdx, r10, r8, r9, orig_rax, .. } =
                        ptrace::getregs(self.0)?;
                    let (number, arguments) = (orig_rax.cast_signed(), [rdi, rsi, rdx, r10, r8, r9]);
                    return Ok(Stop::Call(Box::new(Call { tracee: self, number, arguments, registers })));
                }
                WaitStatus::PtraceEvent(_, _, libc::PTRACE_EVENT_CLONE) => {
                    let child = Self(Pid::from_raw(ptrace::getevent(self.0)?.try_into()?));
                    child.wait()?;
                    return Ok(Stop::Cloned(child));
                }
                // Linux reports the end of a process only after that of each thread, so a fatal signal is not delivered.
                WaitStatus::Stopped(_, sent @ (Signal::SIGSEGV | Signal::SIGILL | Signal::SIGBUS)) => {
                    return Ok(Stop::Ended(128 + sent as i32));
                }
                WaitStatus::Stopped(_, sent) => signal = Some(sent),
                WaitStatus::Signaled(_, sent, _) => return Ok(Stop::Ended(128 + sent as i32)),
                status => bail!("a thread has stopped unexpectedly: {status:?}"),
            }
        }
    }

    pub(crate) fn wait(self) -> nix::Result<WaitStatus> {
        waitpid(self.0, Some(WaitPidFlag::__WALL))
    }

    pub(crate) fn stack_pointer(self) -> Result<u64> {
        Ok(ptrace::getregs(self.0)?.rsp)
    }

    pub(crate) fn read(self, address: u64, length: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        let read = self.read_some(address, &mut bytes)?;
        ensure!(read == length, "a call names memory that its process lacks");
        Ok(bytes)
    }

    pub(crate) fn read_u64(self, address: u64) -> Result<u64> {
        Ok(u64::from_le_bytes(self.read_array(address)?))
    }

    pub(crate) fn read_array<const N: usize>(self, address: u64) -> Result<[u8; N]> {
        Ok(self.read(address, N)?.try_into().expect("it has that length"))
    }

    /// Reads a `timespec`, unless the address is null.
    pub(crate) fn read_time(self, address: u64) -> Result<Option<Duration>> {
        if address == 0 {
            return Ok(None);
        }
        Ok(Some(Duration::new(self.read_u64(address)?, self.read_u64(address + 8)?.try_into()?)))
    }

    pub(crate) fn read_path(self, address: u64) -> Result<String> {
        let mut bytes = [0; MAX_PATH_BYTES];
        let read = self.read_some(address, &mut bytes)?;
        let path = bytes[..read].split(|&byte| byte == 0).next().unwrap_or_default();
        Ok(String::from_utf8_lossy(path).into_owned())
    }

    /// The addresses and lengths in an array of `iovec`.
    pub(crate) fn read_buffers(self, address: u64, count: u64) -> Result<Vec<(u64, usize)>> {
        let bytes = self.read(address, usize::try_from(count)? * 16)?;
        let (words, _) = bytes.as_chunks();
        Ok(words.chunks(2).map(|pair| (u64::from_le_bytes(pair[0]), usize::from_le_bytes(pair[1]))).collect())
    }

    pub(crate) fn write(self, address: u64, bytes: &[u8]) -> Result<()> {
        let remote = RemoteIoVec { base: address.try_into()?, len: bytes.len() };
        let written = process_vm_writev(self.0, &[IoSlice::new(bytes)], &[remote])?;
        ensure!(written == bytes.len(), "a call names memory that its process lacks");
        Ok(())
    }

    /// Reads up to the end of the process's memory.
    fn read_some(self, address: u64, bytes: &mut [u8]) -> Result<usize> {
        let remote = RemoteIoVec { base: address.try_into()?, len: bytes.len() };
        Ok(process_vm_readv(self.0, &mut [IoSliceMut::new(bytes)], &[remote])?)
    }
}

impl Call {
    /// An argument of the type `int`.
    pub(crate) const fn int(&self, index: usize) -> i32 {
        let [a, b, c, d, ..] = self.arguments[index].to_le_bytes();
        i32::from_le_bytes([a, b, c, d])
    }

    /// An argument of the type `size_t`.
    pub(crate) const fn size(&self, index: usize) -> usize {
        usize::from_le_bytes(self.arguments[index].to_le_bytes())
    }

    /// Gives the call a result without making it. A negative one is an error number.
    pub(crate) fn skip(&self, result: i64) -> Result<()> {
        let registers =
            user_regs_struct { orig_rax: u64::MAX, rax: result.cast_unsigned(), ..self.registers };
        Ok(ptrace::setregs(self.tracee.0, registers)?)
    }

    /// Lets Linux make the call, which must not wait, and returns its result.
    pub(crate) fn execute(&self) -> Result<i64> {
        ptrace::syscall(self.tracee.0, None)?;
        let status = self.tracee.wait()?;
        ensure!(
            matches!(status, WaitStatus::PtraceSyscall(_)),
            "call {} has ended with {status:?}",
            self.number
        );
        Ok(ptrace::getregs(self.tracee.0)?.rax.cast_signed())
    }

    /// Makes another call in the place of this one, with these first arguments.
    pub(crate) fn execute_instead(&self, number: i64, [rdi, rsi, rdx]: [u64; 3]) -> Result<i64> {
        let registers =
            user_regs_struct { orig_rax: number.cast_unsigned(), rdi, rsi, rdx, ..self.registers };
        ptrace::setregs(self.tracee.0, registers)?;
        let result = self.execute()?;
        // The caller counts on a call to keep the registers of its arguments.
        self.skip(result)?;
        Ok(result)
    }
}
