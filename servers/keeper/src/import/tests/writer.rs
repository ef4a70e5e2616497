//! Writes random histories in ZooKeeper's formats. The external tests read files of the real ZooKeeper.

use std::io::Write;
use std::sync::Arc;

use adler2::adler32_slice;
use bytes::{Bytes, BytesMut};
use fastrand::Rng;

use crate::core::tree::Tree;
use crate::core::txn::{Change, Txn, ZnodeOwner};
use crate::import::snapshot::Compression;
use crate::import::{log, owner, password, snappy, snapshot, txn};
use crate::wire::jute::Encoder;
use crate::wire::{Acl, Id, op, path};

const SESSION: i64 = 0x0100_0000_0000_0007;

/// The zeros at the end of a log.
pub(crate) const PADDING: usize = 300;

/// Transactions from zxid 1 on, and the tree after each zxid.
pub(crate) struct History {
    pub(crate) txns: Vec<Txn>,
    pub(crate) trees: Vec<Tree>,
}

impl History {
    /// There are few paths, so that the same znodes come and go.
    pub(crate) fn random(seed: u64, length: i64) -> Self {
        let (mut rng, mut tree) = (Rng::with_seed(seed), Tree::new());
        let mut history = Self { txns: Vec::new(), trees: vec![tree.clone()] };
        for zxid in 1..=length {
            let txn =
                Txn { zxid, session: SESSION, time_ms: zxid * 10, change: random_change(&mut rng, &tree) };
            tree.apply(&txn);
            history.txns.push(txn);
            history.trees.push(tree.clone());
        }
        history
    }

    /// A snapshot that begins after zxid `start`, while `pace` transactions are applied before each znode.
    pub(crate) fn snapshot(&self, start: usize, pace: usize) -> Vec<u8> {
        let first = &self.trees[start];
        sealed(jute(|out| {
            out.raw(&snapshot::MAGIC).int(2).long(-1).length(first.sessions_len());
            first.sessions().for_each(|(id, session)| _ = out.long(id).int(session.timeout_ms));
            out.length(first.acls().count());
            (0..).zip(first.acls()).for_each(|(number, acl)| _ = put_acl(out.long(number), acl));
            let (mut now, mut paths) = (start, vec![String::new()]);
            while let Some(path) = paths.pop() {
                now = self.txns.len().min(now + pace);
                let Some(node) = self.trees[now].get(&path) else { continue };
                let acl = first.acls().take_while(|acl| *acl != node.acl()).count();
                out.string(&path).buffer(node.data.as_deref()).long(acl as i64);
                out.long(node.czxid).long(node.mzxid).long(node.ctime).long(node.mtime);
                out.int(node.version).int(node.creations).int(node.aversion);
                out.long(owner::encode(node.owner)).long(node.pzxid);
                paths.extend(node.children().map(|name| format!("{path}/{name}")));
            }
            out.string("/");
        }))
    }
}

pub(crate) fn jute(write: impl FnOnce(&mut Encoder<'_>)) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    write(&mut Encoder::new(&mut bytes));
    bytes.into()
}

pub(crate) fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(jute(|out| _ = out.long(adler32_slice(&bytes).into()).string("/")));
    bytes
}

pub(crate) fn compressed(bytes: &[u8], compression: Compression) -> Vec<u8> {
    match compression {
        Compression::None => bytes.to_vec(),
        Compression::Gzip => {
            let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            out.write_all(bytes).and_then(|()| out.finish()).expect("compressed")
        }
        Compression::Snappy => jute(|out| {
            out.raw(&snappy::MAGIC).int(1).int(1);
            for block in bytes.chunks(300) {
                out.buffer(Some(&snap::raw::Encoder::new().compress_vec(block).expect("compressed")));
            }
        }),
    }
}

pub(crate) fn log_of(txns: &[Txn]) -> Vec<u8> {
    jute(|out| {
        out.raw(&log::MAGIC).int(2).long(0);
        for bytes in txns.iter().map(encoded) {
            out.long(adler32_slice(&bytes).into()).buffer(Some(&bytes)).raw(&[log::END_OF_RECORD]);
        }
        out.raw(&[0; PADDING]);
    })
}

pub(crate) fn encoded(txn: &Txn) -> Vec<u8> {
    jute(|out| put_change(out.long(txn.session).int(1).long(txn.zxid).long(txn.time_ms), &txn.change))
}

fn put_change(out: &mut Encoder<'_>, change: &Change) {
    match change {
        Change::CreateSession { timeout_ms, .. } => out.int(txn::CREATE_SESSION).int(*timeout_ms),
        Change::CloseSession { ephemerals } => ephemerals
            .iter()
            .fold(out.int(op::CLOSE_SESSION).length(ephemerals.len()), |out, it| out.string(it)),
        Change::Create { path, data, acl, owner, parent_creations } => {
            let common = jute(|out| _ = put_acl(out.string(path).buffer(data.as_deref()), acl));
            match owner {
                ZnodeOwner::Nobody => out.int(op::CREATE).raw(&common).boolean(false).int(*parent_creations),
                ZnodeOwner::Session(_) => {
                    out.int(op::CREATE2).raw(&common).boolean(true).int(*parent_creations)
                }
                ZnodeOwner::Container => out.int(op::CREATE_CONTAINER).raw(&common).int(*parent_creations),
                ZnodeOwner::Ttl(ttl) => {
                    out.int(op::CREATE_TTL).raw(&common).int(*parent_creations).long(*ttl)
                }
            }
        }
        Change::Delete { path } => out.int(op::DELETE).string(path),
        Change::SetData { path, data, version } => {
            out.int(op::SET_DATA).string(path).buffer(data.as_deref()).int(*version)
        }
        Change::SetAcl { path, acl, version } => {
            put_acl(out.int(op::SET_ACL).string(path), acl).int(*version)
        }
        Change::Check | Change::ResumeSession { .. } => out.int(op::ERROR).int(-101),
        Change::Multi(changes) => {
            changes.iter().fold(out.int(op::MULTI).length(changes.len()), |out, change| {
                let part = jute(|out| put_change(out, change));
                out.raw(&part[..4]).buffer(Some(&part[4..]))
            })
        }
    };
}

fn put_acl<'a, 'b>(out: &'a mut Encoder<'b>, acl: &[Acl]) -> &'a mut Encoder<'b> {
    out.length(acl.len());
    acl.iter().for_each(|entry| entry.encode(out));
    out
}

fn random_change(rng: &mut Rng, tree: &Tree) -> Change {
    if tree.session(SESSION).is_none() {
        return Change::CreateSession {
            timeout_ms: rng.i32(1..9000),
            password: password::of_session(SESSION),
        };
    }
    let path: Arc<str> = (0..rng.u8(1..4)).map(|_| ["/a", "/b"][rng.usize(..2)]).collect::<String>().into();
    let data = rng.bool().then(|| Bytes::from(vec![log::END_OF_RECORD; rng.usize(..4)]));
    let acl = [Acl { permissions: rng.i32(1..32), id: Id::anyone() }].into();
    let parent = path::parent(&path).and_then(|parent| tree.get(parent));
    match (tree.get(&path), parent.filter(|it| it.owner != ZnodeOwner::Session(SESSION)), rng.usize(..9)) {
        (_, _, 0) => {
            Change::CloseSession { ephemerals: tree.shared_ephemerals_of(SESSION).cloned().collect() }
        }
        (Some(node), _, 1) => Change::SetAcl { path, acl, version: node.aversion + 1 },
        (Some(node), _, 3..) if node.children().len() == 0 => Change::Multi(vec![Change::Delete { path }]),
        (Some(node), _, _) => Change::SetData { path, data, version: node.version + 1 },
        (None, Some(parent), kind) => {
            let owner = [
                ZnodeOwner::Nobody,
                ZnodeOwner::Session(SESSION),
                ZnodeOwner::Container,
                ZnodeOwner::Ttl(77),
            ][kind % 4];
            Change::Create { path, data, acl, owner, parent_creations: parent.creations + 1 }
        }
        (None, None, _) => Change::Check,
    }
}
