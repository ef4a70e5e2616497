//! Reads certificates, keys and secrets as people save them, and again when they change.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use ring::digest;
use thiserror::Error;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;

use crate::pki::algorithms::{KEYS, signing_key};
use crate::pki::{Authorities, Fields, Revocations};

/// How often files are checked for changes.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

const MAX_FILE_BYTES: u64 = 16 << 20;

const DAMAGED: &str = "a certificate in it is incomplete or damaged; copy it again";

/// A file cannot be used. The message never quotes its content.
#[derive(Debug, Error)]
#[error("cannot use {path}: {problem}")]
pub struct FileError {
    /// The file.
    pub path: PathBuf,
    /// What is wrong, and what to do.
    pub problem: String,
}

impl FileError {
    pub(crate) fn new(path: &Path, problem: impl std::fmt::Display) -> Self {
        Self { path: path.to_owned(), problem: problem.to_string() }
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("it is larger than 16 MiB"));
    }
    Ok(bytes)
}

/// A file as UTF-8, or in the encoding that its byte-order mark names. Other bytes become U+FFFD, because bundles of
/// certificates have comments in any encoding.
pub(crate) fn decode(path: &Path) -> Result<String, FileError> {
    let bytes = read(path).map_err(|error| FileError::new(path, error))?;
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned())
}

/// The text of a file in UTF-8, or in UTF-16 with a byte-order mark, as PowerShell redirects output.
///
/// # Errors
/// It cannot be read, is larger than 16 MiB, or is not text.
pub fn read_text(path: &Path) -> Result<String, FileError> {
    let text = decode(path)?;
    if text.contains('\0') {
        return Err(FileError::new(path, "it has a NUL byte, so it is not text: save it as UTF-8"));
    }
    Ok(text)
}

/// The lines of a text, which end with LF, CR LF or CR. Concatenated files have byte order marks within, and those
/// of DOS may end with Ctrl-Z.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.trim_end_matches('\u{1a}').lines().flat_map(|line| line.split('\r'));
    lines.map(|line| line.trim_start_matches('\u{feff}'))
}

/// PEM text without the indentation that it gets in YAML, and the byte order marks of concatenated files.
fn read_pem(path: &Path) -> Result<String, FileError> {
    let text = decode(path)?.replace('\u{feff}', "\n").replace("----------", "-----\n-----");
    Ok(lines(&text).flat_map(|line| [line.trim(), "\n"]).collect())
}

/// The certificates in a file; at least one.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    match CertificateDer::pem_slice_iter(read_pem(path)?.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.iter().any(|it| Fields::parse(it).is_none()) => Err(FileError::new(path, DAMAGED)),
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(FileError::new(
            path,
            "there is no certificate in it; it must be PEM in UTF-8, with a line -----BEGIN CERTIFICATE-----",
        )),
        Err(_) => Err(FileError::new(path, DAMAGED)),
    }
}

/// The authorities in a file.
pub(crate) fn authorities(path: &Path) -> Result<Authorities, FileError> {
    let certificates = certificates(path)?;
    let (count, authorities) = (certificates.len(), Authorities::new(certificates));
    if authorities.count() == count { Ok(authorities) } else { Err(FileError::new(path, DAMAGED)) }
}

pub(crate) fn system_authorities() -> Result<Authorities, FileError> {
    let roots = Authorities::new(rustls_native_certs::load_native_certs().certs);
    if roots.count() == 0 {
        let problem = "there are none; install the package ca-certificates, or name a file";
        return Err(FileError::new(Path::new("this machine's authorities"), problem));
    }
    Ok(roots)
}

/// The revocation lists in a file: several as PEM, or one as DER.
pub(crate) fn revocations(path: &Path) -> Result<Revocations, FileError> {
    let damaged = || FileError::new(path, "it is not a complete certificate revocation list, as PEM or DER");
    let text = read_pem(path)?;
    let lists = CertificateRevocationListDer::pem_slice_iter(text.as_bytes());
    let mut lists = lists.collect::<Result<Vec<_>, _>>().map_err(|_| damaged())?;
    let certificates = CertificateDer::pem_slice_iter(text.as_bytes());
    let certificates = certificates.collect::<Result<Vec<_>, _>>().map_err(|_| damaged())?;
    let mut revocations = Revocations::default();
    // Beside a list, a certificate is that of its issuer.
    if lists.is_empty() && !certificates.is_empty() {
        certificates.iter().try_for_each(|it| revocations.add_certificate(it)).ok_or_else(damaged)?;
    } else if lists.is_empty() {
        lists.push(read(path).map_err(|error| FileError::new(path, error))?.into());
    }
    lists.iter().try_for_each(|list| revocations.add(list)).ok_or_else(damaged)?;
    Ok(revocations)
}

pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let text = read_pem(path)?;
    if text.contains("ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(FileError::new(path, "the key has a passphrase; remove it with `openssl pkey`"));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
        FileError::new(
            path,
            "there is no complete private key in it; it must be PEM in UTF-8 (PKCS #8, PKCS #1 or SEC 1)",
        )
    })
}

/// A certificate chain with the key that belongs to it.
pub(crate) fn certified_key(cert: &Path, key: &Path) -> Result<Arc<CertifiedKey>, FileError> {
    let (chain, private) = (certificates(cert)?, private_key(key)?);
    let private =
        signing_key(&private).ok_or_else(|| FileError::new(key, format!("the key must be {KEYS}")))?;
    if private.public_key().as_deref() != Fields::parse(&chain[0]).map(|fields| fields.key.whole) {
        let problem = format!("it is not the key of the first certificate in {}", cert.display());
        return Err(FileError::new(key, problem));
    }
    Ok(Arc::new(CertifiedKey::new(chain, private)))
}

/// It is given the value that it would replace.
type Loader<T> = Box<dyn Fn(Option<&T>, &mut Option<FileError>) -> Result<T, FileError> + Send + Sync>;

/// A value that is made from files, and made again when they change.
pub(crate) struct Reloadable<T> {
    paths: Vec<PathBuf>,
    load: Loader<T>,
    /// The digest of the files at the last attempt, and whether that failed.
    seen: Mutex<(Vec<u8>, bool)>,
    current: RwLock<Arc<T>>,
}

impl<T> Reloadable<T> {
    pub(crate) fn new(
        paths: impl IntoIterator<Item = PathBuf>,
        load: impl Fn(Option<&T>) -> Result<T, FileError> + Send + Sync + 'static,
    ) -> Result<Self, FileError> {
        Self::in_parts(paths, move |previous, _| load(previous))
    }

    /// As [`Self::new`], but `load` may keep a part of the previous value. It then leaves the reason in its second
    /// argument, and the other parts take effect.
    pub(crate) fn in_parts(
        paths: impl IntoIterator<Item = PathBuf>,
        load: impl Fn(Option<&T>, &mut Option<FileError>) -> Result<T, FileError> + Send + Sync + 'static,
    ) -> Result<Self, FileError> {
        let paths: Vec<_> = paths.into_iter().collect();
        // The digest is taken first, so that a change during the load is noticed next time.
        let seen = Mutex::new((digest_of(&paths), false));
        Ok(Self { current: RwLock::new(Arc::new(load(None, &mut None)?)), paths, load: Box::new(load), seen })
    }

    pub(crate) fn get(&self) -> Arc<T> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Whether the files have changed. On an error, the previous value stays. The error is reported once, but
    /// the files are tried again, since a certificate may only have been too new.
    pub(crate) fn reload(&self) -> Result<bool, FileError> {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let now = digest_of(&self.paths);
        let (is_same, has_failed) = (seen.0 == now, seen.1);
        if is_same && !(has_failed && self.paths.iter().all(|path| path.is_file())) {
            return Ok(false);
        }
        let mut fault = None;
        match (self.load)(Some(&self.get()), &mut fault) {
            Ok(loaded) => *self.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded),
            Err(error) => fault = Some(error),
        }
        *seen = (now, fault.is_some());
        fault.map_or(Ok(true), |error| if is_same { Ok(false) } else { Err(error) })
    }
}

impl<T> std::fmt::Debug for Reloadable<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reloadable").field("paths", &self.paths).finish_non_exhaustive()
    }
}

/// Pipes are left out, since they can be read only once.
fn digest_of(paths: &[PathBuf]) -> Vec<u8> {
    let mut context = digest::Context::new(&digest::SHA256);
    for path in paths.iter().filter(|path| fs::metadata(path).is_ok_and(|found| found.is_file())) {
        context.update(&read(path).unwrap_or_default());
        context.update(&[0]);
    }
    context.finish().as_ref().to_vec()
}
