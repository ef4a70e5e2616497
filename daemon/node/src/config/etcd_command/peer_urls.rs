//! The peer URLs that a member had at earlier starts. etcd needs the `--initial-…` flags only once, so operators
//! remove them.

use std::path::Path;
use std::{fs, io};

use kvd_etcd_files::{Directory, Paths};
use quorumkv_files::create_directory;
use quorumkv_server::data_dir::write_atomic;

/// Has one URL a line. The address is needed before the log is open, so it cannot come from there.
const FILE: &str = "member/kvd.peer-urls";

/// Records the URLs in etcd's data directory.
pub(crate) fn record(dir: &Path, urls: &[String]) -> io::Result<()> {
    let (path, text) = (dir.join(FILE), urls.join("\n") + "\n");
    if fs::read_to_string(&path).is_ok_and(|recorded| recorded == text) {
        return Ok(());
    }
    create_directory(&dir.join("member"))?;
    write_atomic(&path, text.as_bytes())
}

/// The recorded URLs, or else those in etcd's data. The conversion reports what is wrong with that.
pub(super) fn recall(dir: &Path, wal_dir: Option<&Path>) -> Option<Vec<String>> {
    if let Ok(text) = fs::read_to_string(dir.join(FILE)) {
        return Some(text.lines().map(str::to_owned).collect());
    }
    let paths = Paths::find(dir, wal_dir).ok()??;
    let directory = Directory::open(&paths).ok()?;
    let own = directory.members.iter().find(|member| member.id == directory.member)?;
    // Nobody connects to a sole member, so its URL is often outdated.
    (directory.members.len() > 1).then(|| own.peer_urls.clone())
}
