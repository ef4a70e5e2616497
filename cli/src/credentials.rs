//! The options for TLS and for a login, which all commands share.

use std::path::{Path, PathBuf};

use clap::Args;
use quorumkv_client::{ClientBuilder, ClientTls, FileError, Secret, Trust};
use quorumkv_secure::check_user_name;

use crate::exit::{Code, Failure};

/// The heading of these options in the help.
const HEADING: &str = "Security options of all commands";

/// The value of `--tls-ca` that names the authorities of the operating system.
const SYSTEM: &str = "system";

/// How to trust the nodes, and how to log in. No option holds a secret, because `ps` would show it.
#[derive(Args, Debug)]
pub(crate) struct CredentialArguments {
    /// Use TLS with the ca.pem, cert.pem and key.pem of a folder by `kvctl certs`
    #[arg(long, global = true, env = "KVCTL_SECURE", hide_env_values = true, value_name = "DIR", help_heading = HEADING)]
    secure: Option<PathBuf>,
    /// Use TLS, and trust these authorities; `system` for those of this machine
    #[arg(long, global = true, env = "KVCTL_TLS_CA", hide_env_values = true, value_name = "FILE", help_heading = HEADING)]
    tls_ca: Option<PathBuf>,
    /// Client certificate; its common name is the user
    #[arg(long, global = true, env = "KVCTL_TLS_CERT", hide_env_values = true, value_name = "FILE", help_heading = HEADING)]
    tls_cert: Option<PathBuf>,
    /// Key of that certificate
    #[arg(long, global = true, env = "KVCTL_TLS_KEY", hide_env_values = true, value_name = "FILE", help_heading = HEADING)]
    tls_key: Option<PathBuf>,
    /// Log in as this user, with --secret-file
    #[arg(long, global = true, env = "KVCTL_USER", hide_env_values = true, value_name = "NAME", help_heading = HEADING)]
    user: Option<String>,
    /// File with that user's secret or password
    #[arg(long, global = true, env = "KVCTL_SECRET_FILE", hide_env_values = true, value_name = "FILE", help_heading = HEADING)]
    secret_file: Option<PathBuf>,
}

/// What the options name. The secret is read once, so its file may be a pipe.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    pub(crate) tls: Option<ClientTls>,
    pub(crate) login: Option<(String, Secret)>,
}

impl Credentials {
    /// Whether any of the options is set.
    pub(crate) const fn are_given(&self) -> bool {
        self.tls.is_some() || self.login.is_some()
    }

    /// Adds them to the settings of a client.
    pub(crate) fn apply(&self, mut builder: ClientBuilder) -> ClientBuilder {
        if let Some(tls) = &self.tls {
            builder = builder.tls(tls.clone());
        }
        if let Some((user, secret)) = &self.login {
            builder = builder.login(user, secret.clone());
        }
        builder
    }
}

impl CredentialArguments {
    /// Validates the options, and reads their files.
    pub(crate) fn load(&self) -> Result<Credentials, Failure> {
        let (login, identity) = (self.login()?, self.identity()?);
        let trust = match (&self.tls_ca, &self.secure) {
            (Some(file), _) if file.as_os_str() == SYSTEM => Some(Trust::System),
            (Some(file), _) => Some(Trust::Authority(file.clone())),
            (None, Some(folder)) => Some(Trust::Authority(folder.join("ca.pem"))),
            (None, None) if identity.is_some() => {
                return Err(incomplete("--tls-cert", "--tls-ca, to check the certificates of the nodes"));
            }
            (None, None) => None,
        };
        let tls = trust.map(|trust| ClientTls::new(trust, identity)).transpose()?;
        let login = login.map(|(user, file)| Secret::read(file).map(|secret| (user.to_owned(), secret)));
        Ok(Credentials { tls, login: login.transpose()? })
    }

    fn login(&self) -> Result<Option<(&str, &Path)>, Failure> {
        match (&self.user, &self.secret_file) {
            // The name is not repeated, because it may be etcdctl's NAME:PASSWORD.
            (Some(user), file) => match (check_user_name(user), file) {
                (Err(problem), _) => Err(Failure::new(Code::Usage, format!("--user: {problem}"))
                    .advise("a password belongs in the file of --secret-file")),
                (Ok(()), None) => Err(incomplete("--user", "--secret-file")),
                (Ok(()), Some(file)) => Ok(Some((user, file))),
            },
            (None, Some(_)) => Err(incomplete("--secret-file", "--user")),
            (None, None) => Ok(None),
        }
    }

    /// The files of the client certificate and its key.
    fn identity(&self) -> Result<Option<(PathBuf, PathBuf)>, Failure> {
        // Someone who names a user must not act with the certificate of the folder, which may be the administrator's.
        let folder = self.secure.as_ref().filter(|_| self.user.is_none());
        let file = |given: &Option<PathBuf>, name| given.clone().or_else(|| Some(folder?.join(name)));
        match (file(&self.tls_cert, "cert.pem"), file(&self.tls_key, "key.pem")) {
            (Some(cert), Some(key)) => Ok(Some((cert, key))),
            (Some(_), None) => Err(incomplete("--tls-cert", "--tls-key")),
            (None, Some(_)) => Err(incomplete("--tls-key", "--tls-cert")),
            (None, None) => Ok(None),
        }
    }
}

fn incomplete(given: &str, missing: &str) -> Failure {
    let variable = given.trim_start_matches('-').replace('-', "_").to_ascii_uppercase();
    Failure::new(Code::Usage, format!("{given} (KVCTL_{variable}) needs {missing}"))
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        Self::new(Code::Other, error.to_string())
    }
}
