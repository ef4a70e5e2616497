//! ZooKeeper's four-letter words. A connection that begins with one gets a report about the server, in
//! ZooKeeper's format for monitoring tools, and is closed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use quorumkv_server::listener::ConnectionLimit;

use super::dates;
use super::tls::Handshakes;
use crate::core::ensemble::EnsembleConfig;
use crate::core::{ConnectionView, Keeper, Latency};
use crate::wire::op;

mod conf;
mod system;
mod words;

pub use words::{UnknownWord, Whitelist, Word};

/// The ZooKeeper version that clients and tools may assume, and this server's own.
const VERSION: &str = concat!("3.9.3-quorumkv-keeper-", env!("CARGO_PKG_VERSION"));

/// The response of a server without a leader. ZooKeeper health checks match it.
const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// The data for the responses that the core does not have.
#[derive(Debug)]
pub(super) struct Status {
    pub(super) started: Instant,
    /// When the program was built.
    pub(super) built: SystemTime,
    /// Packets received since startup or the last `srst`.
    pub(super) received: u64,
    /// Packets sent since startup or the last `srst`.
    pub(super) sent: u64,
    /// Connect requests since startup or the last `srst`.
    pub(super) connect_requests: u64,
    /// Sessions expired since startup or the last `srst`.
    pub(super) expired_sessions: u64,
    pub(super) slots: Arc<ConnectionLimit>,
    pub(super) handshakes: Arc<Handshakes>,
    pub(super) settings: ConfValues,
    /// The number of reachable servers, including this one.
    pub(super) reachable: usize,
    /// The number of live non-voting members, if this server leads.
    pub(super) observers: usize,
    /// Whether this server is a voter, and its predecessor no longer is.
    pub(super) is_voter: bool,
    /// Whether its log names no other member. After a restart, the applied state may be older than that.
    pub(super) is_standalone: bool,
}

/// The data for `conf`.
#[derive(Debug)]
pub(super) struct ConfValues {
    /// The client address.
    pub(super) address: SocketAddr,
    /// The TLS client address, if there is one.
    pub(super) secure: Option<SocketAddr>,
    pub(super) snapshots: PathBuf,
    pub(super) log: PathBuf,
    pub(super) tick_ms: u32,
    pub(super) max_client_connections: usize,
    pub(super) min_session_ms: i32,
    pub(super) max_session_ms: i32,
    /// The ensemble, if there is one.
    pub(super) ensemble: Option<EnsembleConfig>,
}

/// The response of a server whose storage is not open yet.
pub(super) const fn respond_at_startup(word: Word) -> &'static str {
    match word {
        Word::Ruok => "imok",
        Word::Isro => "null",
        _ => NOT_SERVING,
    }
}

/// The response to a word from this address.
pub(super) fn answer(word: Word, from: SocketAddr, keeper: &mut Keeper, status: &mut Status) -> String {
    // A standalone server elects itself a moment after startup.
    let is_read_only = keeper.is_read_only();
    let is_serving = (keeper.has_leader() || status.is_standalone || is_read_only) && !keeper.is_forming();
    match word {
        Word::Ruok => "imok".to_owned(),
        Word::Isro if is_read_only => "ro".to_owned(),
        Word::Isro if is_serving => "rw".to_owned(),
        Word::Isro => "null".to_owned(),
        Word::Srvr | Word::Stat | Word::Mntr | Word::Cons | Word::Dump if !is_serving => {
            NOT_SERVING.to_owned()
        }
        Word::Srvr => version(status) + &server(keeper, status),
        Word::Stat => {
            version(status)
                + "Clients:\n"
                + &connections(keeper, from, false)
                + "\n"
                + &server(keeper, status)
        }
        Word::Mntr => monitored(keeper, status),
        Word::Cons => connections(keeper, from, true) + "\n",
        Word::Crst => {
            keeper.reset_connection_statistics();
            "Connection stats reset.\n".to_owned()
        }
        Word::Srst => {
            keeper.reset_statistics();
            (status.received, status.sent) = (0, 0);
            (status.connect_requests, status.expired_sessions) = (0, 0);
            "Server stats reset.\n".to_owned()
        }
        Word::Envi => system::environment(&full_version(status)),
        Word::Conf => conf::configuration(&status.settings, keeper),
        Word::Dirs => {
            let ConfValues { snapshots, log, .. } = &status.settings;
            format!("datadir_size: {}\nlogdir_size: {}\n", system::size(snapshots), system::size(log))
        }
        Word::Dump => dump(keeper),
        Word::Wchs => {
            let watches = keeper.watch_summary();
            format!(
                "{} connections watching {} paths\nTotal watches:{}\n",
                watches.connections, watches.paths, watches.total
            )
        }
        Word::Wchc => {
            let by_session = keeper.watches_by_session();
            lists(by_session.iter().map(|(session, paths)| (format!("{session:#x}"), paths)))
        }
        Word::Wchp => {
            let by_session = keeper.watches_by_session();
            let mut by_path: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
            for (session, paths) in &by_session {
                for path in paths {
                    by_path.entry(path).or_default().insert(format!("{session:#x}"));
                }
            }
            lists(by_path.iter().map(|(path, sessions)| ((*path).to_owned(), sessions)))
        }
    }
}

/// Headings, each with an indented list.
fn lists<T: fmt::Display>(lists: impl Iterator<Item = (String, impl IntoIterator<Item = T>)>) -> String {
    let mut text = String::new();
    for (head, items) in lists {
        text += &(head + "\n");
        items.into_iter().for_each(|item| text += &format!("\t{item}\n"));
    }
    text + "\n"
}

fn full_version(status: &Status) -> String {
    format!("{VERSION}, built on {}", dates::minute(status.built))
}

fn version(status: &Status) -> String {
    format!("Zookeeper version: {}\n", full_version(status))
}

fn server(keeper: &Keeper, status: &Status) -> String {
    let Latency { min_ms, max_ms, .. } = keeper.latency();
    format!(
        "Latency min/avg/max: {min_ms}/{}/{max_ms}\nReceived: {}\nSent: {}\nConnections: {}\nOutstanding: {}\n\
         Zxid: {:#x}\nMode: {}\nNode count: {}\n",
        average(keeper.latency()),
        status.received,
        status.sent,
        status.slots.open(),
        keeper.outstanding(),
        keeper.tree().last_zxid(),
        mode(keeper, status),
        keeper.tree().len(),
    )
}

/// ZooKeeper's name for this server's role.
fn mode(keeper: &Keeper, status: &Status) -> &'static str {
    match (keeper.is_standalone(), keeper.is_leader()) {
        _ if keeper.is_read_only() => "read-only",
        (true, _) => "standalone",
        (false, true) => "leader",
        (false, false) if status.is_voter => "follower",
        // It is listed as an observer, or has lost its disk and is not a voter yet.
        (false, false) => "observer",
    }
}

/// Formats the average with one to four decimals.
#[allow(clippy::cast_precision_loss, reason = "it is rounded anyway")]
fn average(latency: Latency) -> String {
    let average = if latency.count == 0 { 0.0 } else { latency.total_ms as f64 / latency.count as f64 };
    let text = format!("{average:.4}");
    let short = text.trim_end_matches('0');
    if short.ends_with('.') { format!("{short}0") } else { short.to_owned() }
}

/// Formats an address like Java.
fn address(address: SocketAddr) -> String {
    format!("/{}", SocketAddr::new(address.ip().to_canonical(), address.port()))
}

/// One line for each client connection, and one for the requesting connection.
fn connections(keeper: &Keeper, requester: SocketAddr, in_detail: bool) -> String {
    let mut text: String = keeper.connections().map(|view| connection(&view, in_detail) + "\n").collect();
    text += &format!(" {}[0](queued=0,recved=1,sent=0)\n", address(requester));
    text
}

fn connection(view: &ConnectionView, in_detail: bool) -> String {
    let statistics = &view.statistics;
    let mut text = format!(
        " {}[1](queued={},recved={},sent={}",
        address(view.address),
        view.queued,
        statistics.received,
        statistics.sent
    );
    if let (true, Some(session)) = (in_detail, view.session) {
        text += &format!(
            ",sid={session:#x},lop={},est={},to={},lcxid={:#x},lzxid={:#x},lresp={},llat={},minlat={},avglat={},maxlat={}",
            operation(statistics.last_op),
            statistics.opened_ms,
            view.timeout_ms.unwrap_or_default(),
            statistics.last_xid,
            statistics.last_zxid,
            statistics.last_response_ms,
            statistics.last_latency_ms,
            statistics.latency.min_ms,
            statistics.latency.total_ms.checked_div(statistics.latency.count).unwrap_or_default(),
            statistics.latency.max_ms,
        );
    }
    text + ")"
}

/// ZooKeeper's names of operations.
const fn operation(op: i32) -> &'static str {
    match op {
        0 => "SESS",
        op::PING => "PING",
        op::CREATE | op::CREATE2 | op::CREATE_CONTAINER | op::CREATE_TTL => "CREA",
        op::DELETE => "DELE",
        op::EXISTS => "EXIS",
        op::GET_DATA => "GETD",
        op::SET_DATA => "SETD",
        op::GET_ACL => "GETA",
        op::SET_ACL => "SETA",
        op::GET_CHILDREN | op::GET_CHILDREN2 => "GETC",
        op::GET_ALL_CHILDREN_NUMBER => "GACN",
        op::GET_EPHEMERALS => "GETE",
        op::SYNC => "SYNC",
        op::CHECK => "CHEC",
        op::MULTI => "MULT",
        op::MULTI_READ => "MLTR",
        op::RECONFIG => "RECO",
        op::CHECK_WATCHES => "CHKW",
        op::REMOVE_WATCHES => "REMW",
        op::SET_WATCHES => "SETW",
        op::SET_WATCHES2 => "STW2",
        op::ADD_WATCH => "ADDW",
        op::AUTH => "AUTH",
        op::WHO_AM_I => "HOMI",
        op::CLOSE_SESSION => "CLOS",
        _ => "NA",
    }
}

fn monitored(keeper: &Keeper, status: &Status) -> String {
    let values = values(keeper, status);
    values.iter().fold(String::new(), |text, (name, value)| text + &format!("zk_{name}\t{value}\n"))
}

/// The values for monitoring, with ZooKeeper's names.
pub(super) fn values(keeper: &Keeper, status: &Status) -> Vec<(&'static str, String)> {
    let (latency, tree) = (keeper.latency(), keeper.tree());
    let (open_handshakes, failed_handshakes) = status.handshakes.counts();
    let mut values = vec![
        ("version", full_version(status)),
        ("server_state", mode(keeper, status).to_owned()),
        ("ephemerals_count", tree.ephemerals_len().to_string()),
        ("num_alive_connections", status.slots.open().to_string()),
        ("avg_latency", average(latency)),
        ("min_latency", latency.min_ms.to_string()),
        ("max_latency", latency.max_ms.to_string()),
        ("outstanding_requests", keeper.outstanding().to_string()),
        ("znode_count", tree.len().to_string()),
        ("global_sessions", keeper.session_count().to_string()),
        ("local_sessions", "0".to_owned()),
        ("packets_received", status.received.to_string()),
        ("packets_sent", status.sent.to_string()),
        ("connection_request_count", status.connect_requests.to_string()),
        ("connection_rejected", status.slots.refused().to_string()),
        ("connection_drop_probability", "0.0".to_owned()),
        ("stale_sessions_expired", status.expired_sessions.to_string()),
        ("outstanding_tls_handshake", open_handshakes.to_string()),
        ("unsuccessful_handshake", failed_handshakes.to_string()),
        ("watch_count", keeper.watch_count().to_string()),
        ("approximate_data_size", tree.data_bytes().to_string()),
        ("open_file_descriptor_count", system::open_files().to_string()),
        ("max_file_descriptor_count", system::max_files().to_string()),
        ("uptime", status.started.elapsed().as_millis().to_string()),
        ("last_zxid", tree.last_zxid().to_string()),
    ];
    if !keeper.is_standalone() {
        let state = match (keeper.is_leader(), status.is_voter) {
            (true, _) => "leading - broadcast",
            (false, true) => "following - broadcast",
            (false, false) => "observing - broadcast",
        };
        values.push(("peer_state", state.to_owned()));
        values.push(("quorum_size", keeper.state().members.voters.len().to_string()));
    }
    if !keeper.is_standalone() && keeper.is_leader() {
        let (followers, observers) = (status.reachable.saturating_sub(1), status.observers);
        let counts = [
            ("learners", followers + observers),
            ("synced_followers", followers),
            ("synced_observers", observers),
        ];
        values.extend(counts.map(|(name, count)| (name, count.to_string())));
    }
    values
}

fn dump(keeper: &Keeper) -> String {
    let tree = keeper.tree();
    let schedule: Vec<_> = keeper.session_schedule().collect();
    let mut text =
        format!("SessionTracker dump:\nSession Sets ({})/({}):\n", schedule.len(), keeper.session_count());
    let at = |ms: u64| dates::second(SystemTime::now() + Duration::from_millis(ms));
    for (ms, sessions) in &schedule {
        text += &format!("{} expire at {}:\n", sessions.len(), at(*ms));
        sessions.iter().for_each(|session| text += &format!("\t{session:#x}\n"));
    }
    let owners: BTreeSet<i64> =
        tree.sessions().map(|(id, _)| id).filter(|&id| tree.ephemerals_of(id).next().is_some()).collect();
    text += &format!("ephemeral nodes dump:\nSessions with Ephemerals ({}):\n", owners.len());
    for session in owners {
        text += &format!("{session:#x}:\n");
        tree.ephemerals_of(session).for_each(|path| text += &format!("\t{path}\n"));
    }
    let connections: Vec<_> = keeper.connections().collect();
    text += &format!("Connections dump:\nConnections Sets ({0})/({0}):\n", connections.len());
    for view in connections {
        let timeout = u64::try_from(view.timeout_ms.unwrap_or_default()).unwrap_or_default();
        let session = view.session.unwrap_or_default();
        text += &format!(
            "1 expire at {}:\n\tip: {} sessionId: {session:#x}\n",
            at(timeout),
            address(view.address)
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn averages_have_as_many_decimals_as_zookeepers() {
        let average_of = |total_ms, count| average(Latency { min_ms: 0, max_ms: 0, total_ms, count });
        assert_eq!(average_of(0, 0), "0.0");
        assert_eq!(average_of(59, 9), "6.5556");
        assert_eq!(average_of(10, 4), "2.5");
        assert_eq!(average_of(20, 2), "10.0");
    }
}
