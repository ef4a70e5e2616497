//! The variables with which Bitnami's image of etcd closes a cluster.

use std::path::Path;

use quorumkv_secure::{Secret, read_text};

use super::error::CommandError;
use super::given::Variables;

const PASSWORD: &str = "ETCD_ROOT_PASSWORD";
const PASSWORD_FILE: &str = "ETCD_ROOT_PASSWORD_FILE";
pub(crate) const ALLOW_OPEN: &str = "ALLOW_NONE_AUTHENTICATION";

/// The variables of this module that look like those of a flag.
pub(super) const VARIABLES: [&str; 2] = [PASSWORD, PASSWORD_FILE];

/// The password of `root`, if the cluster has to require logins. As in that image, the file takes precedence.
pub(super) fn password(variables: &Variables) -> Result<Option<Secret>, CommandError> {
    let get = |name: &str| variables.get(name).filter(|value| !value.is_empty());
    let refused = |variable: &str, problem: &str| {
        Err(CommandError::Variable { variable: variable.to_owned(), problem: problem.to_owned() })
    };
    let is_yes = |value: &String| ["yes", "true", "1"].iter().any(|yes| value.eq_ignore_ascii_case(yes));
    match (get(PASSWORD_FILE), get(PASSWORD)) {
        (Some(path), _) => match read_text(Path::new(path))?.trim_end_matches(['\r', '\n']) {
            "" => refused(PASSWORD_FILE, "the file is empty: write root's password into it"),
            password => Ok(Some(Secret::new(password))),
        },
        (None, Some(password)) => Ok(Some(Secret::new(password))),
        (None, None) if get(ALLOW_OPEN).is_none_or(is_yes) => Ok(None),
        (None, None) => refused(ALLOW_OPEN, "it asks for logins: set ETCD_ROOT_PASSWORD too"),
    }
}
