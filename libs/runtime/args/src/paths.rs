//! The home directory in paths that no shell has expanded: those of files, variables and `--flag=~/d`.

use std::any::TypeId;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, Command};
use thiserror::Error;

/// The first components that stand for the home directory.
const HOME: [&[u8]; 3] = [b"~", b"$HOME", b"${HOME}"];

/// Why a path is refused.
#[derive(Debug, PartialEq, Eq, Error)]
pub enum PathError {
    /// The process has no home directory.
    #[error("the home directory is unknown: set HOME, or write the full path")]
    NoHome,
    /// The path begins with `~NAME/`.
    #[error("~NAME is not expanded: write the full path, or begin with ./ for a folder of that name")]
    OtherUser,
    /// Both readings of the path have data.
    #[error("both {expanded} and {literal} exist: write the full path of the one that you mean")]
    Ambiguous {
        /// The path in the home directory.
        expanded: PathBuf,
        /// The path in the working directory.
        literal: PathBuf,
    },
}

/// Replaces a leading `~` or `$HOME`. Released builds took those for the name of a folder, so what is stored there
/// stays in use, and `warn` is told.
///
/// # Errors
/// See [`PathError`].
pub fn expand(path: &Path, warn: fn(&str)) -> Result<PathBuf, PathError> {
    expand_in(path, std::env::home_dir(), &std::env::current_dir().unwrap_or_default(), warn)
}

/// Makes all paths of a command and of its subcommands [expand].
#[must_use]
pub fn expanding(command: Command, warn: fn(&str)) -> Command {
    let parser = PathBufValueParser::new().try_map(move |path| expand(&path, warn));
    command
        .mut_args(|arg| if is_path(&arg) { arg.value_parser(parser.clone()) } else { arg })
        .mut_subcommands(|command| expanding(command, warn))
}

/// Whether the value of an argument is a path.
#[must_use]
pub fn is_path(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<PathBuf>()
}

fn expand_in(
    path: &Path,
    home: Option<PathBuf>,
    current: &Path,
    warn: impl FnOnce(&str),
) -> Result<PathBuf, PathError> {
    let bytes = path.as_os_str().as_bytes();
    let (first, rest) = bytes.split_at(bytes.iter().position(|&byte| byte == b'/').unwrap_or(bytes.len()));
    if !HOME.contains(&first) {
        let is_user =
            first.starts_with(b"~") && !rest.is_empty() && !current.join(OsStr::from_bytes(first)).exists();
        return if is_user { Err(PathError::OtherUser) } else { Ok(path.to_owned()) };
    }
    let expanded = home.filter(|home| home.is_absolute()).map(|mut home| {
        home.as_mut_os_string().push(OsStr::from_bytes(rest));
        home
    });
    let literal = current.join(path);
    if !has_data(&literal) {
        return expanded.ok_or(PathError::NoHome);
    }
    match expanded.filter(|expanded| has_data(expanded)) {
        Some(expanded) if expanded.canonicalize().ok() == literal.canonicalize().ok() => Ok(expanded),
        Some(expanded) => Err(PathError::Ambiguous { expanded, literal }),
        None => {
            warn(&format!(
                "{} is taken as {}, which exists, and not as a path in the home directory: write that full path, \
                 or move the data while nothing uses it",
                path.display(),
                literal.display()
            ));
            Ok(literal)
        }
    }
}

/// Whether it exists, and is not an empty directory.
fn has_data(path: &Path) -> bool {
    path.read_dir().map_or_else(|_| path.exists(), |mut entries| entries.next().is_some())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_the_first_component_stands_for_the_home_directory() {
        let current = tempfile::tempdir().unwrap();
        let expand = |path: &str, home: Option<&str>| {
            expand_in(path.as_ref(), home.map(PathBuf::from), current.path(), |text| panic!("{text}"))
        };
        for path in ["~/d", "~//d", "$HOME/d", "${HOME}/d"] {
            assert_eq!(expand(path, Some("/h")), Ok("/h/d".into()));
            assert_eq!(expand(path, None), Err(PathError::NoHome));
        }
        assert_eq!(expand("~", Some("/h")), Ok("/h".into()));
        for path in ["./~/d", "a/~", "/~", "~draft.csv", "-"] {
            assert_eq!(expand(path, Some("/h")), Ok(path.into()));
        }
        assert_eq!(expand("~anna/d", Some("/h")), Err(PathError::OtherUser));
    }

    #[test]
    fn data_in_a_folder_named_tilde_is_not_abandoned() {
        let root = tempfile::tempdir().unwrap();
        let [home, expanded, literal] = ["home", "home/d", "~/d"].map(|path| root.path().join(path));
        let expand = || {
            let mut is_warned = false;
            (expand_in("~/d".as_ref(), Some(home.clone()), root.path(), |_| is_warned = true), is_warned)
        };
        fs::create_dir_all(&expanded).unwrap();
        fs::create_dir_all(&literal).unwrap();
        assert_eq!(expand(), (Ok(expanded.clone()), false));
        fs::write(literal.join("log"), "").unwrap();
        assert_eq!(expand(), (Ok(literal.clone()), true));
        fs::write(expanded.join("log"), "").unwrap();
        assert_eq!(expand().0, Err(PathError::Ambiguous { expanded, literal }));
    }
}
