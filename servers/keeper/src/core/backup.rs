//! Serves backups: an extension of the client protocol, with which a client reads one version of the whole tree.
//!
//! A request has an offset into the [encoded tree](Tree::encode), and its reply is that of `getData`, with the
//! next bytes, or none at the end. Offset 0 takes a copy of the applied tree, which costs constant time. Each
//! request encodes only its own part, so other clients are served in between.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::acl::{permits, redacted};
use super::connection::Item;
use super::tree::{Export, Tree};
use super::{AuditOutcome, ConnectionId, Keeper};
use crate::wire::jute::Decoder;
use crate::wire::{ErrorCode, Id, Reply, Stat, op, permission};

/// The maximum bytes of a backup in one reply.
const PART_BYTES: usize = 256 << 10;

/// The maximum number of backups in progress, each of which keeps old znodes in memory. More are refused.
const MAX_BACKUPS: usize = 4;

/// A backup is abandoned if its client requests nothing of it for this many milliseconds.
const IDLE_TIMEOUT_MS: u64 = 60_000;

/// The backups in progress.
#[derive(Debug, Default)]
pub(super) struct Backups(BTreeMap<ConnectionId, OpenBackup>);

#[derive(Debug)]
struct OpenBackup {
    export: Export,
    offset: i64,
    requested_ms: u64,
}

impl Keeper {
    /// Answers a request. The applied tree is committed, so the reply waits for no transaction.
    pub(super) fn backup(&mut self, id: ConnectionId, packet: &[u8]) -> Item {
        let result = self.backup_part(id, packet).map(|part| Reply::Data(Some(part), Stat::default()));
        Item::After { zxid: 0, result, last: false }
    }

    pub(super) fn drop_abandoned_backups(&mut self) {
        self.backups.0.retain(|id, backup| {
            self.connections.contains_key(id) && self.now.monotonic_ms < backup.requested_ms + IDLE_TIMEOUT_MS
        });
    }

    fn backup_part(&mut self, id: ConnectionId, packet: &[u8]) -> Result<Bytes, ErrorCode> {
        // The header has 8 bytes.
        let offset = Decoder::new(&packet[8..]).long().map_err(|_| ErrorCode::BadArguments)?;
        // Parts that waited behind another reply would escape the limits on output.
        let connection = self.connections.get(&id).filter(|it| it.queue.is_empty());
        let connection = connection.ok_or(ErrorCode::BadArguments)?;
        let mut export = match self.backups.0.remove(&id) {
            Some(backup) if backup.offset == offset => backup.export,
            _ if offset != 0 => return Err(ErrorCode::BadArguments),
            _ if !may_read_all(&self.state.tree, &connection.ids) => return Err(ErrorCode::NoAuth),
            _ if self.backups.0.len() >= MAX_BACKUPS => return Err(ErrorCode::SystemError),
            _ => Export::new(&self.state.tree),
        };
        if offset == 0 && self.settings.is_audited {
            self.notices.push(connection.notice(op::BACKUP, None, AuditOutcome::Changed));
        }
        let part = export.next_part(PART_BYTES);
        if !part.is_empty() {
            let (offset, requested_ms) = (offset + part.len() as i64, self.now.monotonic_ms);
            self.backups.0.insert(id, OpenBackup { export, offset, requested_ms });
        }
        Ok(part)
    }
}

/// Whether `getData` and `getACL` would show every znode in full to a client with these identities.
fn may_read_all(tree: &Tree, ids: &[Id]) -> bool {
    tree.acls().all(|acl| {
        permits(acl, permission::READ, ids)
            && (permits(acl, permission::ADMIN, ids) || redacted(acl, &[]) == acl)
    })
}
