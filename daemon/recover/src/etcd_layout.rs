//! The `--data-dir` of `kvd etcd`, which has the node's directory two levels down.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use kvd_data_dir::DataDir;
use quorumkv_server::data_dir::Listing;

use crate::RecoverError;
use crate::target::{failed, sync};

const MEMBER: &str = "member";
const OWN: &str = "kvd";

/// The node's directory in a `--data-dir`.
pub(crate) fn inner(data_dir: &Path) -> PathBuf {
    data_dir.join(MEMBER).join(OWN)
}

/// Whether this is the `--data-dir` of a member.
pub(crate) fn is_data_dir(path: &Path) -> bool {
    !DataDir::exists(path) && DataDir::exists(&inner(path))
}

/// Checks that a new `--data-dir` has nothing beside the node's directory.
pub(crate) fn check_free(to: &Path) -> Result<(), RecoverError> {
    let has_more = |path: &Path, only: &str| {
        Listing::of(path).is_ok_and(|names| names.foreign(|name| name == only).is_some())
    };
    if has_more(to, MEMBER) || has_more(&to.join(MEMBER), OWN) {
        return Err(RecoverError::Occupied(to.to_owned()));
    }
    Ok(())
}

/// The directories that were created above the node's. Dropping this removes those that are empty.
#[derive(Debug)]
pub(crate) struct Parents(Vec<PathBuf>);

impl Parents {
    pub(crate) fn create(to: &Path) -> Result<Self, RecoverError> {
        let mut created = Self(Vec::new());
        for path in [to.to_owned(), to.join(MEMBER)] {
            if !path.is_dir() {
                DirBuilder::new().mode(0o700).create(&path).map_err(failed(&path))?;
                created.0.push(path.clone());
                sync(&path.join("..")).map_err(failed(&path))?;
            }
        }
        Ok(created)
    }
}

impl Drop for Parents {
    fn drop(&mut self) {
        for path in self.0.iter().rev() {
            let _ = fs::remove_dir(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use kvd_data_dir::Membership;
    use quorumkv_protocol::ClusterId;
    use quorumkv_protocol::membership::{Configuration, Member};

    use super::*;
    use crate::flags::RecoverFlags;

    #[test]
    fn the_data_dir_of_a_member_is_recovered_into_another() {
        let root = tempfile::tempdir().expect("a directory");
        let (old, to) = (root.path().join("old"), root.path().join("new"));
        fs::create_dir_all(old.join(MEMBER)).expect("created");
        let mut data_dir = DataDir::open(&inner(&old)).expect("opened");
        let member = Member { node: data_dir.identity().node, address: "n:1".to_owned() };
        let configuration = Configuration::first(vec![member]);
        data_dir.join(Membership { cluster: ClusterId::new(1), configuration }).expect("joined");
        let flags = RecoverFlags {
            directories: vec![old],
            to: to.clone(),
            address: "n:1".to_owned(),
            bump: None,
            dry_run: false,
            force: true,
            json: false,
        };
        assert!(matches!(crate::run(&flags), Err(RecoverError::InUse(_))));
        assert!(!to.exists(), "a failure leaves nothing");
        drop(data_dir);
        crate::run(&flags).expect("recovered");
        assert!(is_data_dir(&to));
        assert!(matches!(crate::run(&flags), Err(RecoverError::Occupied(_))));
    }
}
