//! Data directories: entries that other programs put there, and who can read the data.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};
use quorumkv_tests::server::{PROGRAMS, Server};

/// The servers with a data directory, and the file that identifies it.
const IDENTITIES: [(&str, &str); 3] =
    [("kvd", "node.json"), ("keeperd", "format"), ("brokerd", "broker.json")];

/// A directory and everything below it.
fn tree(path: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = vec![path.to_owned()];
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            paths.extend(tree(&entry?.path())?);
        }
    }
    Ok(paths)
}

/// Puts foreign entries into every directory, and backups beside every file. Returns the new files.
fn litter(data_dir: &Path) -> Result<Vec<PathBuf>> {
    let mut strays = Vec::new();
    for path in tree(data_dir)? {
        if path.is_dir() {
            let names = [".DS_Store", ".nfs0001", "notes.txt", ".snapshot/hourly.0", "lost+found/#12"];
            strays.extend(names.map(|name| path.join(name)));
        } else {
            let name = path.file_name().context("a name")?.display();
            strays.extend([format!("{name}~"), format!("._{name}")].map(|name| path.with_file_name(name)));
        }
    }
    for stray in &strays {
        fs::create_dir_all(stray.parent().context("a directory")?)?;
        fs::write(stray, "foreign")?;
    }
    Ok(strays)
}

#[tokio::test]
async fn foreign_entries_anywhere_in_a_data_directory_are_ignored_and_kept() -> Result<()> {
    for program in PROGRAMS {
        let mut server = Server::prepare(program)?;
        server.start(|_| ()).await?;
        if program == "kvd" {
            server.kv_client().put("key", "value").await?;
        }
        ensure!(server.stop().await?.success());
        let strays = litter(&server.data_dir())?;
        server.start(|_| ()).await?;
        if program == "kvd" {
            let got = server.kv_client().get("key").await?;
            ensure!(got.value.context("the key is gone")?.value == "value");
        }
        ensure!(server.stop().await?.success());
        for stray in strays {
            ensure!(
                fs::read(&stray).is_ok_and(|content| content == b"foreign"),
                "{} is gone",
                stray.display()
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_fresh_volume_counts_as_empty_and_a_refusal_names_what_else_is_there() -> Result<()> {
    for (program, identity) in IDENTITIES {
        let mut server = Server::prepare(program)?;
        let data_dir = server.data_dir();
        for name in ["lost+found", ".snapshot", "photos"] {
            fs::create_dir_all(data_dir.join(name))?;
        }
        server.spawn(0o022, |_| ())?;
        let (status, log) = (server.wait_exit().await?, server.log());
        ensure!(
            status.code() == Some(1) && log.contains(r#"holds "photos";"#) && log.contains(identity),
            "{log}"
        );
        ensure!(fs::read_dir(&data_dir)?.count() == 3, "{program} has added something");

        fs::remove_dir(data_dir.join("photos"))?;
        server.start(|_| ()).await?;
        ensure!(data_dir.join(identity).exists());
    }
    Ok(())
}

fn mode(path: &Path) -> Result<u32> {
    Ok(fs::metadata(path)?.permissions().mode() & 0o777)
}

#[tokio::test]
async fn new_files_are_private_and_an_existing_directory_keeps_its_mode() -> Result<()> {
    for (program, exists) in
        [("kvd", false), ("kvd", true), ("keeperd", false), ("brokerd", false), ("sequeld", true)]
    {
        let mut server = Server::prepare(program)?;
        let data_dir = server.data_dir();
        if exists {
            fs::create_dir_all(&data_dir)?;
            fs::set_permissions(&data_dir, Permissions::from_mode(0o750))?;
        }
        server.spawn(0o000, |_| ())?;
        server.wait_ready().await?;
        ensure!(server.stop().await?.success());
        ensure!(mode(&data_dir)? == if exists { 0o750 } else { 0o700 }, "the directory of {program}");
        let created = &tree(&data_dir)?[1..];
        ensure!(!created.is_empty());
        for path in created {
            let mode = mode(path)?;
            ensure!(
                mode == if path.is_dir() { 0o700 } else { 0o600 },
                "{} has mode {mode:o}",
                path.display()
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_stricter_umask_stays() -> Result<()> {
    let mut server = Server::prepare("sequeld")?;
    // It creates the lock file whether or not it can write its database afterwards.
    server.spawn(0o277, |_| ())?;
    let lock = server.data_dir().join("test.db.sequel-lock");
    let mode = wait_until(WAIT_TIMEOUT, "the lock file exists", async || mode(&lock)).await?;
    ensure!(mode == 0o400, "the lock file has mode {mode:o}");
    Ok(())
}

#[tokio::test]
async fn a_tilde_is_the_home_directory_in_files_variables_and_flags() -> Result<()> {
    for program in PROGRAMS {
        let mut server = Server::prepare(program)?;
        let [home, settings, tilde] =
            ["home", "settings.toml", "~"].map(|name| server.data_dir().with_file_name(name));
        fs::create_dir_all(home.join("data"))?;
        fs::write(&settings, fs::read_to_string(&settings)?.replace("'data", "'~/data"))?;
        server
            .start(|command| {
                command.env("HOME", &home).env("KVD_AUDIT_LOG", "~/audit");
                command.args((program != "kvd").then_some("--audit-log=~/audit"));
            })
            .await?;
        ensure!(
            tree(&home.join("data"))?.len() > 1 && home.join("audit").exists() && !tilde.exists(),
            "{program}"
        );
    }
    Ok(())
}
