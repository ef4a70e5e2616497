//! Starts a process so that it stops at each system call that the kernel simulates.
//!
//! The calling program starts itself as a launcher, which installs the filter and then becomes the wanted program.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use nix::libc;
use nix::sys::personality::{self, Persona};
use nix::sys::ptrace::{self, Options};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::{Signal, raise};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{Pid, close};
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    TargetArch,
};

use crate::clock::Clock;
use crate::tracee::Tracee;

/// The first argument of a launcher.
const LAUNCH: &str = "--launch-under-simulation";

/// The calls that run without a stop. They concern only the process itself, and never wait.
const PRIVATE_CALLS: [i64; 24] = [
    libc::SYS_arch_prctl,
    libc::SYS_brk,
    libc::SYS_fadvise64,
    libc::SYS_getcwd,
    libc::SYS_geteuid,
    libc::SYS_getuid,
    libc::SYS_ioctl,
    libc::SYS_lseek,
    libc::SYS_madvise,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    libc::SYS_prctl,
    libc::SYS_prlimit64,
    libc::SYS_rseq,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_set_robust_list,
    libc::SYS_set_tid_address,
    libc::SYS_setsockopt,
    libc::SYS_sigaltstack,
    libc::SYS_umask,
];

/// What a process runs.
#[derive(Clone, Debug)]
pub struct Program {
    /// Its absolute path.
    pub path: PathBuf,
    /// Its arguments, without its name.
    pub arguments: Vec<String>,
    /// Its whole environment.
    pub variables: Vec<(String, String)>,
    /// Its limit on open files.
    pub max_files: u64,
}

/// Becomes the program that a [`Kernel`](crate::Kernel) has asked for, if one has started this process. A program that
/// has a kernel calls this first.
///
/// # Errors
/// The process may not be traced, or the program cannot be started.
pub fn launch_if_asked() -> Result<()> {
    match Vec::from_iter(std::env::args().skip(1)).as_slice() {
        [first, max_files, path, arguments @ ..] if first == LAUNCH => {
            match launch(max_files.parse()?, path, arguments)? {}
        }
        _ => Ok(()),
    }
}

fn launch(max_files: u64, path: &str, arguments: &[String]) -> Result<Infallible> {
    // Descriptors that a test runner has left open would change the numbers of all others.
    let open = Vec::from_iter(std::fs::read_dir("/proc/self/fd")?.flatten().map(|entry| entry.file_name()));
    for number in
        open.iter().filter_map(|name| name.to_str()?.parse::<i32>().ok()).filter(|&number| number > 2)
    {
        // One of them was that of the listing.
        let _ = close(number);
    }
    setrlimit(Resource::RLIMIT_NOFILE, max_files, max_files)?;
    // Some hash maps take their keys from addresses.
    personality::set(personality::get()? | Persona::ADDR_NO_RANDOMIZE).context("cannot fix the addresses")?;
    ptrace::traceme().context("cannot be traced")?;
    raise(Signal::SIGSTOP)?;
    seccompiler::apply_filter(&filter()?)?;
    let name = Path::new(path).file_name().context("a program has a name")?;
    Err(Command::new(path).arg0(name).args(arguments).exec()).with_context(|| format!("cannot start {path}"))
}

fn filter() -> Result<BpfProgram> {
    let mut allowed = BTreeMap::from(PRIVATE_CALLS.map(|call| (call, Vec::new())));
    let duplicate = libc::F_DUPFD_CLOEXEC.cast_unsigned().into();
    let keeps_descriptors = SeccompCondition::new(1, SeccompCmpArgLen::Dword, SeccompCmpOp::Ne, duplicate)?;
    allowed.insert(libc::SYS_fcntl, vec![SeccompRule::new(vec![keeps_descriptors])?]);
    let filter =
        SeccompFilter::new(allowed, SeccompAction::Trace(0), SeccompAction::Allow, TargetArch::x86_64)?;
    Ok(filter.try_into()?)
}

/// Starts a program in a directory. It is stopped before its first instruction.
pub(crate) fn spawn(program: &Program, directory: &Path) -> Result<Tracee> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(LAUNCH).arg(program.max_files.to_string()).arg(&program.path).args(&program.arguments);
    command.env_clear().envs(program.variables.iter().cloned()).current_dir(directory);
    // The kernel takes the output from the calls that write it. Only a launcher that fails uses the pipe.
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let pid = Pid::from_raw(child.id().cast_signed());
    loop {
        match waitpid(pid, None)? {
            WaitStatus::Stopped(_, Signal::SIGSTOP) => ptrace::setoptions(
                pid,
                Options::PTRACE_O_EXITKILL
                    | Options::PTRACE_O_TRACECLONE
                    | Options::PTRACE_O_TRACEEXEC
                    | Options::PTRACE_O_TRACESECCOMP
                    | Options::PTRACE_O_TRACESYSGOOD,
            )?,
            WaitStatus::PtraceEvent(_, _, libc::PTRACE_EVENT_EXEC) => return Ok(Tracee(pid)),
            WaitStatus::PtraceEvent(..) => {}
            status => {
                let told = child.stderr.map(std::io::read_to_string).transpose()?.unwrap_or_default();
                bail!(
                    "the simulation needs ptrace, seccomp and personality; its launcher {status:?}: {told}"
                );
            }
        }
        ptrace::cont(pid, None)?;
    }
}

/// Replaces the two things with which Linux lets a new process learn the time and random bytes without a call.
pub(crate) fn isolate(tracee: Tracee, random: [u8; 16]) -> Result<Clock> {
    // The stack has the number of arguments, the arguments, the environment, and then pairs of a type and a value.
    let mut at = tracee.stack_pointer()? + 8;
    for _ in 0..2 {
        while tracee.read_u64(at)? != 0 {
            at += 8;
        }
        at += 8;
    }
    let mut values = BTreeMap::new();
    while let kind @ 1.. = tracee.read_u64(at)? {
        values.insert(kind, tracee.read_u64(at + 8)?);
        at += 16;
    }
    let value = |kind| values.get(&kind).copied().context("the process lacks an auxiliary value");
    tracee.write(value(libc::AT_RANDOM)?, &random)?;
    // No program reads the copy of its path.
    Clock::install(tracee, value(libc::AT_SYSINFO_EHDR)?, value(libc::AT_EXECFN)?)
}
