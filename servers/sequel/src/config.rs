//! The configuration of sequeld: flags, `SEQUELD_…` variables and a TOML file, validated once at startup.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use clap::{ArgMatches, Parser};
use quorumkv_secure::Mode;
use quorumkv_server::settings::{
    self, Common, CommonFlags, Profile, ServerFlags, SettingError, expand_path, in_range,
};
use quorumkv_zookeeper::{ConnectString, ConnectStringError};
use serde::Deserialize;
use thiserror::Error;

use crate::server::front::{Readers, TurnLimits};
use crate::server::{self, DatabaseLocation};
use crate::storage::postgres::{Address, ConnectError, variable};

/// The znode of the log, unless the connect string names another.
const ROOT: &str = "/sequel";

/// Keywords that distinguish a PostgreSQL connection string from a file name.
const KEYWORDS: &[&str] = &[
    "dbname",
    "host",
    "hostaddr",
    "password",
    "port",
    "service",
    "sslcert",
    "sslkey",
    "sslmode",
    "sslrootcert",
    "user",
];

/// The default minimum interval between comparisons.
pub const COMPARE_EVERY: Duration = Duration::from_secs(60);

/// Replicates a SQL database: all writes are totally ordered, and every server executes them on its local
/// database.
///
/// Every flag has a variable (SEQUELD_PORT for --port) and a key in the file of --config (port = 6432). Flags
/// override variables, and variables override the file.
#[derive(Parser, Deserialize, Clone, Default)]
#[command(after_help = EXAMPLE)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Flags {
    /// The database that this server writes to: postgres://USER@HOST:PORT/NAME, or a file for SQLite. Give an
    /// address with a password in the variable or in the file of --config, or set PGPASSWORD
    #[arg(long, value_name = "URL|FILE", hide_env_values = true)]
    pub database: Option<String>,
    /// ZooKeeper or keeperd, which stores the log: HOST:PORT,…/PATH
    #[arg(long, value_name = "HOST:PORT")]
    pub zookeeper: Option<String>,
    /// Users that may only read; give all servers the same list [default: none]
    #[arg(long, value_name = "NAME,…")]
    #[serde(deserialize_with = "settings::listed")]
    pub readers: Option<String>,
    /// The same database as --database, with a role of PostgreSQL that can only read, for the sessions of
    /// --readers
    #[arg(long, value_name = "URL", hide_env_values = true)]
    pub reader_database: Option<String>,
    /// Name of this server, unique within the log [default: the host name and the port]
    #[arg(long)]
    pub name: Option<String>,
    /// Address to publish in the list of servers [default: the listen address]
    #[arg(long, alias = "advertise", value_name = "HOST:PORT")]
    #[serde(alias = "advertise")]
    pub advertised: Option<String>,
    /// Minimum interval between comparisons of the databases, such as 30s or 1h; 0s disables them [default:
    /// 1m]
    #[arg(long, value_name = "TIME")]
    pub compare_every: Option<String>,
    /// Has no effect
    #[arg(long, hide = true)]
    pub strict: Option<bool>,
    /// Reject a write whose cost, as estimated by PostgreSQL's EXPLAIN, exceeds this [default: no limit]
    #[arg(long, value_name = "N")]
    pub max_cost: Option<u64>,
    /// How long an open transaction may last from its first write, while all other writes wait; 0s refuses such
    /// writes, and COPY FROM [default: 1m]
    #[arg(long, value_name = "TIME")]
    pub turn_timeout: Option<String>,
    /// How long the client of such a transaction may pause; 0s for no limit of its own [default: 5s]
    #[arg(long, value_name = "TIME")]
    pub turn_idle_timeout: Option<String>,
    /// The flags of all servers.
    #[command(flatten)]
    #[serde(skip)]
    pub common: CommonFlags,
}

impl fmt::Debug for Flags {
    /// The addresses of databases may contain passwords.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Flags").field("name", &self.name).finish_non_exhaustive()
    }
}

impl ServerFlags for Flags {
    fn common(&mut self) -> &mut CommonFlags {
        &mut self.common
    }
}

const EXAMPLE: &str = "Examples:\n  \
    sequeld dev                                    three servers with SQLite, for development\n  \
    sequeld --database postgres://localhost/shop --zookeeper zoo1:2181,zoo2:2181,zoo3:2181\n  \
    sequeld --database /var/lib/shop.db --zookeeper localhost:2181\n  \
    psql -h localhost -p 6432 shop";

/// The name of the program, and its defaults.
pub const PROFILE: Profile = Profile {
    name: "sequeld",
    port: 6432,
    max_connections: 90,
    insecure_reason: "anybody who reaches the port may read and write the database",
};

/// The validated configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The server's own settings.
    pub server: server::Config,
    /// The settings of all servers.
    pub common: Common,
}

impl AsRef<Common> for Config {
    fn as_ref(&self) -> &Common {
        &self.common
    }
}

/// Why the configuration is invalid.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// A common setting is invalid.
    #[error(transparent)]
    Setting(#[from] SettingError),
    /// `--database` is missing.
    #[error("--database is required: postgres://HOST/NAME, or a file for SQLite")]
    NoDatabase,
    /// `--database` is invalid.
    #[error(transparent)]
    Database(#[from] ConnectError),
    /// `--zookeeper` is missing.
    #[error("--zookeeper HOST:PORT is required; `sequeld dev` includes a keeper")]
    NoZooKeeper,
    /// `--zookeeper` is invalid.
    #[error("--zookeeper: {0}")]
    ZooKeeper(#[from] ConnectStringError),
    /// `--readers` or `--reader-database` cannot take effect.
    #[error("{0}")]
    Readers(String),
    /// `--compare-every` is not a duration.
    #[error("--compare-every: {0}")]
    CompareEvery(#[from] humantime::DurationError),
    /// The flag with this name is not a duration.
    #[error("--{0}: {1}")]
    Duration(&'static str, #[source] humantime::DurationError),
    /// `--max-cost` is given with SQLite.
    #[error("--max-cost needs PostgreSQL, since SQLite has no cost estimates: remove the flag")]
    NoEstimates,
    /// `--name` is not a valid znode name.
    #[error("--name {0:?}: use letters, digits, dots, dashes and underscores")]
    Name(String),
}

/// Parses the value of `--database`.
///
/// # Errors
///
/// It is neither a connection string nor a path.
pub fn database_location(text: &str) -> Result<DatabaseLocation, ConnectError> {
    // In `host = db`, the keyword is the last word before the equals sign.
    let mut keywords = text.rsplit('=').skip(1).filter_map(|before| before.split_whitespace().next_back());
    let is_postgres = ["postgres://", "postgresql://"].iter().any(|scheme| text.starts_with(scheme))
        || keywords.any(|keyword| KEYWORDS.contains(&keyword));
    if is_postgres {
        return Address::parse(text).map(DatabaseLocation::Postgres);
    }
    let path = text.strip_prefix("sqlite:").unwrap_or(text);
    let path = path.strip_prefix("//").unwrap_or(path);
    // A mistyped URL would become the name of a new file, password included.
    let letters = path.to_ascii_lowercase().replace(' ', "");
    let has_password = ["password=", "pwd="].iter().any(|key| letters.contains(key));
    let has_login = path.split_once(':').is_some_and(|(_, rest)| rest.contains('@')) || has_password;
    let is_mistyped = has_login || path.starts_with("postgres:") || path.starts_with("postgresql:");
    if path.contains("://") || is_mistyped && !Path::new(path).exists() {
        return Err(ConnectError::Address("--database is neither postgres://… nor a file".to_owned()));
    }
    expand_path(path)
        .map_err(std::io::Error::other)
        .and_then(std::path::absolute)
        .map(DatabaseLocation::Sqlite)
        .map_err(|error| ConnectError::Address(format!("--database {text:?}: {error}")))
}

/// Parses a connect string, with the default root if it has none.
///
/// # Errors
///
/// The text is invalid.
pub fn connect_string(text: &str) -> Result<ConnectString, ConnectStringError> {
    let root = if text.contains('/') { "" } else { ROOT };
    format!("{}{root}", text.trim()).parse()
}

/// Checks that `--readers` and `--reader-database` keep their users from writing.
fn readers(
    names: Option<&str>,
    address: Option<&str>,
    database: &DatabaseLocation,
    login: Mode,
) -> Result<Readers, String> {
    let names = names.unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty());
    let names: Vec<String> = names.map(ToOwned::to_owned).collect();
    if names.is_empty() {
        return match address {
            Some(_) => Err("--reader-database has no effect without --readers: name its users".to_owned()),
            None => Ok(Readers::default()),
        };
    }
    if login == Mode::Off {
        return Err(
            "--readers needs logins, or a reader could claim any name: add --secure or --users".to_owned()
        );
    }
    let database = match (database, address) {
        (DatabaseLocation::Sqlite(_), None) => None,
        (DatabaseLocation::Sqlite(_), Some(_)) => {
            return Err(
                "--reader-database needs PostgreSQL, since SQLite has no roles: remove the flag".to_owned()
            );
        }
        (DatabaseLocation::Postgres(_), None) => {
            return Err(
                "--readers needs --reader-database, with a role of PostgreSQL that can only read".to_owned()
            );
        }
        (DatabaseLocation::Postgres(own), Some(text)) => {
            let address =
                Address::read(text, variable).map_err(|reason| format!("--reader-database: {reason}"))?;
            if address.database != own.database || address.user() == own.user() {
                return Err(
                    "--reader-database must name the database of --database, and another role".to_owned()
                );
            }
            if address.is_other_server(own) {
                return Err(format!(
                    "--reader-database names another server ({}) than --database ({}): give both the same host and port",
                    address.place(),
                    own.place()
                ));
            }
            Some(address)
        }
    };
    Ok(Readers { names, database })
}

impl Config {
    /// Merges flags, variables and the file of `--config`, in that order of precedence.
    ///
    /// # Errors
    ///
    /// A setting is invalid. The one-line message says what to change.
    ///
    /// # Panics
    ///
    /// The matches are not those of [`Flags`].
    pub fn from_matches(matches: &ArgMatches) -> Result<Self, ConfigError> {
        let flags: Flags = settings::layered(matches)?;
        let database = database_location(&flags.database.ok_or(ConfigError::NoDatabase)?)?;
        if flags.max_cost.is_some() && matches!(database, DatabaseLocation::Sqlite(_)) {
            return Err(ConfigError::NoEstimates);
        }
        let zookeeper = connect_string(&flags.zookeeper.ok_or(ConfigError::NoZooKeeper)?)?;
        let common = PROFILE.check(&flags.common)?;
        let Common { host, port, admin_port, max_connections, .. } = common;
        in_range("max-connections", "1 to 100000", (1..=100_000).contains(&max_connections))?;
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let name = flags.name.unwrap_or_else(|| format!("{machine}-{port}"));
        let is_plain = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_');
        if name.is_empty() || name.starts_with('.') || !name.chars().all(is_plain) {
            return Err(ConfigError::Name(name));
        }
        let limit =
            |flag, text: &Option<String>, default| match text.as_deref().map(humantime::parse_duration) {
                None => Ok(default),
                Some(parsed) => parsed.map_err(|error| ConfigError::Duration(flag, error)),
            };
        let TurnLimits { total, idle } = TurnLimits::default();
        let total = limit("turn-timeout", &flags.turn_timeout, total)?;
        let idle = limit("turn-idle-timeout", &flags.turn_idle_timeout, idle)?;
        let listen = SocketAddr::new(host, port);
        let login = common.security.login();
        let readers = readers(flags.readers.as_deref(), flags.reader_database.as_deref(), &database, login)
            .map_err(ConfigError::Readers)?;
        Ok(Self {
            server: server::Config {
                listen,
                database,
                zookeeper,
                name,
                advertised: flags.advertised.unwrap_or_else(|| listen.to_string()),
                security: common.security.clone(),
                readers,
                max_connections,
                admin_host: common.admin_host,
                admin_port,
                max_cost: flags.max_cost,
                turn_limits: (!total.is_zero()).then_some(TurnLimits { total, idle }),
                compare_every: flags
                    .compare_every
                    .as_deref()
                    .map_or(Ok(COMPARE_EVERY), humantime::parse_duration)?,
            },
            common,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backend_follows_from_the_syntax_of_the_location() {
        let name = |text: &str| match database_location(text).expect(text) {
            DatabaseLocation::Postgres(address) => format!("postgres {}", address.database),
            DatabaseLocation::Sqlite(path) => format!("sqlite {}", path.display()),
        };
        assert_eq!(name("postgres://ann:secret@db:5433/shop"), "postgres shop");
        assert_eq!(name("host=/run/postgresql dbname=shop"), "postgres shop");
        assert_eq!(name("/var/lib/shop.db"), "sqlite /var/lib/shop.db");
        assert_eq!(name("sqlite:///var/lib/shop.db"), "sqlite /var/lib/shop.db");
        assert_eq!(name("hostaddr = 127.0.0.1 user = shop password = secret"), "postgres shop");
        assert_eq!(name("/var/lib/port=1/shop.db"), "sqlite /var/lib/port=1/shop.db");
        for text in [
            "mysql://db/shop",
            "postgres:/ann:secret@db/shop",
            "ann:secret@db/shop",
            "a;password=secret",
            "Host=db;Password=secret",
            "Uid=a;Pwd = secret",
        ] {
            assert!(!database_location(text).expect_err(text).to_string().contains("secret"));
        }
    }

    #[test]
    fn readers_that_could_write_are_refused() {
        let postgres = "postgres://owner@db/shop";
        for (database, names, address, login, expected) in [
            ("/shop.db", "ann, bob", None, Mode::Allow, ""),
            (postgres, "ann", Some("postgres://reader@db/shop"), Mode::Require, ""),
            ("/shop.db", "ann", None, Mode::Off, "needs logins"),
            ("/shop.db", "ann", Some(postgres), Mode::Require, "needs PostgreSQL"),
            (postgres, "ann", None, Mode::Require, "needs --reader-database"),
            (postgres, "ann", Some(postgres), Mode::Require, "another role"),
            (postgres, "ann", Some("postgres://reader@db/other"), Mode::Require, "the database of"),
            (postgres, "ann", Some("postgres://reader@db:1/shop"), Mode::Require, "another server"),
            (postgres, "ann", Some("host=/run port=1 user=reader dbname=shop"), Mode::Require, ""),
            (
                "postgres://owner@127.0.0.1/shop",
                "ann",
                Some("postgres://reader@[::1]/shop"),
                Mode::Require,
                "",
            ),
            (postgres, "", Some("postgres://reader@db/shop"), Mode::Require, "without --readers"),
        ] {
            let found = readers(Some(names), address, &database_location(database).expect(database), login);
            let error = found.err().unwrap_or_default();
            assert!(
                error.contains(expected) && error.is_empty() == expected.is_empty(),
                "{expected}: {error}"
            );
        }
    }

    #[test]
    fn the_log_has_a_znode_of_its_own() {
        let text = |text| connect_string(text).expect(text).to_string();
        assert_eq!(text("zoo1,zoo2"), "zoo1:2181,zoo2:2181/sequel");
        assert_eq!(text("zoo1:2181/shop"), "zoo1:2181/shop");
    }
}
