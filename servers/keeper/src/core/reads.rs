//! Serves reads from the applied tree.

use bytes::Bytes;

use super::connection::Connection;
use super::watches::Watches;
use super::{ConnectionId, Settings, server_list};
use crate::core::acl::{permits, redacted, visible_ids};
use crate::core::state::State;
use crate::core::tree::{Node, Tree};
use crate::wire::path::CONFIG;
use crate::wire::{
    ErrorCode, EventKind, Id, OpResult, ReadOp, Reply, Request, SetWatches, Stat, WatchMode, notification,
    permission,
};

/// Once the results of a `multiRead` exceed this many bytes, no more is read, because few clients accept
/// longer packets.
const MULTI_READ_BYTES: usize = 4 << 20;

/// The caller and the tree.
struct ReadContext<'a> {
    tree: &'a Tree,
    state: &'a State,
    settings: &'a Settings,
    watches: &'a mut Watches,
    connection: ConnectionId,
    ids: &'a [Id],
    session: i64,
}

/// Answers a read.
pub(super) fn read(
    state: &State,
    settings: &Settings,
    watches: &mut Watches,
    id: ConnectionId,
    connection: &mut Connection,
    request: &Request,
) -> Result<Reply, ErrorCode> {
    let tree = &state.tree;
    if let Request::SetWatches(restored) = request {
        set_watches(tree, watches, id, connection, restored);
        return Ok(Reply::Empty);
    }
    let session = connection.session().unwrap_or(0);
    ReadContext { tree, state, settings, watches, connection: id, ids: &connection.ids, session }
        .read(request)
}

impl ReadContext<'_> {
    fn read(mut self, request: &Request) -> Result<Reply, ErrorCode> {
        match request {
            Request::Exists { path, watch } => self.exists(path, *watch),
            Request::GetData { path, watch } => {
                let node = self.readable(path, permission::READ)?;
                let servers =
                    if path == CONFIG { server_list::shown(self.state, self.settings) } else { None };
                let reply = match servers {
                    Some(data) => {
                        let data_length = i32::try_from(data.len()).unwrap_or(i32::MAX);
                        Reply::Data(Some(data), Stat { data_length, ..node.stat() })
                    }
                    None => Reply::Data(node.data().cloned(), node.stat()),
                };
                if *watch {
                    self.watches.watch_data(path, self.connection);
                }
                Ok(reply)
            }
            Request::GetAcl { path } => {
                let node = self.readable(path, permission::READ | permission::ADMIN)?;
                Ok(Reply::Acl(redacted(node.acl(), self.ids), node.stat()))
            }
            Request::GetChildren { path, watch, with_stat } => {
                let node = self.readable(path, permission::READ)?;
                let names = node.children().collect();
                let reply =
                    if *with_stat { Reply::NamesAndStat(names, node.stat()) } else { Reply::Names(names) };
                if *watch {
                    self.watches.watch_children(path, self.connection);
                }
                Ok(reply)
            }
            Request::GetAllChildrenNumber { path } => {
                self.readable(path, permission::READ)?;
                let number = self.tree.all_children_number(path);
                Ok(Reply::Number(i32::try_from(number).unwrap_or(i32::MAX)))
            }
            Request::GetEphemerals { prefix } => {
                let paths = self.tree.ephemerals_of(self.session);
                Ok(Reply::Names(paths.filter(|path| path.starts_with(prefix)).collect()))
            }
            Request::MultiRead(ops) => Ok(self.multi_read(ops)),
            Request::WhoAmI => Ok(Reply::Ids(visible_ids(self.ids).map(shown).collect())),
            Request::AddWatch { path, mode } => {
                self.watches.add(path, self.connection, *mode);
                // In this case, ZooKeeper puts an error code into the body as well.
                Ok(Reply::Number(0))
            }
            Request::CheckWatches { path, kind } => {
                let found = self.watches.contains(path, self.connection, *kind);
                if found { Ok(Reply::Empty) } else { Err(ErrorCode::NoWatcher) }
            }
            Request::RemoveWatches { path, kind } => {
                let found = self.watches.remove(path, self.connection, *kind);
                if found { Ok(Reply::Empty) } else { Err(ErrorCode::NoWatcher) }
            }
            Request::Ping => Ok(Reply::Empty),
            Request::Write(_)
            | Request::Sync { .. }
            | Request::Auth { .. }
            | Request::SetWatches(_)
            | Request::CloseSession => unreachable!("handled on receipt"),
        }
    }

    /// A znode, if the caller has the permission.
    fn readable(&self, path: &str, permission: i32) -> Result<&Node, ErrorCode> {
        let node = self.tree.get(path).ok_or(ErrorCode::NoNode)?;
        if permits(node.acl(), permission, self.ids) { Ok(node) } else { Err(ErrorCode::NoAuth) }
    }

    /// A watch is set even if the znode does not exist. It then reports its creation.
    fn exists(&mut self, path: &str, watch: bool) -> Result<Reply, ErrorCode> {
        if path.contains('\0') {
            return Err(ErrorCode::BadArguments);
        }
        if let Some(node) = self.tree.get(path)
            && !permits(node.acl(), permission::READ, self.ids)
        {
            return Err(ErrorCode::NoAuth);
        }
        if watch {
            self.watches.watch_data(path, self.connection);
        }
        self.tree.get(path).map(|node| Reply::Stat(node.stat())).ok_or(ErrorCode::NoNode)
    }

    /// Once the results exceed the reply limit, the remaining operations are skipped.
    fn multi_read(&self, ops: &[ReadOp]) -> Reply {
        let mut bytes = 0;
        let result = |op| {
            if bytes > MULTI_READ_BYTES {
                return OpResult::Error(ErrorCode::SystemError.number());
            }
            let result = self.read_op(op);
            bytes += match &result {
                OpResult::Data(data, _) => data.as_ref().map_or(0, Bytes::len),
                OpResult::Names(names) => names.bytes(),
                _ => 0,
            };
            result
        };
        Reply::Multi(ops.iter().map(result).collect())
    }

    fn read_op(&self, op: &ReadOp) -> OpResult {
        let result = match op {
            ReadOp::Children(path) => {
                self.readable(path, permission::READ).map(|node| OpResult::Names(node.children().collect()))
            }
            ReadOp::Data(path) => self
                .readable(path, permission::READ)
                .map(|node| OpResult::Data(node.data().cloned(), node.stat())),
        };
        result.unwrap_or_else(|code| OpResult::Error(code.number()))
    }
}

/// The part of an identity that `whoAmI` shows. Of a digest, this is only the user.
fn shown(id: &Id) -> Id {
    match id.scheme.as_str() {
        "digest" => Id::new("digest", id.id.split(':').next().unwrap_or_default()),
        _ => id.clone(),
    }
}

/// Restores the watches of an earlier connection. Missed events are sent at once.
///
/// As with a live watch, only clients that may read a znode are notified of its events. The watch is removed
/// in any case. The absence of a path is reported to every client.
fn set_watches(
    tree: &Tree,
    watches: &mut Watches,
    id: ConnectionId,
    connection: &mut Connection,
    restored: &SetWatches,
) {
    let mut notify = |kind, path: &str, node: Option<&Node>| {
        if node.is_none_or(|node| permits(node.acl(), permission::READ, &connection.ids)) {
            connection.notify(&notification(tree.last_zxid(), kind, path));
        }
    };
    for path in &restored.data {
        match tree.get(path) {
            None => notify(EventKind::Deleted, path, None),
            Some(node) if node.stat().mzxid > restored.relative_zxid => {
                notify(EventKind::DataChanged, path, Some(node));
            }
            Some(_) => watches.watch_data(path, id),
        }
    }
    for path in &restored.exist {
        match tree.get(path) {
            Some(node) => notify(EventKind::Created, path, Some(node)),
            None => watches.watch_data(path, id),
        }
    }
    for path in &restored.child {
        match tree.get(path) {
            None => notify(EventKind::Deleted, path, None),
            Some(node) if node.stat().pzxid > restored.relative_zxid => {
                notify(EventKind::ChildrenChanged, path, Some(node));
            }
            Some(_) => watches.watch_children(path, id),
        }
    }
    for path in &restored.persistent {
        watches.add(path, id, WatchMode::Persistent);
    }
    for path in &restored.recursive {
        watches.add(path, id, WatchMode::Recursive);
    }
}
