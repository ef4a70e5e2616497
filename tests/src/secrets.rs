//! Searches what a run has written for secrets.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Result, ensure};
use memchr::memmem;

/// The files under `root` that contain one of `secrets`. The caller knows which of them may: the files that it
/// has put the secrets in.
///
/// # Errors
/// A file cannot be read, or there is none to search.
pub fn find_secrets(root: &Path, secrets: &[&str]) -> io::Result<Vec<PathBuf>> {
    let (mut pending, mut found, mut searched) = (vec![root.to_owned()], Vec::new(), 0);
    while let Some(path) = pending.pop() {
        let mut visit = || -> io::Result<()> {
            if path.is_dir() {
                pending.extend(fs::read_dir(&path)?.flatten().map(|entry| entry.path()));
            } else if path.is_file() {
                let bytes = fs::read(&path)?;
                found.extend(
                    secrets
                        .iter()
                        .any(|secret| memmem::find(&bytes, secret.as_bytes()).is_some())
                        .then(|| path.clone()),
                );
                searched += 1;
            }
            Ok(())
        };
        match visit() {
            // A running server deletes files.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }
    }
    found.sort();
    if searched == 0 {
        Err(io::Error::other(format!("there is no file under {}", root.display())))
    } else {
        Ok(found)
    }
}

/// Fails if [`find_secrets`] finds any.
///
/// # Errors
/// The message names the files.
pub fn ensure_no_secrets(root: &Path, secrets: &[&str]) -> Result<()> {
    let found = find_secrets(root, secrets)?;
    ensure!(found.is_empty(), "a secret is in {found:?}");
    Ok(())
}
