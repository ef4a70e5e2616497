//! Finds the programs to test. This crate cannot depend on them, so they are built on demand.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use parking_lot::Mutex;

use crate::command::run;

/// The variable that names the `kvd` to test, instead of the one of this workspace.
pub const KVD_VARIABLE: &str = "KVD_BIN";
/// The variable that names the `kvctl` to test, instead of the one of this workspace.
pub const KVCTL_VARIABLE: &str = "KVCTL_BIN";
/// The variable that names the `keeperd` to test, instead of the one of this workspace.
pub const KEEPERD_VARIABLE: &str = "KEEPERD_BIN";

/// The variable by which `scripts/test` says that it has built the programs, so that no test calls cargo.
const BUILT_VARIABLE: &str = "KV_TEST_BUILT";

/// A program, and the variable that names another build of it.
type Program = (&'static str, &'static str);

/// Built together, so that no test waits for the compiler while a timeout runs.
const CLUSTER: [Program; 3] =
    [("kvd", KVD_VARIABLE), ("kvctl", KVCTL_VARIABLE), ("keeperd", KEEPERD_VARIABLE)];

/// The `kvd` to test. Like the functions below, it blocks while the program is built, which happens once in a
/// process.
///
/// # Errors
/// It does not compile.
pub fn kvd_binary() -> Result<PathBuf> {
    find("kvd", &CLUSTER)
}

/// The `kvctl` to test.
pub fn kvctl_binary() -> Result<PathBuf> {
    find("kvctl", &CLUSTER)
}

/// The `keeperd` to test.
pub fn keeperd_binary() -> Result<PathBuf> {
    find("keeperd", &[("keeperd", KEEPERD_VARIABLE)])
}

/// The `brokerd` to test.
pub fn brokerd_binary() -> Result<PathBuf> {
    find("brokerd", &[("brokerd", "BROKER_BIN")])
}

/// The `sequeld` to test.
pub fn sequeld_binary() -> Result<PathBuf> {
    find("sequeld", &[("sequeld", "SEQUEL_BIN")])
}

/// A `kvd` in which a deliberate bug can be switched on by the variable `QUORUMKV_MUTANT`.
pub fn mutant_binary() -> Result<PathBuf> {
    Ok(example_directory(&["kvd-mutant"])?.join("kvd-mutant"))
}

/// The directory with these examples of the workspace, which are built first.
pub fn example_directory(names: &[&str]) -> Result<PathBuf> {
    Ok(build("--example", names)?.join("examples"))
}

/// Finds the program `name`, building its whole group if needed. Cargo's lock serialises concurrent builds.
fn find(name: &str, group: &[Program]) -> Result<PathBuf> {
    static FOUND: Mutex<BTreeMap<&str, PathBuf>> = Mutex::new(BTreeMap::new());
    let mut found = FOUND.lock();
    found.extend(group.iter().filter_map(|&(name, variable)| Some((name, env::var_os(variable)?.into()))));
    if !found.contains_key(name) {
        let missing: Vec<&str> =
            group.iter().map(|&(name, _)| name).filter(|name| !found.contains_key(name)).collect();
        let folder = build("--bin", &missing)?;
        found.extend(missing.into_iter().map(|name| (name, folder.join(name))));
    }
    Ok(found[name].clone())
}

/// Builds targets of one kind with the profile and target directory of the running test. Returns the profile's
/// directory.
fn build(kind: &str, names: &[&str]) -> Result<PathBuf> {
    let executable = env::current_exe()?;
    let layout = Layout::of(&executable).with_context(|| {
        format!(
            "{executable:?} is in no directory of cargo's: set KVD_BIN and KVCTL_BIN to the binaries to test"
        )
    })?;
    if env::var_os(BUILT_VARIABLE).is_some() {
        return Ok(layout.folder);
    }
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["build", "--quiet", "--profile", &layout.profile]);
    command.arg("--workspace");
    // Dependencies keep the features of the test build. Optimised programs are built as for users.
    if layout.profile == "dev" {
        command.arg("--features=quorumkv-test-features/all");
    }
    command.args(names.iter().flat_map(|name| [kind, name]));
    command.arg("--target-dir").arg(&layout.target);
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    // Cargo sets these for the test alone. Build scripts watch them, so all would be
    // compiled again.
    let is_of_test =
        |name: &str| ["CARGO_MANIFEST_", "CARGO_PKG_", "OUT_DIR"].iter().any(|start| name.starts_with(start));
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_of_test)) {
        command.env_remove(name);
    }
    run(&mut command)?;
    Ok(layout.folder)
}

/// Cargo's layout: a test is `<target>/<folder>/deps/<test>-<hash>`, and programs are in `<target>/<folder>`.
#[derive(PartialEq, Eq, Debug)]
struct Layout {
    target: PathBuf,
    folder: PathBuf,
    profile: String,
}

impl Layout {
    fn of(executable: &Path) -> Option<Self> {
        let own = executable.parent()?;
        let is_below = own.ends_with("deps") || own.ends_with("examples");
        let folder = if is_below { own.parent()? } else { own };
        // Cargo marks its directories.
        if !is_below && !folder.join(".cargo-lock").exists() {
            return None;
        }
        let name = folder.file_name()?.to_str()?;
        // The one profile whose folder has another name.
        let profile = if name == "debug" { "dev" } else { name };
        let target = folder.parent()?.to_owned();
        Some(Self { target, folder: folder.to_owned(), profile: profile.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_a_test_gives_its_profile() {
        let layout = Layout::of(Path::new("/t/debug/deps/scenarios-0123")).unwrap();
        assert_eq!(
            layout,
            Layout { target: "/t".into(), folder: "/t/debug".into(), profile: "dev".to_owned() }
        );
        assert_eq!(Layout::of(Path::new("/t/release/deps/x-1")).unwrap().profile, "release");
        assert_eq!(Layout::of(Path::new("/usr/bin/x")), None);
    }
}
