//! etcd's endpoints, and the certificates and the password that open them.

use std::env;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

use quorumkv_etcd::client::{Client, ConnectError, Tls};
use quorumkv_etcd::messages::AuthenticateRequest;
use quorumkv_etcd::status::Status;
use rustix::termios::{self, LocalModes, OptionalActions};
use tokio::time::timeout;

use super::EtcdError;
use crate::recover::flags::EtcdFlags;

/// The time for a connection, and for each of the first calls on it.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How etcd is reached.
pub(super) struct Access {
    /// At least one.
    pub(super) endpoints: Vec<String>,
    tls: Option<Tls>,
    login: Option<AuthenticateRequest>,
}

impl Access {
    /// Reads the files and the password. etcdctl's variables stand in for missing flags; clap does not read them,
    /// because they must not disturb the restore of a backup.
    pub(super) fn of(flags: &EtcdFlags) -> Result<Self, EtcdError> {
        let authority = read("--cacert", flags.cacert.as_ref(), "ETCDCTL_CACERT")?;
        let certificate = read("--cert", flags.cert.as_ref(), "ETCDCTL_CERT")?;
        let key = read("--key", flags.key.as_ref(), "ETCDCTL_KEY")?;
        let tls = match (&authority, certificate.as_deref(), key.as_deref()) {
            (None, None, None) => None,
            (None, ..) => {
                return Err(usage("--cert and --key need --cacert, the CA that signed etcd's certificate"));
            }
            (_, Some(_), None) | (_, None, Some(_)) => return Err(usage("give both --cert and --key")),
            (Some(authority), certificate, key) => Some(Tls::from_pem(authority, certificate.zip(key))?),
        };
        let user = flags.user.clone().or_else(|| variable("ETCDCTL_USER"));
        Ok(Self { endpoints: flags.from_etcd.clone(), tls, login: user.as_deref().map(login).transpose()? })
    }

    /// Connects to an endpoint and logs in. After [`EtcdError::Unreachable`], another one may work.
    pub(super) async fn open(&self, endpoint: &str) -> Result<Client, EtcdError> {
        let connect = async {
            match &self.tls {
                Some(tls) => Client::connect_tls(endpoint, tls).await,
                None => Client::connect(endpoint).await,
            }
        };
        let client = timeout(CONNECT_TIMEOUT, connect).await;
        let client =
            client.map_err(|_| unreachable(endpoint, &format!("no response within {CONNECT_TIMEOUT:?}")))?;
        let client = client.map_err(|error| explain(endpoint, &error))?;
        let Some(login) = self.login.clone() else { return Ok(client) };
        match client.with_timeout(CONNECT_TIMEOUT).call(login).await {
            Ok(response) => client
                .with_metadata("token", &response.token)
                .map_err(|_| unreachable(endpoint, "its token is malformed")),
            Err(status) if status == Status::AUTH_NOT_ENABLED => Ok(client),
            Err(status) => Err(failure(endpoint, status)),
        }
    }
}

/// The error for a status of the first calls on a connection.
pub(super) fn failure(endpoint: &str, status: Status) -> EtcdError {
    match status.into() {
        EtcdError::Refused(status) => unreachable(endpoint, &status.message),
        denied => denied,
    }
}

fn unreachable(endpoint: &str, reason: &str) -> EtcdError {
    EtcdError::Unreachable(format!("{endpoint}: {reason}"))
}

fn explain(endpoint: &str, error: &ConnectError) -> EtcdError {
    let text = error.to_string();
    let advice = match error {
        ConnectError::Url => return usage(&format!("--from-etcd {endpoint:?}: {error}")),
        ConnectError::NoTls => {
            return usage(&format!("{endpoint} needs --cacert, the CA that signed etcd's certificate"));
        }
        ConnectError::Tcp(_) => "is etcd running there?",
        _ if text.contains("not valid for name") => "use one of those names in the URL",
        _ if text.contains("invalid peer certificate") => {
            "--cacert must be the CA that signed etcd's certificate"
        }
        _ if text.contains("alert") => "give --cert and --key of a client that etcd trusts",
        ConnectError::Tls(_) => "if this port has no TLS, use http://",
        ConnectError::Http2(_) => {
            "is this etcd's client port? With TLS it needs https://, --cacert, and usually --cert and --key"
        }
    };
    unreachable(endpoint, &format!("{text} ({advice})"))
}

fn usage(text: &str) -> EtcdError {
    EtcdError::Usage(text.to_owned())
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

fn read(flag: &'static str, path: Option<&PathBuf>, name: &str) -> Result<Option<Vec<u8>>, EtcdError> {
    let Some(path) = path.cloned().or_else(|| variable(name).map(PathBuf::from)) else { return Ok(None) };
    std::fs::read(&path).map(Some).map_err(|source| EtcdError::File { flag, path, source })
}

/// Parses `NAME[:PASSWORD]`. As for etcdctl, the name may have colons if the password is in the variable.
fn login(user: &str) -> Result<AuthenticateRequest, EtcdError> {
    let (name, password) = match (variable("ETCDCTL_PASSWORD"), user.split_once(':')) {
        (Some(password), _) => (user, password),
        (None, Some((name, password))) => (name, password.to_owned()),
        (None, None) => (user, ask_password(user).map_err(|error| usage(&format!("no password: {error}")))?),
    };
    Ok(AuthenticateRequest { name: name.to_owned(), password })
}

/// Reads a line from stdin, which a terminal does not echo.
fn ask_password(user: &str) -> io::Result<String> {
    let (stdin, mut line) = (io::stdin(), String::new());
    if stdin.is_terminal() {
        let echoing = termios::tcgetattr(&stdin)?;
        let mut silent = echoing.clone();
        silent.local_modes = silent.local_modes.difference(LocalModes::ECHO).union(LocalModes::ECHONL);
        termios::tcsetattr(&stdin, OptionalActions::Now, &silent)?;
        let read = write!(io::stderr(), "Password of {user}: ").and_then(|()| stdin.read_line(&mut line));
        termios::tcsetattr(&stdin, OptionalActions::Now, &echoing)?;
        read?;
    } else {
        stdin.read_line(&mut line)?;
    }
    let password = line.lines().next().map(str::to_owned);
    password.ok_or_else(|| io::Error::other("stdin has ended; set ETCDCTL_PASSWORD"))
}
