//! Small file systems that run out of bytes, inodes or quota. They need root, and quotas need btrfs-progs.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

/// A file system that is mounted until this is dropped.
#[derive(Debug)]
pub struct Volume {
    path: PathBuf,
    _directory: TempDir,
}

impl Volume {
    /// A file system in memory, with mount options such as `size=100m`.
    pub fn tmpfs(options: &str) -> Result<Self> {
        Self::mount(tempfile::tempdir()?, &["-t", "tmpfs", "-o", options, "volume"])
    }

    /// A file system that reports gigabytes as free, and allows `limit`.
    pub fn with_quota(limit: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let image = directory.path().join("image");
        File::create(&image)?.set_len(2 << 30)?;
        run(Command::new("mkfs.btrfs").arg("-q").arg(&image))?;
        let volume = Self::mount(directory, &["-o", "loop", &image.to_string_lossy()])?;
        run(Command::new("btrfs").args(["quota", "enable"]).arg(&volume.path))?;
        run(Command::new("btrfs").args(["qgroup", "limit", limit]).arg(&volume.path))?;
        Ok(volume)
    }

    fn mount(directory: TempDir, arguments: &[&str]) -> Result<Self> {
        let path = directory.path().join("volume");
        fs::create_dir(&path)?;
        run(Command::new("mount").args(arguments).arg(&path))?;
        Ok(Self { path, _directory: directory })
    }

    /// The mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What takes the space, in KiB, for the message of a failure.
    #[must_use]
    pub fn usage(&self) -> String {
        let du = Command::new("du").args(["--all", "--threshold=1M"]).arg(&self.path).output();
        du.map_or_else(|error| error.to_string(), |du| String::from_utf8_lossy(&du.stdout).into_owned())
    }

    /// Appends all the space that is left to the file `other`, as another program might.
    pub fn take_all_bytes(&self) -> Result<()> {
        let mut file = File::options().create(true).append(true).open(self.path.join("other"))?;
        for size in [1 << 20, 4096] {
            while file.write_all(&vec![1; size]).is_ok() {}
        }
        Ok(())
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("umount").arg("--lazy").arg(&self.path)) {
            eprintln!("{error:#}");
        }
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
