//! The Debian package, built from the programs under test and installed outside the checkout.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::{brokerd_binary, keeperd_binary, kvctl_binary, kvd_binary, sequeld_binary};
use quorumkv_tests::command::run;
use quorumkv_tests::server::PROGRAMS as SERVERS;

const PACKAGE_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scripts/package");
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/installation");

/// Longer than a script takes on a slow machine, in seconds.
const TIMEOUT: &str = "600";

#[test]
fn the_debian_package_installs_runs_upgrades_and_purges() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (package, root) = (build(folder.path())?, folder.path().join("root"));
    fs::create_dir_all(root.join("var/lib/dpkg"))?;
    run(dpkg(&root).arg("--install").arg(&package))?;
    let depends = run(Command::new("dpkg-deb").arg("--field").arg(&package).arg("Depends"))?;
    ensure!(depends.contains("libc6 (>= "), "{depends}");

    for program in SERVERS.into_iter().chain(["kvctl"]) {
        check_man_pages(&root, program).context(program)?;
        check_completions(&root, program).context(program)?;
    }
    check_units(&root)?;
    for file in ["doc/quorumkv/docs/operate/alerts.md", "quorumkv/monitoring/alerts.yml"] {
        ensure!(root.join("usr/share").join(file).is_file(), "{file} is missing");
    }
    run_isolated("quick_starts.sh", &root.join("usr/bin"))?;
    run_isolated("services.sh", &root)?;
    ensure!(!root.join("usr/bin/etcd").exists(), "the package displaces etcd");
    run_isolated("as_etcd.sh", &root)?;

    let settings = root.join("etc/quorumkv/kvd.toml");
    fs::write(&settings, "port = 5005\n")?;
    run(dpkg(&root).arg("--install").arg(&package))?;
    assert_eq!(fs::read_to_string(&settings)?, "port = 5005\n", "an upgrade keeps edited settings");
    run(dpkg(&root).args(["--purge", "quorumkv"]))?;
    ensure!(!root.join("usr").exists() && !settings.exists(), "a purge has left files");
    Ok(())
}

/// Builds the package in `folder`.
fn build(folder: &Path) -> Result<PathBuf> {
    let binaries = folder.join("binaries");
    fs::create_dir(&binaries)?;
    for (name, binary) in [
        ("kvd", kvd_binary()?),
        ("kvctl", kvctl_binary()?),
        ("keeperd", keeperd_binary()?),
        ("brokerd", brokerd_binary()?),
        ("sequeld", sequeld_binary()?),
    ] {
        symlink(fs::canonicalize(binary)?, binaries.join(name))?;
    }
    let mut script = Command::new(PACKAGE_SCRIPT);
    script.arg("--uncompressed").arg("--binaries").arg(binaries).arg("--output").arg(folder);
    Ok(run(&mut script)?.trim_end().into())
}

/// dpkg for a root with a database of its own, which knows no libc and has no shell.
fn dpkg(root: &Path) -> Command {
    let mut dpkg = Command::new("dpkg");
    dpkg.arg(format!("--root={}", root.display())).arg(format!("--log={}/dpkg.log", root.display()));
    // Slim images configure dpkg to leave out documentation.
    dpkg.args(["--force-depends", "--force-script-chrootless", "--force-unsafe-io", "--path-include=*"]);
    dpkg
}

/// The program and each command in its help have a page, which groff formats as ASCII without a warning.
fn check_man_pages(root: &Path, program: &str) -> Result<()> {
    let help = run(Command::new(root.join("usr/bin").join(program)).arg("--help"))?;
    let list = help.split_once("\nCommands:\n").context("the help lists no commands")?.1;
    let lines = list.lines().take_while(|line| !line.is_empty());
    let commands = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let commands = commands.filter(|command| !["", "help"].contains(command));
    let names = [program.to_owned()].into_iter().chain(commands.map(|name| format!("{program}-{name}")));
    let mut format = Command::new("bash");
    format.args(["-o", "pipefail", "-c", r#"zcat "$@" | groff -k -man -Tascii -P-cbou -wmac 2>&1"#, "-"]);
    format.args(names.map(|name| format!("{name}.1.gz"))).current_dir(root.join("usr/share/man/man1"));
    let text = run(&mut format)?;
    ensure!(!text.contains("troff:"), "{text}");
    let variable = format!("{}_SECURE", program.to_uppercase());
    let example = format!("  {program} completions bash >");
    ensure!(text.contains(&variable) && text.contains(&example), "{text}");
    Ok(())
}

/// bash completes a flag, and the other shells have their scripts.
fn check_completions(root: &Path, program: &str) -> Result<()> {
    let share = root.join("usr/share");
    let complete = format!(
        "source bash-completion/completions/{program}; COMP_WORDS=({program} --tls-k); COMP_CWORD=1; \
         _{program} {program} --tls-k {program}; echo \"${{COMPREPLY[*]}}\""
    );
    assert_eq!(run(Command::new("bash").args(["-c", &complete]).current_dir(&share))?, "--tls-key\n");
    for file in
        [format!("zsh/vendor-completions/_{program}"), format!("fish/vendor_completions.d/{program}.fish")]
    {
        ensure!(fs::read_to_string(share.join(&file))?.contains("tls-key"), "{file} lacks a flag");
    }
    Ok(())
}

/// systemd accepts every line of the units, and finds their programs.
fn check_units(root: &Path) -> Result<()> {
    let mut verify = Command::new("systemd-analyze");
    // The units of the system, such as sysinit.target, are not in this root.
    verify.args(["verify", "--recursive-errors=no"]).arg(format!("--root={}", root.display()));
    verify.args(SERVERS.map(|server| root.join(format!("usr/lib/systemd/system/{server}.service"))));
    let output = verify.output().context("run systemd-analyze")?;
    let findings = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && !findings.contains(".service"), "{findings}");
    Ok(())
}

/// Runs a script in namespaces of its own: the default ports are free there, and no process outlives it.
fn run_isolated(script: &str, argument: &Path) -> Result<()> {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", TIMEOUT, "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]);
    run(command.arg("bash").arg(Path::new(SCRIPTS).join(script)).arg(argument)).map(drop)
}
