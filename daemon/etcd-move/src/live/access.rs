//! etcd's endpoints, and the certificates and the password that open them.

use std::env;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

use kvd_recover::EtcdFlags;
use quorumkv_etcd::client::{Client, ConnectError, get_page};
use quorumkv_etcd::messages::AuthenticateRequest;
use quorumkv_etcd::status::Status;
use quorumkv_secure::{ClientTls, FailureKind, TlsFailure, Trust};
use quorumkv_server::settings::expand_path;
use rustix::termios::{self, LocalModes, OptionalActions};
use tokio::time::timeout;

use super::EtcdError;

/// The time for a connection, and for each of the first calls on it.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// How etcd is reached.
pub(super) struct Access {
    /// At least one.
    pub(super) endpoints: Vec<String>,
    tls: Option<ClientTls>,
    /// The trusted authorities of `tls`, if this client has a certificate.
    trust: Option<Trust>,
    pub(super) login: Option<AuthenticateRequest>,
}

impl Access {
    /// Reads the files and the password. etcdctl's variables stand in for missing flags; clap does not read them,
    /// because they must not disturb the restore of a backup.
    pub(super) fn of(flags: &EtcdFlags) -> Result<Self, EtcdError> {
        let authority = file("--cacert", flags.cacert.as_ref(), "ETCDCTL_CACERT")?;
        let certificate = file("--cert", flags.cert.as_ref(), "ETCDCTL_CERT")?;
        let key = file("--key", flags.key.as_ref(), "ETCDCTL_KEY")?;
        let trust = authority.clone().filter(|_| certificate.is_some()).map(Trust::Authority);
        let tls = match (authority, certificate, key) {
            (None, None, None) => None,
            (None, ..) => {
                return Err(usage("--cert and --key need --cacert, the CA that signed etcd's certificate"));
            }
            (_, Some(_), None) | (_, None, Some(_)) => return Err(usage("give both --cert and --key")),
            (Some(authority), certificate, key) => {
                Some(ClientTls::new(Trust::Authority(authority), certificate.zip(key))?)
            }
        };
        let user = flags.user.clone().or_else(|| variable("ETCDCTL_USER"));
        Ok(Self {
            endpoints: flags.from_etcd.clone(),
            tls,
            trust,
            login: user.as_deref().map(login).transpose()?,
        })
    }

    /// Whether an endpoint is reached without TLS.
    pub(super) fn is_plain(&self, endpoint: &str) -> bool {
        self.tls.is_none() || endpoint.starts_with("http://")
    }

    /// Whether an endpoint that serves this client refuses one without a certificate. In doubt, it does.
    pub(super) async fn needs_certificate(&self, endpoint: &str) -> bool {
        let Some(trust) = self.trust.clone().filter(|_| !self.is_plain(endpoint)) else {
            return false;
        };
        let Ok(anonymous) = ClientTls::new(trust, None) else { return true };
        !matches!(timeout(CONNECT_TIMEOUT, Client::connect_tls(endpoint, &anonymous)).await, Ok(Ok(_)))
    }

    /// The status and the text of a page of an endpoint.
    pub(super) async fn page(&self, endpoint: &str, path: &str) -> io::Result<(u16, String)> {
        timeout(CONNECT_TIMEOUT, get_page(endpoint, self.tls.as_ref(), path)).await?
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
        ConnectError::Tls(cause) => match TlsFailure::of(cause).map(|failure| failure.kind) {
            Some(FailureKind::Untrusted) => {
                "--cacert must be the CA that signed etcd's certificate, which names hosts: use one of those names in the URL"
            }
            Some(FailureKind::Rejected) => "give --cert and --key of a client that etcd trusts",
            Some(FailureKind::NotTls) => "if this port has no TLS, use http://",
            _ => return unreachable(endpoint, &text),
        },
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

/// The existing file that a flag names, or else the variable `name`.
fn file(flag: &'static str, path: Option<&PathBuf>, name: &str) -> Result<Option<PathBuf>, EtcdError> {
    let path = match (path, variable(name)) {
        (Some(path), _) => path.clone(),
        (None, Some(text)) => expand_path(text).map_err(|error| usage(&format!("{name}: {error}")))?,
        (None, None) => return Ok(None),
    };
    match path.metadata() {
        Ok(_) => Ok(Some(path)),
        Err(source) => Err(EtcdError::File { flag, path, source }),
    }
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
