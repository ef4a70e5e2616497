//! The address of a PostgreSQL server, with credentials and TLS parameters.

use std::fmt;
use std::net::{IpAddr, ToSocketAddrs, UdpSocket};
use std::path::PathBuf;

use quorumkv_secure::Secret;
use tokio_postgres::config::Host;

use super::conninfo::Conninfo;
use super::tls::TlsOptions;

/// The address of a PostgreSQL server, with credentials.
#[derive(Clone)]
pub struct Address {
    pub(super) host: Host,
    /// The name that the certificate must have, if `hostaddr` replaces it as the host.
    pub(super) name: Option<String>,
    pub(super) port: u16,
    pub(super) user: String,
    pub(super) password: Option<Vec<u8>>,
    /// Settings for every session, such as `-c search_path=app`.
    options: Option<String>,
    pub(super) tls: Box<TlsOptions>,
    /// The name of the database.
    pub database: String,
}

impl fmt::Debug for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}@{}", self.user, self.place())
    }
}

impl Address {
    /// Reads a connection string. `variable` supplies what it leaves out.
    pub(crate) fn read(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let Conninfo { config, host, name, port, tls } = Conninfo::parse(text, &variable)?;
        let user = config.get_user().map(ToOwned::to_owned);
        let user = user.or_else(|| variable("PGUSER")).or_else(|| variable("USER"));
        let user = user.unwrap_or_else(|| "postgres".to_owned());
        let password = config.get_password().map(ToOwned::to_owned);
        Ok(Self {
            host: host.unwrap_or_else(default_host),
            name,
            port,
            options: config.get_options().map(ToOwned::to_owned),
            database: config.get_dbname().unwrap_or(&user).to_owned(),
            user,
            password: password.or_else(|| variable("PGPASSWORD").map(String::into_bytes)),
            tls: Box::new(tls),
        })
    }

    /// This address with another password.
    #[must_use]
    pub fn with_password(self, password: &Secret) -> Self {
        Self { password: Some(password.expose().into()), ..self }
    }

    /// The role that logs in.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The address without the password.
    #[must_use]
    pub fn place(&self) -> String {
        format!("{}:{}/{}", self.host_text(), self.port, self.database)
    }

    /// The host, unless the server is reached by a Unix socket.
    #[must_use]
    pub fn tcp_host(&self) -> Option<&str> {
        match &self.host {
            Host::Tcp(host) => Some(host),
            Host::Unix(_) => None,
        }
    }

    /// Whether the two evidently name different servers. This may block to resolve their hosts.
    pub(crate) fn is_other_server(&self, other: &Self) -> bool {
        match (self.tcp_host(), other.tcp_host()) {
            (Some(one), Some(two)) => {
                self.port != other.port || one != two && are_apart(&resolve(one), &resolve(two), is_local)
            }
            // A server may have sockets in several directories, but all have its port in their names.
            (None, None) => self.port != other.port,
            // A container may share its socket, and publish another port.
            (Some(_), None) | (None, Some(_)) => false,
        }
    }

    /// This address as arguments for PostgreSQL's client programs.
    #[must_use]
    pub fn arguments(&self) -> [String; 4] {
        [
            format!("--host={}", self.name.clone().unwrap_or_else(|| self.host_text())),
            format!("--port={}", self.port),
            format!("--username={}", self.user),
            format!("--dbname={}", self.database),
        ]
    }

    /// The environment for those programs. It carries the password, since arguments are visible to all local
    /// users.
    pub fn environment(&self) -> impl Iterator<Item = (&'static str, String)> {
        let password = self.password.as_ref().map(|password| String::from_utf8_lossy(password).into_owned());
        let variables = [
            ("PGPASSWORD", password),
            ("PGOPTIONS", self.options.clone()),
            ("PGHOSTADDR", self.name.as_ref().map(|_| self.host_text())),
        ];
        variables.into_iter().filter_map(|(name, value)| Some((name, value?))).chain(self.tls.environment())
    }

    /// The `options` with which every session begins.
    #[must_use]
    pub fn options(&self) -> Option<&str> {
        self.options.as_deref()
    }

    fn host_text(&self) -> String {
        match &self.host {
            Host::Tcp(host) => host.clone(),
            Host::Unix(path) => path.display().to_string(),
        }
    }
}

/// The addresses of a host; none if it is unknown.
fn resolve(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().map(|address| address.ip().to_canonical()).collect()
}

/// Whether an address is one of this machine.
fn is_local(address: IpAddr) -> bool {
    address.is_loopback() || UdpSocket::bind((address, 0)).is_ok()
}

/// Whether two hosts are known, share no address, and are not both this machine.
fn are_apart(one: &[IpAddr], two: &[IpAddr], is_local: impl Fn(IpAddr) -> bool) -> bool {
    let is_here = |host: &[IpAddr]| host.iter().copied().any(&is_local);
    let is_shared = one.iter().any(|address| two.contains(address));
    !(one.is_empty() || two.is_empty() || is_shared || is_here(one) && is_here(two))
}

/// A variable of the process. An empty one counts as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    // Like libpq, this asks the user database if `HOME` is not set.
    let value = if name == "HOME" { std::env::home_dir()?.into_os_string() } else { std::env::var_os(name)? };
    value.into_string().ok().filter(|value| !value.is_empty())
}

/// Debian's socket directory if it exists, as in psql.
fn default_host() -> Host {
    let sockets = PathBuf::from("/var/run/postgresql");
    if sockets.is_dir() { Host::Unix(sockets) } else { Host::Tcp("localhost".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_apart_only_if_their_addresses_show_it() {
        let [here, also_here, far, other] = [1, 2, 3, 4].map(|last| IpAddr::from([192, 0, 2, last]));
        let apart = |one: &[IpAddr], two: &[IpAddr]| are_apart(one, two, |found| found <= also_here);
        assert!(apart(&[here], &[far]) && apart(&[far], &[other]));
        assert!(!apart(&[here], &[also_here]) && !apart(&[far, other], &[other]) && !apart(&[], &[far]));
    }

    #[test]
    fn programs_get_the_password_and_the_tls_parameters_in_their_environment() {
        let text = "host=db hostaddr=127.0.0.1 password=secret sslmode=verify-full sslrootcert=ca.pem";
        let address = Address::read(text, |_| None).expect(text);
        assert!(!format!("{address:?} {:?}", address.arguments()).contains("secret"));
        assert_eq!(address.arguments()[0], "--host=db");
        let environment: Vec<String> =
            address.environment().map(|(name, value)| format!("{name}={value}")).collect();
        for expected in
            ["PGPASSWORD=secret", "PGHOSTADDR=127.0.0.1", "PGSSLMODE=verify-full", "PGSSLROOTCERT=ca.pem"]
        {
            assert!(environment.iter().any(|found| found == expected), "{environment:?}");
        }
    }
}
