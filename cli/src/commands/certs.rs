//! `kvctl certs`: makes the certificates of a cluster. It needs no running node.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use quorumkv_secure::certs::{self, CertsError};
use serde::Serialize;

use super::transfer::quoted;
use crate::exit::{Code, Failure};
use crate::output::{Format, Output};

pub(crate) const EXAMPLES: &str = "Examples:\n  kvctl certs init certs kv1 kv2 kv3,10.0.0.3\n  \
    kvctl certs node certs kv4\n  kvctl certs client certs web\n  kvctl certs renew certs\n\n\
    Each server gets the folder of its host as --secure, and each client that of its user.";

/// The folder with the keys of the authorities, and that of the first administrator.
const AUTHORITY: &str = "authority";
const ADMIN: &str = "admin";

/// The commands for certificates
#[derive(Subcommand, Debug)]
pub(crate) enum CertsCommand {
    /// Create the authorities, a folder for each host, and one for the administrator; overwrites nothing
    #[command(after_help = "Example:\n  kvctl certs init certs kv1 kv2 kv3,10.0.0.3\n\n\
        A host's certificate has only the given names: add localhost if clients connect to that.")]
    Init {
        /// Directory to create
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Name or IP address of each host, followed by its other names
        #[arg(required = true, value_name = "HOST[,ALIAS]")]
        hosts: Vec<String>,
    },
    /// Create the folder of another host
    #[command(after_help = "Example:\n  kvctl certs node certs kv4,10.0.0.4")]
    Node {
        /// Directory of `kvctl certs init`
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// Name or IP address of the host, followed by its other names
        #[arg(value_name = "HOST[,ALIAS]")]
        host: String,
    },
    /// Create the folder of a user
    #[command(after_help = "Example:\n  kvctl certs client certs web\n  \
        kvctl user add web --role app --certificate-only")]
    Client {
        /// Directory of `kvctl certs init`
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The user
        #[arg(value_name = "USER")]
        name: String,
    },
    /// Revoke the certificate of a user or host, and remove its folder
    #[command(after_help = "Example:\n  kvctl certs revoke certs web\n  kvctl certs client certs web")]
    Revoke {
        /// Directory of `kvctl certs init`
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The user or host
        name: String,
    },
    /// Renew the certificates of all hosts and users
    #[command(after_help = "Example:\n  kvctl certs renew certs")]
    Renew {
        /// Directory of `kvctl certs init`
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

/// The folders that were written, and what to do with them.
#[derive(Serialize)]
struct CertsJson {
    folders: Vec<String>,
    next: Vec<String>,
}

pub(crate) fn run(command: &CertsCommand, output: &mut Output) -> Result<(), Failure> {
    let written = match command {
        CertsCommand::Init { directory, hosts } => certs::init(directory, hosts),
        CertsCommand::Node { directory, host } => certs::node(directory, host),
        CertsCommand::Client { directory, name } => certs::client(directory, name),
        CertsCommand::Revoke { directory, name } => certs::revoke(directory, name),
        CertsCommand::Renew { directory } => certs::renew(directory),
    };
    let written = written.map_err(|error| {
        let code = match error {
            CertsError::Name { .. } => Code::Usage,
            CertsError::Initialised(_) | CertsError::Exists(_) => Code::PreconditionFailed,
            CertsError::NoAuthority(_) => Code::NotFound,
            CertsError::File(_) | CertsError::Signing(_) => Code::Other,
        };
        Failure::new(code, error.to_string())
    })?;
    let folders: Vec<_> = written.iter().map(|folder| folder.display().to_string()).collect();
    let next = next_steps(command, &written);
    match output.format {
        Format::Json => output.json(&CertsJson { folders, next }),
        Format::Raw => folders.iter().try_for_each(|folder| output.line(folder)),
        Format::Table => output.line(&format!("wrote {}\n\n{}", folders.join(", "), next.join("\n"))),
    }
}

/// The lines of a shell script, with comments.
fn next_steps(command: &CertsCommand, written: &[PathBuf]) -> Vec<String> {
    const START: &str = "# Copy each host's folder to that host, and start its servers with it:";
    match command {
        CertsCommand::Init { directory, hosts } => {
            let endpoints: Vec<_> = hosts.iter().map(|host| endpoint(host)).collect();
            let mut lines = vec![START.to_owned()];
            lines.extend(hosts.iter().map(|host| start_command(directory, written, host)));
            lines.extend([
                "# Then, as the administrator:".to_owned(),
                format!(
                    "export KVCTL_SECURE={} KVCTL_ENDPOINTS={}",
                    word(&directory.join(ADMIN)),
                    quoted(&endpoints.join(","))
                ),
                "kvctl role add app --read app/ --write app/".to_owned(),
                "kvctl user add web --role app >web.secret".to_owned(),
                format!(
                    "# Keep {} off the servers: its keys sign new certificates.",
                    word(&directory.join(AUTHORITY))
                ),
            ]);
            lines
        }
        CertsCommand::Node { directory, host } => vec![
            START.to_owned(),
            start_command(directory, written, host),
            format!("kvctl member add {}", quoted(&endpoint(host))),
        ],
        CertsCommand::Client { name, .. } => vec![
            "# Unless the user exists or is one of --admins, give it rights as the administrator:".to_owned(),
            format!("kvctl user add {} --role ROLE --certificate-only", quoted(name)),
            "# Then, as that user:".to_owned(),
            format!("kvctl --secure {} whoami", word(&written[0])),
        ],
        CertsCommand::Revoke { .. } => vec![
            "# Copy each folder to its host. Within 10 seconds, its servers end the certificate's connections.".to_owned(),
        ],
        CertsCommand::Renew { .. } => {
            vec!["# Copy each folder to its host or user. Servers reload it within 10 seconds.".to_owned()]
        }
    }
}

fn start_command(directory: &Path, written: &[PathBuf], host: &str) -> String {
    let expected = directory.join(first_name(host));
    let is_it = |folder: &&PathBuf| folder.as_os_str().eq_ignore_ascii_case(&expected);
    let folder = written.iter().find(is_it).unwrap_or(&expected);
    format!("kvd --secure {} --host 0.0.0.0 --advertise {} …", word(folder), quoted(&endpoint(host)))
}

fn first_name(host: &str) -> &str {
    host.split_once(',').map_or(host, |(first, _)| first).trim()
}

/// The host with kvd's default port.
fn endpoint(host: &str) -> String {
    match first_name(host) {
        name if name.contains(':') && !name.starts_with('[') => format!("[{name}]:5000"),
        name => format!("{name}:5000"),
    }
}

fn word(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}
