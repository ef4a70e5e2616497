//! The peer URLs that the list of members has for this member. As in etcd, the `--initial-…` flags count only
//! until there is such a list.

use std::io;
use std::path::Path;

use kvd_etcd_files::Member;
use quorumkv_files::checksum::{self, Condition};
use quorumkv_files::create_directory;
use quorumkv_server::data_dir::{read_checked, write_checked};

use crate::config::Config;
use crate::url::{Url, texts};

/// Has one URL a line, first the one with the member's address. That is needed before the log is open.
const FILE: &str = "member/kvd.peer-urls";

/// Records the URLs in etcd's data directory. A failure is logged.
pub(crate) fn record(dir: &Path, urls: &[Url]) {
    if let Err(error) = write(dir, &(texts(urls).join("\n") + "\n")) {
        tracing::warn!("cannot record this member's peer URLs in {}: {error}", dir.display());
    }
}

/// Puts the URLs in etcd's data in the place of those from the flags. `own` is this member's id there.
pub(crate) fn adopt(config: &mut Config, own: u64, members: &[Member]) {
    let Some((mode, peers)) = config.etcd_mode.as_mut().zip(config.peers.as_mut()) else { return };
    if peers.force_new_cluster {
        return;
    }
    for member in members {
        let mut listed = member.peer_urls.clone();
        listed.sort();
        let urls = secured(Url::all(&listed), !mode.peer_port.has_plain());
        if let Some(first) = urls.first().filter(|_| member.id == own) {
            (config.advertise, peers.peer_urls) = (first.address.clone(), texts(&urls));
            peers.etcd_dir.iter().for_each(|dir| record(dir, &urls));
        }
        mode.peer_port.first_members.push(urls);
    }
}

/// The recorded URLs; none if there is no usable record. The list of members then renews it.
pub(super) fn recall(dir: &Path) -> Vec<Url> {
    String::from_utf8_lossy(&read_checked(&dir.join(FILE)).unwrap_or_default())
        .lines()
        .filter_map(|url| url.parse().ok())
        .collect()
}

/// For a member that listens only with TLS, plain URLs are from before the cluster had it.
pub(super) fn secured(mut urls: Vec<Url>, has_only_tls: bool) -> Vec<Url> {
    if has_only_tls && urls.iter().all(|url| !url.is_tls) {
        urls.iter_mut().for_each(|url| url.is_tls = true);
    }
    urls
}

fn write(dir: &Path, text: &str) -> io::Result<()> {
    let path = dir.join(FILE);
    if checksum::read(&path)
        .is_ok_and(|it| it.condition == Condition::Intact && it.content == text.as_bytes())
    {
        return Ok(());
    }
    create_directory(&dir.join("member"))?;
    write_checked(&path, text.as_bytes())
}
