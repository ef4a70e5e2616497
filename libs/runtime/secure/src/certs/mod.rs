//! Makes the certificates of a cluster, for `kvctl certs` and the `dev` commands.
//!
//! ```text
//! DIR/ca.pem       the authority of the nodes, which clients trust
//! DIR/authority/   the keys of both authorities; no server needs them
//! DIR/HOST/        ca.pem, cert.pem, key.pem, client-ca.pem, zookeeper.secret, revoked.pem
//! DIR/USER/        ca.pem, cert.pem, key.pem
//! ```
//!
//! Nodes and users have separate authorities, so a user's certificate never makes a node. Only [`renew`] and
//! [`revoke`] replace a file.

mod authority;
#[cfg(test)]
mod tests;

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorumkv_files::{LockedFile, create_private_directory, private, sync_parent};
use rcgen::KeyPair;
use thiserror::Error;
use tokio_rustls::rustls::pki_types::UnixTime;

use self::authority::{Authority, read_key};
use crate::files::{self, FileError};
use crate::identity::{Certificate, server_name};
use crate::pki::Fields;
use crate::secret::{Secret, check_user_name};
use crate::settings::{
    ADMIN, CA_FILE, CERT_FILE, CLIENT_CA_FILE, KEY_FILE, REVOKED_FILE, ZOOKEEPER_SECRET_FILE,
};

const AUTHORITY_FOLDER: &str = "authority";
const CA_KEY_FILE: &str = "ca-key.pem";
const CLIENT_CA_KEY_FILE: &str = "client-ca-key.pem";

/// The characters of a user's name that its folder's name does not have.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-').remove(b'@');

/// Why certificates were not made.
#[derive(Debug, Error)]
pub enum CertsError {
    /// A host or a user cannot have this name.
    #[error("{name:?} cannot be used: {rule}")]
    Name {
        /// The name.
        name: String,
        /// The rule that it breaks.
        rule: &'static str,
    },
    /// The directory has authorities already.
    #[error("{0} has certificates already: add to them with `kvctl certs node` or `kvctl certs client`")]
    Initialised(PathBuf),
    /// The directory has no authorities.
    #[error("there is no {0}: give the directory that `kvctl certs init` has made")]
    NoAuthority(PathBuf),
    /// A folder or file is in the way.
    #[error("{0} exists, and nothing is overwritten: move it away first, or run `kvctl certs renew`")]
    Exists(PathBuf),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A key or a signature cannot be made.
    #[error("cannot make a certificate: {0}")]
    Signing(#[from] rcgen::Error),
}

/// The folders of a cluster on this machine.
#[derive(Clone, Debug)]
pub struct LocalFolders {
    /// For every server. Its certificate names `localhost`, `127.0.0.1` and `::1`.
    pub node: PathBuf,
    /// For the administrator.
    pub admin: PathBuf,
}

/// Makes the authorities, a folder for each `HOST[,ALIAS]…`, and last one for the administrator. Returns the
/// folders.
///
/// # Errors
/// [`CertsError`]. After a bad name or an existing file, nothing has been written.
pub fn init(dir: impl AsRef<Path>, hosts: &[String]) -> Result<Vec<PathBuf>, CertsError> {
    let dir = dir.as_ref();
    let hosts = hosts.iter().map(|names| host_names(names)).collect::<Result<Vec<_>, _>>()?;
    if dir.join(AUTHORITY_FOLDER).exists() {
        return Err(CertsError::Initialised(dir.to_owned()));
    }
    let mut entries = vec![CA_FILE, ADMIN];
    for name in hosts.iter().map(|names| &names[0]) {
        if entries.contains(&&**name) {
            return Err(CertsError::Name { name: name.clone(), rule: "each host is given once" });
        }
        entries.push(name);
    }
    if let Some(path) = entries.iter().map(|name| dir.join(name)).find(|path| path.exists()) {
        return Err(CertsError::Exists(path));
    }
    let issuer = Issuer {
        dir: dir.to_owned(),
        nodes: Authority::generate("nodes")?,
        users: Authority::generate("users")?,
        zookeeper_secret: format!("{}\n", Secret::generate().expose()),
        revoked: None,
    };
    create_private_directory(dir).map_err(failed(dir))?;
    issuer.save()?;
    let nodes = hosts.iter().map(|names| issuer.add_node(names));
    nodes.chain(std::iter::once_with(|| issuer.add_user(ADMIN))).collect()
}

/// Adds a folder for `HOST[,ALIAS]…`, and returns it.
///
/// # Errors
/// [`CertsError`].
pub fn node(dir: impl AsRef<Path>, host: &str) -> Result<Vec<PathBuf>, CertsError> {
    Ok(vec![Issuer::read(dir.as_ref())?.add_node(&host_names(host)?)?])
}

/// Adds a folder for a user, and returns it. In its name, all but letters, digits and `._-@` are written as `%3A`.
///
/// # Errors
/// [`CertsError`].
pub fn client(dir: impl AsRef<Path>, user: &str) -> Result<Vec<PathBuf>, CertsError> {
    check_user_name(user).map_err(|rule| CertsError::Name { name: user.to_owned(), rule })?;
    Ok(vec![Issuer::read(dir.as_ref())?.add_user(user)?])
}

/// Replaces the certificate in every folder, and returns the folders. Keys stay, so that one file changes, and
/// that atomically.
///
/// # Errors
/// [`CertsError`]. After a folder that cannot be read, nothing has been written.
pub fn renew(dir: impl AsRef<Path>) -> Result<Vec<PathBuf>, CertsError> {
    let dir = dir.as_ref();
    let issuer = Issuer::read(dir)?;
    let folders = folders_with(dir, CERT_FILE)?;
    let certificates = folders.iter().map(|folder| issuer.reissue(folder)).collect::<Result<Vec<_>, _>>()?;
    for (folder, certificate) in folders.iter().zip(certificates) {
        let path = folder.join(CERT_FILE);
        LockedFile::replace(&path, certificate.as_bytes()).map_err(failed(&path))?;
    }
    Ok(folders)
}

/// Lists the certificate of a user or host as revoked in every host's folder, and returns those folders. Its own
/// folder is removed, so that the name can get a new key.
///
/// # Errors
/// [`CertsError`]. The command can then be repeated.
pub fn revoke(dir: impl AsRef<Path>, name: &str) -> Result<Vec<PathBuf>, CertsError> {
    let dir = dir.as_ref();
    let mut list = Issuer::read(dir)?.revoked.unwrap_or_default();
    let is_named = |folder: &PathBuf| {
        files::certificates(&folder.join(CERT_FILE))
            .is_ok_and(|chain| Certificate::parse(&chain[0]).common_name() == name)
    };
    let own = folders_with(dir, CERT_FILE)?.into_iter().find(is_named);
    let own = own.ok_or_else(|| CertsError::Name {
        name: name.to_owned(),
        rule: "no folder has a certificate of that name",
    })?;
    list += &files::read_text(&own.join(CERT_FILE))?;
    let mut servers = folders_with(dir, CLIENT_CA_FILE)?;
    servers.retain(|folder| *folder != own);
    for path in servers.iter().map(|folder| folder.join(REVOKED_FILE)) {
        LockedFile::replace(&path, list.as_bytes()).map_err(failed(&path))?;
    }
    fs::remove_dir_all(&own).map_err(failed(&own))?;
    servers.retain(|folder| !folder.ends_with(AUTHORITY_FOLDER));
    Ok(servers)
}

fn folders_with(dir: &Path, file: &str) -> Result<Vec<PathBuf>, CertsError> {
    let entries = fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut folders: Vec<PathBuf> = entries.map_err(failed(dir))?;
    folders.retain(|folder| folder.join(file).exists());
    folders.sort();
    Ok(folders)
}

/// Makes the certificates for a cluster on this machine, or renews those that are there.
///
/// # Errors
/// [`CertsError`].
pub fn ensure_local(dir: impl AsRef<Path>) -> Result<LocalFolders, CertsError> {
    let dir = dir.as_ref();
    match init(dir, &["localhost,127.0.0.1,::1".to_owned()]) {
        Err(CertsError::Initialised(_)) => renew(dir),
        made => made,
    }?;
    Ok(LocalFolders { node: dir.join("localhost"), admin: dir.join(ADMIN) })
}

/// Makes a self-signed certificate and its key, unless these files hold a pair that has not expired.
///
/// # Errors
/// A file cannot be written.
pub fn ensure_self_signed(cert: &Path, key: &Path, hosts: &[String], years: u16) -> Result<(), CertsError> {
    let expiry =
        files::certified_key(cert, key).ok().and_then(|pair| Some(Fields::parse(&pair.cert[0])?.not_after));
    if expiry.is_some_and(|expiry| expiry > UnixTime::now()) {
        return Ok(());
    }
    let pair = KeyPair::generate()?;
    for (path, content) in [(key, pair.serialize_pem()), (cert, authority::self_signed(hosts, years, &pair)?)]
    {
        if let Some(folder) = path.parent() {
            create_private_directory(folder).map_err(failed(folder))?;
        }
        // If the file stays, the write reports that.
        let _ = fs::remove_file(path);
        write_new(path, &content)?;
    }
    Ok(())
}

/// The content of `DIR/authority`.
struct Issuer {
    dir: PathBuf,
    nodes: Authority,
    users: Authority,
    zookeeper_secret: String,
    revoked: Option<String>,
}

impl Issuer {
    fn read(dir: &Path) -> Result<Self, CertsError> {
        let folder = dir.join(AUTHORITY_FOLDER);
        if !folder.try_exists().map_err(failed(&folder))? {
            return Err(CertsError::NoAuthority(folder));
        }
        Ok(Self {
            dir: dir.to_owned(),
            nodes: Authority::read(&folder.join(CA_FILE), &folder.join(CA_KEY_FILE))?,
            users: Authority::read(&folder.join(CLIENT_CA_FILE), &folder.join(CLIENT_CA_KEY_FILE))?,
            zookeeper_secret: files::read_text(&folder.join(ZOOKEEPER_SECRET_FILE))?,
            revoked: Some(folder.join(REVOKED_FILE))
                .filter(|it| it.exists())
                .map(|it| files::read_text(&it))
                .transpose()?,
        })
    }

    fn save(&self) -> Result<(), CertsError> {
        let keys = [(CA_KEY_FILE, &*self.nodes.key()), (CLIENT_CA_KEY_FILE, &self.users.key())];
        self.write_folder(AUTHORITY_FOLDER, &[&keys[..], &self.server_files()].concat())?;
        write_new(&self.dir.join(CA_FILE), &self.nodes.certificate)
    }

    fn server_files(&self) -> Vec<(&'static str, &str)> {
        let files =
            [(CLIENT_CA_FILE, &*self.users.certificate), (ZOOKEEPER_SECRET_FILE, &self.zookeeper_secret)];
        files.into_iter().chain(self.revoked.as_deref().map(|list| (REVOKED_FILE, list))).collect()
    }

    fn add_node(&self, names: &[String]) -> Result<PathBuf, CertsError> {
        let key = KeyPair::generate()?;
        let own =
            [(CERT_FILE, &*self.nodes.issue(&names[0], names, &key)?), (KEY_FILE, &key.serialize_pem())];
        self.write_folder(&names[0], &[&own[..], &self.server_files()].concat())
    }

    fn add_user(&self, name: &str) -> Result<PathBuf, CertsError> {
        let key = KeyPair::generate()?;
        self.write_folder(
            &utf8_percent_encode(name, ESCAPED).to_string(),
            &[(CERT_FILE, &self.users.issue(name, &[], &key)?), (KEY_FILE, &key.serialize_pem())],
        )
    }

    fn reissue(&self, folder: &Path) -> Result<String, CertsError> {
        let old = Certificate::parse(&files::certificates(&folder.join(CERT_FILE))?[0]);
        let authority = if old.hosts().is_empty() { &self.users } else { &self.nodes };
        authority.issue(old.common_name(), old.hosts(), &read_key(&folder.join(KEY_FILE))?)
    }

    /// Writes these files and `ca.pem` into a new folder.
    fn write_folder(&self, name: &str, files: &[(&str, &str)]) -> Result<PathBuf, CertsError> {
        let folder = self.dir.join(name);
        DirBuilder::new().mode(0o700).create(&folder).map_err(failed(&folder))?;
        sync_parent(&folder).map_err(failed(&folder))?;
        for (name, content) in files.iter().chain(&[(CA_FILE, &*self.nodes.certificate)]) {
            write_new(&folder.join(name), content)?;
        }
        Ok(folder)
    }
}

/// The names in `HOST[,ALIAS]…`; at least one.
fn host_names(list: &str) -> Result<Vec<String>, CertsError> {
    let check = |given: &str| {
        let refused = |rule| CertsError::Name { name: given.to_owned(), rule };
        if [AUTHORITY_FOLDER, ADMIN, CA_FILE].contains(&given) {
            return Err(refused("the directory has an entry of that name"));
        }
        let (wildcard, host) = given.strip_prefix("*.").map_or(("", given), |domain| ("*.", domain));
        let host = server_name(host)
            .ok_or_else(|| refused("a host is a DNS name or an IP address, without a port"))?;
        Ok(format!("{wildcard}{}", host.to_str()))
    };
    list.split(',').map(str::trim).map(check).collect()
}

fn write_new(path: &Path, content: &str) -> Result<(), CertsError> {
    let mut file = private().create_new(true).open(path).map_err(failed(path))?;
    let written = file.write_all(content.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| sync_parent(path)).map_err(failed(path))
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> CertsError {
    move |error| match error.kind() {
        io::ErrorKind::AlreadyExists => CertsError::Exists(path.to_owned()),
        _ => FileError::new(path, error).into(),
    }
}
