//! The settings of the web console.

use std::path::PathBuf;

use quorumkv_server::settings::{SettingError, in_range};

use super::flags::Flags;

/// The distance between a node's port and the default of its console. Browsers refuse 6000, the admin port.
const OFFSET: u16 = 2500;

/// The usual ports of kvd and the other servers. One of them may start later, and must not find its port taken.
const RESERVED: [u16; 9] = [5000, 5432, 6000, 6432, 7000, 7092, 7432, 8092, 9092];

/// The port of the console.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConsolePort {
    /// There is no console.
    Off,
    /// The node does not start without this port.
    Given(u16),
    /// The node starts without a console if this port is taken, or is `None` because it is too high or reserved.
    Default(Option<u16>),
}

/// The checked settings of the console.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsoleConfig {
    /// The console's port.
    pub port: ConsolePort,
    /// Further names that it answers to.
    pub hosts: Vec<String>,
    /// The directory through which its buttons reach `kvd dev`.
    pub dev_controls: Option<PathBuf>,
}

impl ConsoleConfig {
    /// `port` is the node's own.
    pub(super) fn from_flags(flags: &Flags, port: u16) -> Result<Self, SettingError> {
        let hosts = flags.console_hosts.as_deref().unwrap_or_default().split(',').map(str::trim);
        let hosts: Vec<String> = hosts.filter(|host| !host.is_empty()).map(str::to_owned).collect();
        let is_name =
            |host: &String| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        in_range(
            "console-hosts",
            "host names without scheme or port, such as kv.example.org",
            hosts.iter().all(is_name),
        )?;
        let port = match flags.console_port {
            Some(0) => ConsolePort::Off,
            Some(given) => ConsolePort::Given(given),
            None => ConsolePort::Default(port.checked_add(OFFSET).filter(|port| !RESERVED.contains(port))),
        };
        Ok(Self { port, hosts, dev_controls: flags.dev_controls.clone() })
    }
}
