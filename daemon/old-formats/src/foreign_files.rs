//! Hides foreign entries from fjall while it opens a database.
//!
//! fjall lists its directories only then. For a name that it does not expect, it panics, reports corruption or
//! deletes the file. So such entries wait in `strays/`, and return afterwards. After a crash in between, they
//! return with the next start.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use kvd_state::OpenStateError;
use quorumkv_server::data_dir::{Listing, move_others};

/// The directory in a database in which the entries wait.
const HOLDING: &str = "strays";

/// A directory that fjall lists, relative to the database, and the names that are safe in it.
type Listed = (String, fn(&str) -> bool);

/// The hidden entries of a database. They return when this is dropped.
#[derive(Debug)]
pub(crate) struct HiddenFiles {
    database: PathBuf,
    listed: Vec<Listed>,
}

impl HiddenFiles {
    /// Hides the entries. It writes nothing if there are none.
    pub(crate) fn hide(database: &Path) -> Result<Self, OpenStateError> {
        let hidden = Self { database: database.to_owned(), listed: listed_directories(database) };
        for (directory, is_safe) in &hidden.listed {
            let path = database.join(directory);
            // A directory that is missing or unreadable is for fjall to report.
            if Listing::of(&path).is_ok() {
                move_others(&path, &hidden.holding(directory), is_safe)
                    .map_err(|source| OpenStateError::Io { path, source })?;
            }
        }
        Ok(hidden)
    }

    fn holding(&self, directory: &str) -> PathBuf {
        self.database.join(HOLDING).join(format!("from-{}", directory.replace('/', "-")))
    }
}

impl Drop for HiddenFiles {
    fn drop(&mut self) {
        for (directory, _) in &self.listed {
            let holding = self.holding(directory);
            if holding.exists()
                && let Err(error) = move_others(&holding, &self.database.join(directory), |_| false)
                    .and_then(|()| fs::remove_dir(&holding))
            {
                tracing::warn!("foreign entries stay in {}: {error}", holding.display());
            }
        }
        // It is usually absent, and has to stay if it is not empty.
        let _ = fs::remove_dir(self.database.join(HOLDING));
    }
}

fn listed_directories(database: &Path) -> Vec<Listed> {
    let mut listed: Vec<Listed> =
        vec![(String::new(), is_safe_beside_journals), ("keyspaces".into(), is_number)];
    for entry in fs::read_dir(database.join("keyspaces")).into_iter().flatten().flatten() {
        if let Some(number) = entry.file_name().to_str().filter(|name| is_number(name)) {
            listed.push((format!("keyspaces/{number}"), is_safe_beside_versions));
            listed.push((format!("keyspaces/{number}/tables"), is_number));
        }
    }
    listed
}

pub(crate) fn is_number(name: &str) -> bool {
    name.parse::<u64>().is_ok_and(|number| number.to_string() == name)
}

fn is_safe_beside_journals(name: &str) -> bool {
    let is_journal = |extension: &OsStr| extension.eq_ignore_ascii_case("jnl");
    !Path::new(name).extension().is_some_and(is_journal) || name.strip_suffix(".jnl").is_some_and(is_number)
}

/// fjall takes every file that begins with `v` for an old version.
fn is_safe_beside_versions(name: &str) -> bool {
    name.strip_prefix('v').is_none_or(is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strays_are_hidden_and_return_even_after_a_crash() {
        let own = ["0.jnl", "version", "keyspaces/1/v3", "keyspaces/1/current", "keyspaces/1/tables/7"];
        let strays = ["._0.jnl", "keyspaces/.snapshot", "keyspaces/1/v3~", "keyspaces/1/tables/.nfs0001"];
        let database = tempfile::tempdir().unwrap();
        let exists = |name: &&str| database.path().join(name).exists();
        fs::create_dir_all(database.path().join("keyspaces/1/tables")).unwrap();
        own.iter().chain(&strays).for_each(|name| fs::write(database.path().join(name), "").unwrap());

        std::mem::forget(HiddenFiles::hide(database.path()).unwrap());
        assert!(own.iter().all(exists) && !strays.iter().any(exists));
        // The program that made one makes it again.
        fs::write(database.path().join(strays[1]), "").unwrap();
        drop(HiddenFiles::hide(database.path()).unwrap());
        assert!(exists(&"keyspaces/.snapshot~"));
        assert!(own.iter().chain(&strays).all(exists) && !exists(&HOLDING));
    }
}
