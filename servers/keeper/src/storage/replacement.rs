//! Replaces the identity and the data of a directory in one step.
//!
//! The new content is prepared in `.staged`. Renaming that to `.committed` is the commit point. Then the entries
//! are exchanged one by one, at the next start if need be. The old ones become `.superseded/N`, which is a
//! complete data directory. These names are hidden, so that they never keep a directory from counting as empty.

use std::fs;
use std::path::Path;

use super::convert::begin;
use super::directory::{DataDirectory, DirectoryError, LOG, SNAPSHOTS, io_error, write_format};
use super::disk::Faults;
use super::identity::IDENTITY;
use super::provenance::{PROVENANCE, RESCUED};
use super::{Directory, Identity, OpenError, Options};
use crate::core::ensemble::Provenance;
use crate::core::state::State;

const STAGED: &str = ".staged";
const COMMITTED: &str = ".committed";
const SUPERSEDED: &str = ".superseded";

/// The folder within the new content that collects the old. It is kept if it has the file `format`.
const OLD: &str = "old";

/// What becomes of the content that is replaced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Old {
    /// It is set aside.
    Keep,
    /// It is deleted, because it is empty, or a copy of imported or restored files.
    Discard,
}

impl Directory {
    /// Whether the server of this directory has given way to another, and has data that a rescue can still use.
    pub(crate) fn has_set_data_aside(dir: &Path) -> Result<bool, OpenError> {
        Ok(dir.join(SUPERSEDED).exists() && Provenance::read(dir)?.has_given_way)
    }
}

impl DataDirectory {
    /// Prepares new content, and changes nothing else.
    pub(super) fn stage(
        &self,
        options: &Options,
        identity: &Identity,
        provenance: &Provenance,
        state: &State,
        old: Old,
    ) -> Result<(), OpenError> {
        let (path, faults) = (self.path().join(STAGED), &options.faults);
        if path.exists() {
            fs::remove_dir_all(&path).map_err(io_error("remove", &path))?;
        }
        begin(&Self::open(&path, faults)?, options, state)?;
        faults.create_directory(&path.join(OLD)).map_err(io_error("create", &path))?;
        if old == Old::Keep {
            write_format(&path.join(OLD), faults)?;
        }
        provenance.write(&path, faults)?;
        Ok(identity.write(&path, faults)?)
    }

    /// The identity of the prepared content, if that is complete.
    pub(super) fn staged(&self) -> Result<Option<Identity>, DirectoryError> {
        Identity::read(&self.path().join(STAGED))
    }

    /// Puts the prepared content in place.
    pub(super) fn commit(&self, faults: &Faults) -> Result<(), DirectoryError> {
        rename(&self.path().join(STAGED), &self.path().join(COMMITTED), faults)?;
        self.finish_replacement(faults)
    }

    /// Completes a committed replacement, if there is one.
    pub(super) fn finish_replacement(&self, faults: &Faults) -> Result<(), DirectoryError> {
        let (here, new) = (self.path(), self.path().join(COMMITTED));
        if !new.exists() {
            return Ok(());
        }
        let old = new.join(OLD);
        if here.join(RESCUED).exists() {
            rename(&here.join(RESCUED), &old.join(RESCUED), faults)?;
        }
        for name in [LOG, SNAPSHOTS, PROVENANCE, IDENTITY].into_iter().filter(|name| new.join(name).exists())
        {
            if here.join(name).exists() {
                rename(&here.join(name), &old.join(name), faults)?;
            }
            rename(&new.join(name), &here.join(name), faults)?;
        }
        if old.join("format").exists() {
            let all = here.join(SUPERSEDED);
            faults.create_directory(&all).map_err(io_error("create", &all))?;
            let free = (1..u64::MAX).map(|number| all.join(number.to_string())).find(|path| !path.exists());
            let aside = free.expect("a directory has fewer entries");
            rename(&old, &aside, faults)?;
            tracing::info!(
                "set the old data aside in {}: delete that when it is no longer needed",
                aside.display()
            );
        }
        fs::remove_dir_all(&new).map_err(io_error("remove", &new))
    }
}

/// Moves an entry to another folder, durably in both.
fn rename(from: &Path, to: &Path, faults: &Faults) -> Result<(), DirectoryError> {
    let renamed = faults.rename(from, to).and_then(|()| faults.sync_directory(&from.with_file_name(".")));
    renamed.map_err(io_error("move", from))
}
