//! The flags that every server has. A new one is a field of [`CommonFlags`] and of [`Common`]; its variable and
//! its key in the TOML file follow from its name.

use std::any::TypeId;
use std::net::IpAddr;
use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Args, Command, CommandFactory};
use quorumkv_secure::{Mode, Security};
use serde::Deserialize;

use super::{SecurityFlags, SettingError, host, in_range};
use crate::logging::LogFormat;

/// The settings of every server, as users write them. A server's own flags end with these.
#[derive(Args, Deserialize, Clone, Debug, Default)]
#[command(next_help_heading = "Options of all servers")]
#[serde(rename_all = "kebab-case", default)]
pub struct CommonFlags {
    /// Address to listen on; other addresses than loopback need --secure or --insecure [default: 127.0.0.1]
    #[arg(long)]
    pub host: Option<String>,
    /// TCP port for clients; 0 for any free port, which is printed
    #[arg(long)]
    pub port: Option<u16>,
    /// Permit listening on other addresses than loopback
    #[arg(long)]
    pub insecure: Option<bool>,
    /// TCP port for /metrics, /health/live and /health/ready; 0 for any free port, which is printed [default:
    /// none]
    #[arg(long, value_name = "PORT")]
    pub admin_port: Option<u16>,
    /// Address of the admin port [default: --host]
    #[arg(long, value_name = "HOST")]
    pub admin_host: Option<String>,
    /// Maximum number of client connections, within the open-files limit
    #[arg(long, value_name = "N")]
    pub max_connections: Option<usize>,
    /// Log level (error, warn, info, debug, trace), or a filter such as info,quorumkv_server=debug [default:
    /// info]
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
    /// Log format [default: human]
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<LogFormat>,
    /// TOML file with any of these settings
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,
    /// Stop when standard input is closed, which means that the parent process has ended
    #[arg(long, hide = true)]
    #[serde(skip)]
    pub stop_with_stdin: bool,
    /// TLS, logins and the audit log.
    #[command(flatten)]
    #[serde(skip)]
    pub security: SecurityFlags,
}

/// The checked settings of every server.
#[derive(Clone, Debug)]
pub struct Common {
    /// The address to listen on.
    pub host: IpAddr,
    /// The port for clients.
    pub port: u16,
    /// Whether `--insecure` was given. A server that [is closed](Security::is_closed) does not need it.
    pub insecure: bool,
    /// The port for health and metrics, if one was given.
    pub admin_port: Option<u16>,
    /// The address of that port.
    pub admin_host: IpAddr,
    /// TLS, logins and the audit log. [`main`](crate::main) loads its files.
    pub security: Security,
    /// The maximum number of client connections.
    pub max_connections: usize,
    /// The filter of the log.
    pub log: String,
    /// The format of the log.
    pub log_format: LogFormat,
    /// Whether the process ends with its parent.
    pub stop_with_stdin: bool,
}

/// What differs between the servers in their common settings.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    /// The name of the program. In upper case, it is the prefix of its variables.
    pub name: &'static str,
    /// The default of `--port`.
    pub port: u16,
    /// The default of `--max-connections`.
    pub max_connections: usize,
    /// Why `--insecure` is needed, as a clause: "connections need neither TLS nor a login".
    pub insecure_reason: &'static str,
}

impl Profile {
    /// Checks the common flags, and applies the defaults.
    ///
    /// # Errors
    /// A setting is invalid.
    pub fn check(&self, flags: &CommonFlags) -> Result<Common, SettingError> {
        let max_connections = flags.max_connections.unwrap_or(self.max_connections);
        in_range("max-connections", "1 to 1000000", (1..=1_000_000).contains(&max_connections))?;
        let security = Security::new(flags.security.settings()?);
        let host = self.address("host", flags.host.clone(), flags, &security)?;
        let admin_host =
            flags.admin_host.clone().map(|text| self.address("admin-host", Some(text), flags, &security));
        Ok(Common {
            host,
            admin_host: admin_host.transpose()?.unwrap_or(host),
            security,
            port: flags.port.unwrap_or(self.port),
            insecure: flags.insecure == Some(true),
            admin_port: flags.admin_port,
            max_connections,
            log: flags.log.clone().unwrap_or_else(|| "info".to_owned()),
            log_format: flags.log_format.unwrap_or_default(),
            stop_with_stdin: flags.stop_with_stdin,
        })
    }

    /// The address of `flag`. Beyond loopback, it needs a closed server or `--insecure`.
    ///
    /// # Errors
    /// [`SettingError::Host`], [`SettingError::NotLoopback`].
    pub fn address(
        &self,
        flag: &'static str,
        text: Option<String>,
        flags: &CommonFlags,
        security: &Security,
    ) -> Result<IpAddr, SettingError> {
        let is_permitted = security.is_closed() || flags.insecure == Some(true);
        host(text, Some(is_permitted), self.insecure_reason).map_err(|error| match error {
            SettingError::Host(_, text) => SettingError::Host(flag, text),
            SettingError::NotLoopback { host, danger, remedy, .. } => {
                let (danger, remedy) = match (security.tls(), security.login()) {
                    (Mode::Off, _) => (danger, remedy),
                    (Mode::Allow, _) => ("--tls is not require", "require both TLS and logins"),
                    (Mode::Require, _) => ("--login is not require", "add --login require"),
                };
                SettingError::NotLoopback { flag, host, danger, remedy }
            }
            error => error,
        })
    }

    /// The command line of the server with the flags `F`. Each flag gets its variable, and one of the type
    /// `Option<bool>` may stand alone or have a value such as `no`.
    #[must_use]
    pub fn command<F: CommandFactory>(&self) -> Command {
        let version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("COMMIT"), ")");
        F::command().name(self.name).version(version).max_term_width(110).mut_args(|arg| self.complete(arg))
    }

    /// As `KVD_`.
    pub(crate) fn variable_prefix(&self) -> String {
        format!("{}_", self.name.to_uppercase())
    }

    fn complete(&self, mut arg: Arg) -> Arg {
        let Some(flag) = arg.get_long().filter(|_| !arg.is_hide_set()) else {
            return arg;
        };
        let variable = self.variable_prefix() + &flag.to_uppercase().replace('-', "_");
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        let help = match flag {
            "port" => format!("{help} [default: {}]", self.port),
            "max-connections" => format!("{help} [default: {}]", self.max_connections),
            "insecure" => format!("{help}, although {}", self.insecure_reason),
            _ => help,
        };
        if matches!(arg.get_action(), ArgAction::Set)
            && arg.get_value_parser().type_id() == TypeId::of::<bool>()
        {
            arg = arg.num_args(0..=1).default_missing_value("true").value_parser(BoolishValueParser::new());
        }
        // clap takes only static names, and a process builds its command once.
        arg.env(&*variable.leak()).help(help)
    }
}
