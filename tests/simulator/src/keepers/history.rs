//! The history that the log of an ensemble records, in its order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorumkv_keeper::core::txn::{Change, LoggedTxn};
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{LogIndex, NodeId};

use crate::cluster::record_committed;

/// The znode that all clients read and write.
pub(super) const SHARED: &str = "/shared";

/// The znode that the holder of the lock has created.
pub(super) const LOCK: &str = "/lock";

/// All committed entries.
#[derive(Default)]
pub(super) struct History {
    entries: BTreeMap<LogIndex, Arc<Entry<LoggedTxn>>>,
    last_zxid: i64,
    /// The number of each client's last executed request.
    done: BTreeMap<usize, u64>,
    /// The number of each client's last request that precedes an answered read.
    overtaken: BTreeMap<usize, u64>,
    /// The zxids at which the shared znode changed.
    changes: Vec<i64>,
    /// The passwords of the sessions that are not closed.
    sessions: BTreeMap<i64, [u8; 16]>,
    /// All sessions whose creation is committed, with their passwords. Ids recur, since wall clocks stand still.
    created: BTreeSet<(i64, [u8; 16])>,
    /// The sessions whose close is committed.
    closed: BTreeSet<i64>,
    /// The members.
    pub(super) members: Option<Configuration>,
    /// The highest zxid that was acknowledged to any client.
    pub(super) acknowledged: i64,
}

impl History {
    pub(super) fn committed(&mut self, id: NodeId, entry: &Arc<Entry<LoggedTxn>>) {
        if !record_committed(&mut self.entries, id, entry) {
            return;
        }
        if let Body::Configure(change) = &*entry.body {
            self.members = Some(change.configuration.clone());
        }
        if let Body::Write(LoggedTxn { txn, .. }) = &*entry.body {
            let is_new = !matches!(txn.change, Change::ResumeSession { .. });
            assert!(txn.zxid >= self.last_zxid + i64::from(is_new), "transactions have the order of the log");
            self.last_zxid = txn.zxid;
            match &txn.change {
                Change::CreateSession { password, .. } => {
                    self.sessions.insert(txn.session, *password);
                    self.created.insert((txn.session, *password));
                    self.closed.remove(&txn.session);
                }
                Change::CloseSession { .. } => {
                    self.sessions.remove(&txn.session);
                    self.closed.insert(txn.session);
                }
                change => self.done(txn.zxid, change),
            }
        }
    }

    /// Whether nothing was ever committed.
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.last_zxid == 0
    }

    /// A new ensemble begins at this zxid. It must not repeat one of the lost ensemble.
    pub(super) fn rescued(&mut self, zxid: i64) {
        assert!(zxid > self.last_zxid, "a rescue begins at {zxid:#x}, but {:#x} was issued", self.last_zxid);
        self.entries.clear();
        self.sessions.clear();
        self.closed.clear();
        self.last_zxid = zxid;
    }

    fn done(&mut self, zxid: i64, change: &Change) {
        match change {
            Change::Create { path, .. } if &**path == SHARED => self.changes.push(zxid),
            Change::SetData { path, data, .. } | Change::Create { path, data, .. }
                if [SHARED, LOCK].contains(&&**path) =>
            {
                if &**path == SHARED {
                    self.changes.push(zxid);
                }
                let text =
                    std::str::from_utf8(data.as_ref().expect("clients write data")).expect("it is text");
                self.request(text);
            }
            Change::Create { path, .. } => {
                // The client's name is followed by the sequence number.
                self.request(&path[1..path.len() - 11]);
            }
            _ => {}
        }
    }

    /// Every request is executed once, in the order of its client.
    fn request(&mut self, text: &str) {
        let (client, number) = text.split_once('-').expect("clients write their number and the request's");
        let (client, number): (usize, u64) =
            (client.parse().expect("it is a number"), number.parse().expect("too"));
        let last = self.done.entry(client).or_default();
        assert!(number > *last, "request {number} of client {client} is executed after its request {last}");
        *last = number;
        assert!(
            self.overtaken.get(&client).is_none_or(|&overtaken| number > overtaken),
            "request {number} of client {client} is executed after its later read"
        );
    }

    /// Records an answered read. The client's earlier requests are executed by now or never, on any connection.
    pub(super) fn read_after(&mut self, client: usize, number: u64) {
        self.overtaken.insert(client, number);
    }

    /// Checks that an acknowledged request was executed.
    pub(super) fn expect_done(&self, client: usize, number: u64) {
        let last = self.done.get(&client).copied().unwrap_or(0);
        assert!(last >= number, "request {number} of client {client} is acknowledged and was not executed");
    }

    /// Checks that a session that a client has received was created for that client.
    pub(super) fn expect_created(&self, session: i64, password: &[u8]) {
        let is_created =
            password.try_into().is_ok_and(|password| self.created.contains(&(session, password)));
        assert!(is_created, "session {session:#x} is granted, and was not created with this password");
    }

    /// Checks that the close of a session that is reported as expired is committed.
    pub(super) fn expect_closed(&self, session: i64, password: &[u8]) {
        let is_open = self.sessions.get(&session).is_some_and(|known| known == password);
        assert!(!is_open, "session {session:#x} is reported as expired, and is not closed");
    }

    /// Checks that a session on which a client relies has not expired.
    pub(super) fn expect_not_closed(&self, client: usize, session: i64) {
        assert!(
            !self.closed.contains(&session),
            "client {client} relies on the expired session {session:#x}"
        );
    }

    /// The last change of the shared znode as of a transaction.
    pub(super) fn changed(&self, upto: i64) -> Option<i64> {
        self.changes[..self.changes.partition_point(|&zxid| zxid <= upto)].last().copied()
    }
}
