//! `kvd demo`: a guided tour of a cluster of three nodes, in which every answer is checked.
//!
//! | Module | What it does |
//! |---|---|
//! | `tour` | the steps, and what they print |
//! | `checks` | decides whether a response is right |

mod checks;
mod tour;

use std::net::TcpListener;
use std::{env, io};

use clap::Args;

use super::DevError;
use super::flags::{DevFlags, HOST, Shape};

pub(super) use tour::run;

/// The distance between the base ports that are tried, and the number of tries.
const PORT_STEP: u16 = 10;
const PORT_TRIES: u16 = 90;

/// The space that three nodes and the keeper preallocate, plus the free space below which they refuse puts.
const REQUIRED_MIB: u64 = 1024;

/// The flags of `kvd demo`.
#[derive(Args, Clone, Debug)]
#[command(after_help = EXAMPLES)]
pub struct DemoFlags {
    /// Port of the first node; the others have the next ones, and the ports for health and metrics are 1000
    /// above [default: 5000, or the next free ones]
    #[arg(long, value_name = "PORT")]
    pub base_port: Option<u16>,
    /// Use a running ZooKeeper, and start no keeper. The znodes of the demo are deleted at the end
    #[arg(long, value_name = "HOST[:PORT][,…][/ROOT]")]
    pub zookeeper: Option<String>,
}

const EXAMPLES: &str = "Examples:\n  \
    kvd demo                             # on a terminal, the cluster stays up until Ctrl-C\n  \
    kvd demo | cat                       # exits after the tour: with status 0 if every answer was right\n  \
    kvd demo --zookeeper 127.0.0.1:2181  # with Apache ZooKeeper";

/// The settings of a temporary cluster on free ports, so that the demo runs beside other programs.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) flags: DevFlags,
    /// The last port of the chosen range. Holding it keeps another demo from choosing the same range before
    /// the nodes listen.
    _claim: Option<TcpListener>,
}

impl Settings {
    pub(super) fn choose(demo: DemoFlags) -> Result<Self, DevError> {
        check_free_space()?;
        let keeper_port = match demo.zookeeper {
            Some(_) => None,
            None => Some(any_free_port().map_err(|source| DevError::KeeperPort { port: 0, source })?),
        };
        let (claimed, claim) = if demo.base_port.is_none() { claim_ports() } else { None }.unzip();
        let flags = DevFlags {
            base_port: demo.base_port.or(claimed),
            keeper_port,
            zookeeper: demo.zookeeper,
            is_below_root: true,
            ..DevFlags::default()
        };
        Ok(Self { flags, _claim: claim })
    }
}

fn check_free_space() -> Result<(), DevError> {
    let directory = env::temp_dir();
    // If the directory is unusable, the attempt to create the cluster's own says why.
    let Ok(disk) = rustix::fs::statvfs(&directory) else { return Ok(()) };
    let free_mib = disk.f_bavail.saturating_mul(disk.f_frsize) >> 20;
    if free_mib < REQUIRED_MIB {
        return Err(DevError::Demo(format!(
            "{} has {free_mib} MiB free, and the nodes need {REQUIRED_MIB}: set TMPDIR to another directory",
            directory.display()
        )));
    }
    Ok(())
}

fn any_free_port() -> io::Result<u16> {
    Ok(TcpListener::bind((HOST, 0))?.local_addr()?.port())
}

/// The first base port whose nodes' ports are free, and the claim to it.
fn claim_ports() -> Option<(u16, TcpListener)> {
    (0..PORT_TRIES).map(|step| Shape::DEFAULT.base_port + step * PORT_STEP).find_map(|base_port| {
        let claim = TcpListener::bind((HOST, base_port + PORT_STEP - 1)).ok()?;
        let mut ports = Shape { base_port, ..Shape::DEFAULT }.ports();
        ports.all(|port| TcpListener::bind((HOST, port)).is_ok()).then_some((base_port, claim))
    })
}
