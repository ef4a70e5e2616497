//! libpq's TLS parameters, with their variables, defaults and default files.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorumkv_secure::{ClientTls, Trust};

use super::parameters::Parameters;

/// The parameters of a connection string that [`TlsOptions`] reads.
pub(super) const NAMES: &[&str] =
    &["sslmode", "sslrootcert", "sslcert", "sslkey", "sslcertmode", "sslnegotiation", "channel_binding"];

/// The value of `sslrootcert` that selects the machine's authorities.
const SYSTEM: &str = "system";

/// `sslmode`, from the weakest to the strictest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

const MODES: &[(&str, SslMode)] = &[
    ("disable", SslMode::Disable),
    ("allow", SslMode::Allow),
    ("prefer", SslMode::Prefer),
    ("require", SslMode::Require),
    ("verify-ca", SslMode::VerifyCa),
    ("verify-full", SslMode::VerifyFull),
];

/// `channel_binding`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BindingMode {
    Disable,
    Prefer,
    Require,
}

const BINDINGS: &[(&str, BindingMode)] =
    &[("disable", BindingMode::Disable), ("prefer", BindingMode::Prefer), ("require", BindingMode::Require)];

/// How connections to one server are encrypted.
#[derive(Clone, Debug)]
pub(super) struct TlsOptions {
    pub(super) mode: SslMode,
    pub(super) binding: BindingMode,
    /// Whether the handshake begins without an `SSLRequest`.
    pub(super) is_direct: bool,
    /// The files need not exist. `None` if there is no home directory for the default.
    root: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    /// Whether `sslcertmode` permits a client certificate.
    sends_cert: bool,
    /// A revocation list that libpq would apply.
    revocations: Option<PathBuf>,
    /// The parameters that were given, as variables.
    variables: Vec<(&'static str, String)>,
    /// The client of the last connection, which rereads its files by itself.
    cache: Arc<Mutex<Option<(Files, ClientTls)>>>,
}

/// The files that exist: the authorities, and the client's certificate and key.
type Files = (Option<PathBuf>, Option<(PathBuf, PathBuf)>);

impl TlsOptions {
    /// The parameters of the text override variables. No error contains a value.
    pub(super) fn new(
        parameters: &Parameters,
        variable: &impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let mut variables = Vec::new();
        let mut value = |name: &str, its_variable: &'static str| {
            let own = parameters.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.clone());
            let value = own.or_else(|| variable(its_variable));
            variables.extend(value.clone().map(|value| (its_variable, value)));
            value
        };
        let home = variable("HOME").map(|home| Path::new(&home).join(".postgresql"));
        let file = |given: Option<String>, default: &str| {
            let given = given.filter(|path| !path.is_empty()).map(PathBuf::from);
            given.or_else(|| Some(home.as_ref()?.join(default)))
        };
        let root = file(value("sslrootcert", "PGSSLROOTCERT"), "root.crt");
        let is_system = root.as_deref() == Some(Path::new(SYSTEM));
        let mode = match choice("sslmode", value("sslmode", "PGSSLMODE"), MODES)? {
            Some(mode) => mode,
            None if variable("PGREQUIRESSL").is_some_and(|value| value.starts_with('1')) => SslMode::Require,
            None if is_system => SslMode::VerifyFull,
            None => SslMode::Prefer,
        };
        let binding = choice("channel_binding", value("channel_binding", "PGCHANNELBINDING"), BINDINGS)?;
        let negotiation = value("sslnegotiation", "PGSSLNEGOTIATION");
        let is_direct = choice("sslnegotiation", negotiation, &[("postgres", false), ("direct", true)])?;
        let cert_mode = value("sslcertmode", "PGSSLCERTMODE");
        let sends_cert = choice("sslcertmode", cert_mode, &[("disable", false), ("allow", true)])?;
        let (cert, key) = (value("sslcert", "PGSSLCERT"), value("sslkey", "PGSSLKEY"));
        if is_system && mode != SslMode::VerifyFull {
            return Err("sslrootcert=system needs sslmode=verify-full".to_owned());
        }
        if is_direct == Some(true) && mode < SslMode::Require {
            return Err("sslnegotiation=direct needs sslmode=require, verify-ca or verify-full".to_owned());
        }
        if mode >= SslMode::Require
            && variable("PGSSLMINPROTOCOLVERSION").is_some_and(|value| value.eq_ignore_ascii_case("TLSv1.3"))
        {
            return Err("sequeld cannot enforce PGSSLMINPROTOCOLVERSION: unset it, and set \
                ssl_min_protocol_version in PostgreSQL"
                .to_owned());
        }
        Ok(Self {
            mode,
            binding: binding.unwrap_or(BindingMode::Prefer),
            is_direct: is_direct.unwrap_or(false),
            root,
            cert: file(cert, "postgresql.crt"),
            key: file(key, "postgresql.key"),
            sends_cert: sends_cert.unwrap_or(true),
            revocations: file(variable("PGSSLCRL").or_else(|| variable("PGSSLCRLDIR")), "root.crl"),
            variables,
            cache: Arc::default(),
        })
    }

    /// The variables that give PostgreSQL's programs the same parameters.
    pub(super) fn environment(&self) -> impl Iterator<Item = (&'static str, String)> {
        // Older programs do not derive the mode from `sslrootcert=system`.
        let mode = MODES.iter().find(|(_, mode)| *mode == self.mode).map(|(name, _)| (*name).to_owned());
        self.variables.iter().cloned().chain(mode.map(|mode| ("PGSSLMODE", mode)))
    }

    /// The client for the next connection. As in libpq, the files are looked for each time.
    pub(super) fn client(&self) -> Result<ClientTls, String> {
        let files = (self.existing_root()?, self.identity()?);
        let mut cache = self.cache.lock();
        if let Some((_, client)) = cache.as_ref().filter(|(known, _)| *known == files) {
            return Ok(client.clone());
        }
        let trust = match files.0.clone() {
            None => Trust::Anyone,
            Some(root) if root == Path::new(SYSTEM) => Trust::System,
            Some(root) if self.mode == SslMode::VerifyFull => Trust::Authority(root),
            // If the file exists, libpq verifies the chain in every mode.
            Some(root) => Trust::AuthorityWithoutName(root),
        };
        let client = ClientTls::for_postgresql(trust, files.1.clone()).map_err(|error| error.to_string())?;
        *cache = Some((files, client.clone()));
        Ok(client)
    }

    fn existing_root(&self) -> Result<Option<PathBuf>, String> {
        match &self.root {
            Some(root) if root == Path::new(SYSTEM) => Ok(Some(root.clone())),
            Some(root) if root.exists() => match self.revocations.as_ref().filter(|list| list.exists()) {
                Some(list) => Err(format!(
                    "sequeld cannot apply the revocation list {}: remove it, and replace the authority instead",
                    list.display()
                )),
                None => Ok(Some(root.clone())),
            },
            _ if self.mode < SslMode::VerifyCa => Ok(None),
            root => Err(format!(
                "the root certificate file {} does not exist: name the server's authority in sslrootcert, or \
                 use sslrootcert=system",
                root.as_deref().unwrap_or(Path::new("~/.postgresql/root.crt")).display()
            )),
        }
    }

    fn identity(&self) -> Result<Option<(PathBuf, PathBuf)>, String> {
        let Some(cert) = self.cert.as_ref().filter(|_| self.sends_cert) else { return Ok(None) };
        match fs::metadata(cert) {
            Ok(_) => {}
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            Err(error) => return Err(format!("cannot open the certificate {}: {error}", cert.display())),
        }
        let missing = || format!("the certificate {} has no private key: name it in sslkey", cert.display());
        let key = self.key.as_ref().ok_or_else(missing)?;
        let metadata = fs::metadata(key).map_err(|_| missing())?;
        // A key of root may be readable by its group.
        let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
        if metadata.mode() & forbidden != 0 {
            return Err(format!(
                "other users have access to the private key {}: chmod 600 it",
                key.display()
            ));
        }
        Ok(Some((cert.clone(), key.clone())))
    }
}

fn choice<T: Copy>(name: &str, value: Option<String>, choices: &[(&str, T)]) -> Result<Option<T>, String> {
    let Some(value) = value else { return Ok(None) };
    let found = choices.iter().find(|(known, _)| *known == value).map(|(_, choice)| Some(*choice));
    found.ok_or_else(|| {
        let names: Vec<&str> = choices.iter().map(|(known, _)| *known).collect();
        format!("{name}, or its PG… variable, must be one of {}", names.join(", "))
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::super::parameters::take;
    use super::*;

    /// `variables` is a list such as `PGSSLMODE=require HOME=/root`.
    fn options(text: &str, variables: &str) -> Result<TlsOptions, String> {
        let variable = |name: &str| {
            variables.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        };
        TlsOptions::new(&take(text, NAMES).1, &variable)
    }

    #[test]
    fn the_mode_is_chosen_as_in_libpq() {
        for (text, variables, expected) in [
            ("", "", Some(SslMode::Prefer)),
            ("", "PGSSLMODE=verify-ca", Some(SslMode::VerifyCa)),
            ("sslmode=allow", "PGSSLMODE=require", Some(SslMode::Allow)),
            ("sslmode=allow sslmode=require", "", Some(SslMode::Require)),
            ("", "PGREQUIRESSL=1", Some(SslMode::Require)),
            ("", "PGREQUIRESSL=1 PGSSLMODE=disable", Some(SslMode::Disable)),
            ("", "PGSSLROOTCERT=system", Some(SslMode::VerifyFull)),
            ("sslrootcert=./system", "", Some(SslMode::Prefer)),
            ("sslrootcert=system sslmode=verify-ca", "", None),
            ("sslnegotiation=direct", "", None),
            ("sslmode=Require", "", None),
            ("sslmode=''", "", None),
            ("channel_binding=yes", "", None),
            ("", "PGSSLCERTMODE=require", None),
            ("sslmode=require", "PGSSLMINPROTOCOLVERSION=TLSv1.3", None),
        ] {
            assert_eq!(options(text, variables).ok().map(|found| found.mode), expected, "{text} {variables}");
        }
    }

    #[test]
    fn the_default_files_count_once_they_exist() {
        let home = tempfile::tempdir().expect("a directory");
        let folder = home.path().join(".postgresql");
        let options = |text| options(text, &format!("HOME={}", home.path().display())).expect(text);
        let create = |name| fs::write(folder.join(name), "").map(|()| folder.join(name)).expect("a file");
        let (lax, strict) = (options("sslmode=require"), options("sslmode=verify-ca"));
        assert_eq!((lax.existing_root(), lax.identity()), (Ok(None), Ok(None)));
        assert!(strict.existing_root().expect_err("no file").contains("root.crt does not exist"));

        fs::create_dir(&folder).expect("a directory");
        let (root, cert) = (create("root.crt"), create("postgresql.crt"));
        assert_eq!(lax.existing_root(), Ok(Some(root)));
        assert!(lax.identity().expect_err("no key").contains("sslkey"));
        let key = create("postgresql.key");
        fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).expect("a mode");
        assert!(lax.identity().expect_err("a public key file").contains("chmod"));
        fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("a mode");
        assert_eq!(lax.identity(), Ok(Some((cert, key))));
        assert_eq!(options("sslcertmode=disable").identity(), Ok(None));

        create("root.crl");
        assert!(strict.existing_root().expect_err("a list").contains("revocation list"));
    }
}
