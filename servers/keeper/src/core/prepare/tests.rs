//! One test per rule. The expected results are those of Apache ZooKeeper 3.8.

use bytes::Bytes;

use super::{Caller, PendingChanges, Rejection};
use crate::core::acl::digest;
use crate::core::tree::Tree;
use crate::core::txn::{ApplyResult, Change, Outcome, Txn, WatchEvent, ZnodeOwner};
use crate::wire::path;
use crate::wire::{
    Acl, Check, Create, CreateKind, Delete, ErrorCode, EventKind, Id, MultiOp, RequestedAcl, SetAcl, SetData,
    Stat, Write, permission,
};

/// A tree, and the pending changes.
pub(super) struct World {
    pub(super) tree: Tree,
    pub(super) pending: PendingChanges,
    pub(super) waiting: Vec<Txn>,
    pub(super) zxid: i64,
    pub(super) now_ms: i64,
    pub(super) has_free_space: bool,
}

impl World {
    pub(super) fn new() -> Self {
        let (tree, pending) = (Tree::new(), PendingChanges::new());
        Self { tree, pending, waiting: Vec::new(), zxid: 0, now_ms: 1000, has_free_space: true }
    }

    /// Prepares a write, and leaves it pending.
    pub(super) fn prepare(&mut self, session: i64, ids: &[Id], write: Write) -> Result<Change, Rejection> {
        let caller = Caller {
            session,
            ids,
            has_free_space: self.has_free_space,
            x509_enabled: false,
            sasl_enabled: false,
        };
        let change = self.pending.prepare(&self.tree, write, &caller, self.zxid + 1, self.now_ms)?;
        self.wait(session, change.clone());
        Ok(change)
    }

    pub(super) fn wait(&mut self, session: i64, change: Change) {
        self.zxid += 1;
        self.waiting.push(Txn { zxid: self.zxid, session, time_ms: self.now_ms, change });
    }

    /// Closes a session, and leaves that pending.
    pub(super) fn close(&mut self, session: i64) -> Change {
        let mut changes = self.pending.close_session(&self.tree, session, self.zxid + 1);
        assert_eq!(changes.len(), 1, "there are not that many ephemerals");
        let change = changes.remove(0);
        self.wait(session, change.clone());
        change
    }

    pub(super) fn reap(&mut self, path: &str) -> Option<Change> {
        let change = self.pending.reap(&self.tree, path, self.zxid + 1, self.now_ms)?;
        self.wait(0, change.clone());
        Some(change)
    }

    /// Applies the pending changes.
    pub(super) fn flush(&mut self) -> Vec<ApplyResult> {
        let applied = self.waiting.drain(..).map(|txn| self.tree.apply(&txn)).collect();
        self.pending.prune(self.zxid);
        assert_eq!(self.pending, PendingChanges::new());
        applied
    }

    /// Prepares and applies.
    pub(super) fn execute(&mut self, write: Write) -> Result<ApplyResult, ErrorCode> {
        self.execute_as(1, &[], write)
    }

    fn execute_as(&mut self, session: i64, ids: &[Id], write: Write) -> Result<ApplyResult, ErrorCode> {
        self.prepare(session, ids, write).map_err(|rejected| rejected.code)?;
        Ok(self.flush().pop().expect("it was prepared"))
    }

    pub(super) fn create(&mut self, path: &str) -> Result<ApplyResult, ErrorCode> {
        self.execute(Write::Create(create(path)))
    }

    fn stat(&self, path: &str) -> Stat {
        self.tree.get(path).expect("it exists").stat()
    }
}

pub(super) fn create(path: &str) -> Create {
    Create {
        path: path.to_owned(),
        data: Some(Bytes::from_static(b"data")),
        acl: RequestedAcl::open(),
        kind: CreateKind::Persistent,
        sequential: false,
        with_stat: false,
    }
}

fn create_as(path: &str, kind: CreateKind) -> Write {
    Write::Create(Create { kind, ..create(path) })
}

pub(super) fn sequential(path: &str) -> Write {
    Write::Create(Create { sequential: true, ..create(path) })
}

pub(super) fn delete(path: &str, version: i32) -> Write {
    Write::Delete(Delete { path: path.to_owned(), version })
}

pub(super) fn set(path: &str, data: &'static [u8], version: i32) -> Write {
    Write::SetData(SetData { path: path.to_owned(), data: Some(Bytes::from_static(data)), version })
}

fn set_acl(path: &str, acl: Vec<RequestedAcl>, version: i32) -> Write {
    Write::SetAcl(SetAcl { path: path.to_owned(), acl, version })
}

fn check(path: &str, version: i32) -> Write {
    Write::Multi(vec![MultiOp::Check(Check { path: path.to_owned(), version })])
}

pub(super) fn requested_acl(permissions: i32, scheme: &str, id: &str) -> Vec<RequestedAcl> {
    vec![Acl { permissions, id: Id::new(scheme, id) }.into()]
}

pub(super) fn event(kind: EventKind, path: &str) -> WatchEvent {
    WatchEvent { kind, path: path.into(), acl: Acl::open().into() }
}

#[test]
fn a_create_returns_its_path_and_stat_and_updates_its_parent() {
    let mut world = World::new();
    let stat =
        Stat { czxid: 1, mzxid: 1, ctime: 1000, mtime: 1000, data_length: 4, pzxid: 1, ..Stat::default() };
    assert_eq!(
        world.create("/a"),
        Ok(ApplyResult {
            outcome: Outcome::Created { path: "/a".into(), stat },
            events: vec![event(EventKind::Created, "/a"), event(EventKind::ChildrenChanged, "/")],
        })
    );
    assert_eq!(world.stat("/a"), stat);
    // A new root shows -1: /zookeeper is its child, but was never created.
    assert_eq!(world.stat("/"), Stat { cversion: 0, num_children: 2, pzxid: 1, ..Stat::default() });
}

#[test]
fn cversion_counts_creations_and_deletions() {
    let mut world = World::new();
    for write in [
        create_as("/a", CreateKind::Persistent),
        sequential("/a/s-"),
        sequential("/a/s-"),
        delete("/a/s-0000000000", -1),
        sequential("/a/s-"),
        delete("/a/s-0000000002", 0),
    ] {
        world.execute(write).expect("the request is valid");
    }
    let stat = world.stat("/a");
    assert_eq!((stat.cversion, stat.num_children, stat.pzxid), (5, 1, 6));
    assert_eq!(
        world.tree.get("/a").map(|node| node.children().collect::<Vec<_>>()),
        Some(vec!["s-0000000001"])
    );
}

#[test]
fn a_sequence_number_wraps_around_as_in_java() {
    let mut world = World::new();
    world.create("/a").expect("the path is free");
    let created = |applied: Result<ApplyResult, ErrorCode>| match applied.map(|applied| applied.outcome) {
        Ok(Outcome::Created { path, .. }) => path.to_string(),
        other => panic!("{other:?}"),
    };
    let change = Change::Create {
        path: "/a/x".into(),
        data: None,
        acl: Acl::open().into(),
        owner: ZnodeOwner::Nobody,
        parent_creations: i32::MAX,
    };
    world.wait(1, change);
    world.flush();
    assert_eq!(created(world.execute(sequential("/a/"))), "/a/2147483647");
    assert_eq!(created(world.execute(sequential("/a/"))), "/a/-2147483648");
    assert_eq!(created(world.execute(sequential("/a/"))), "/a/-2147483647");
}

#[test]
fn a_create_is_checked_in_zookeepers_order() {
    let mut world = World::new();
    world.execute(create_as("/e", CreateKind::Ephemeral)).expect("the path is free");
    let closed = Create { acl: requested_acl(permission::READ, "world", "anyone"), ..create("/closed") };
    world.execute(Write::Create(closed)).expect("the path is free");
    let invalid_acl = |path: &str| Write::Create(Create { acl: Vec::new(), ..create(path) });
    let cases = [
        (create_as("", CreateKind::Ttl(0)), ErrorCode::BadArguments),
        (create_as("/t", CreateKind::Ttl(-1)), ErrorCode::BadArguments),
        (create_as("/t", CreateKind::Ttl(0x100_0000_0000)), ErrorCode::BadArguments),
        (invalid_acl(""), ErrorCode::BadArguments),
        (invalid_acl("a"), ErrorCode::BadArguments),
        (invalid_acl("/no/a\0"), ErrorCode::BadArguments),
        (invalid_acl("/no/a"), ErrorCode::InvalidAcl),
        (invalid_acl("/closed/a"), ErrorCode::InvalidAcl),
        (sequential("/x/"), ErrorCode::NoNode),
        (create_as("a/b", CreateKind::Persistent), ErrorCode::NoNode),
        (create_as("/no/.", CreateKind::Persistent), ErrorCode::NoNode),
        (create_as("/e/", CreateKind::Persistent), ErrorCode::BadArguments),
        (create_as("//a", CreateKind::Persistent), ErrorCode::BadArguments),
        (sequential("//a"), ErrorCode::BadArguments),
        (create_as("/..", CreateKind::Persistent), ErrorCode::BadArguments),
        (create_as("/\u{1}", CreateKind::Persistent), ErrorCode::BadArguments),
        (create_as("/closed/.", CreateKind::Persistent), ErrorCode::NoAuth),
        (create_as("/closed/a", CreateKind::Persistent), ErrorCode::NoAuth),
        (create_as("/", CreateKind::Persistent), ErrorCode::NodeExists),
        (create_as("/zookeeper", CreateKind::Persistent), ErrorCode::NodeExists),
        (create_as("/e", CreateKind::Persistent), ErrorCode::NodeExists),
        (create_as("/e/a", CreateKind::Persistent), ErrorCode::NoChildrenForEphemerals),
        (create_as("/zookeeper/config/a", CreateKind::Persistent), ErrorCode::NoAuth),
    ];
    for (write, code) in cases {
        let before = world.tree.clone();
        assert_eq!(world.execute(write.clone()), Err(code), "{write:?}");
        assert_eq!((world.tree.clone(), world.pending.is_empty()), (before, true));
    }
}

#[test]
fn a_delete_is_checked_in_zookeepers_order() {
    let mut world = World::new();
    world.create("/a").expect("the path is free");
    world.create("/a/b").expect("the path is free");
    let cases = [
        ("", -1, ErrorCode::BadArguments),
        ("a", -1, ErrorCode::BadArguments),
        ("/a\0", -1, ErrorCode::BadArguments),
        ("/", -1, ErrorCode::BadArguments),
        (path::SYSTEM, -1, ErrorCode::BadArguments),
        (path::QUOTA, -1, ErrorCode::BadArguments),
        (path::CONFIG, -1, ErrorCode::BadArguments),
        ("/no/a", -1, ErrorCode::NoNode),
        ("/zookeeper/config/a", -1, ErrorCode::NoAuth),
        ("/no", -1, ErrorCode::NoNode),
        ("/a/", -1, ErrorCode::NoNode),
        ("//a", -1, ErrorCode::NoNode),
        ("/a", 1, ErrorCode::BadVersion),
        ("/a", 0, ErrorCode::NotEmpty),
    ];
    for (path, version, code) in cases {
        assert_eq!(world.execute(delete(path, version)), Err(code), "{path:?}");
    }
    let deleted = ApplyResult {
        outcome: Outcome::Done,
        events: vec![event(EventKind::Deleted, "/a/b"), event(EventKind::ChildrenChanged, "/a")],
    };
    assert_eq!(world.execute(delete("/a/b", 0)), Ok(deleted));
    assert_eq!(world.execute(delete("/a/b", 0)), Err(ErrorCode::NoNode));
}

#[test]
fn set_data_checks_the_version() {
    let mut world = World::new();
    world.create("/a").expect("the path is free");
    world.now_ms = 2000;
    let stat = Stat {
        czxid: 1,
        mzxid: 2,
        ctime: 1000,
        mtime: 2000,
        version: 1,
        data_length: 2,
        pzxid: 1,
        ..Stat::default()
    };
    let applied =
        ApplyResult { outcome: Outcome::Stat(stat), events: vec![event(EventKind::DataChanged, "/a")] };
    assert_eq!(world.execute(set("/a", b"xy", 0)), Ok(applied));
    assert_eq!(world.execute(set("/a", b"", 0)), Err(ErrorCode::BadVersion));
    assert_eq!(world.execute(set("/no", b"", 0)), Err(ErrorCode::NoNode));
    assert_eq!(world.execute(set("/a/", b"", 0)), Err(ErrorCode::BadArguments));
    assert_eq!(world.execute(set("", b"", 0)), Err(ErrorCode::BadArguments));
    assert_eq!(world.execute(set(path::CONFIG, b"", 9)), Err(ErrorCode::NoAuth));
    let null = SetData { path: "/a".to_owned(), data: None, version: -1 };
    world.execute(Write::SetData(null)).expect("it exists");
    assert_eq!(world.tree.get("/a").map(|node| node.data().cloned()), Some(None));
    assert_eq!(world.stat("/a").data_length, 0);
}

#[test]
fn a_version_skips_minus_one() {
    let mut world = World::new();
    world.create("/a").expect("the path is free");
    world.wait(1, Change::SetData { path: "/a".into(), data: None, version: -2 });
    world.flush();
    world.execute(set("/a", b"", -2)).expect("the version is right");
    assert_eq!(world.stat("/a").version, 0);
}

#[test]
fn set_acl_requires_the_admin_permission() {
    let mut world = World::new();
    let me = [Id::new("ip", "10.0.0.1"), Id::new("digest", digest("u:p"))];
    world.create("/a").expect("the path is free");
    let cases = [
        (set_acl("", Vec::new(), -1), ErrorCode::BadArguments),
        (set_acl("/no", Vec::new(), -1), ErrorCode::InvalidAcl),
        (set_acl("/a", requested_acl(31, "auth", ""), -1), ErrorCode::InvalidAcl),
        (set_acl("/no", RequestedAcl::open(), -1), ErrorCode::NoNode),
        (set_acl(path::CONFIG, RequestedAcl::open(), 7), ErrorCode::NoAuth),
        (set_acl("/a", RequestedAcl::open(), 1), ErrorCode::BadVersion),
    ];
    for (write, code) in cases {
        assert_eq!(world.execute(write.clone()), Err(code), "{write:?}");
    }
    let stat = Stat { aversion: 1, ..world.stat("/a") };
    let applied = ApplyResult { outcome: Outcome::Stat(stat), events: Vec::new() };
    assert_eq!(world.execute_as(1, &me, set_acl("/a", requested_acl(31, "auth", ""), 0)), Ok(applied));
    assert_eq!(
        world.tree.get("/a").map(crate::core::tree::Node::acl),
        Some(&[Acl { permissions: 31, id: Id::new("digest", digest("u:p")) }][..])
    );

    for write in [
        set("/a", b"", -1),
        create_as("/a/b", CreateKind::Persistent),
        delete("/a/b", -1),
        check("/a", -1),
        set_acl("/a", RequestedAcl::open(), -1),
    ] {
        assert_eq!(world.execute(write.clone()), Err(ErrorCode::NoAuth), "{write:?}");
    }
    let super_user = [Id::new("super", "")];
    world
        .execute_as(1, &super_user, set_acl("/a", requested_acl(permission::DELETE, "world", "anyone"), 1))
        .expect("the super user bypasses ACLs");
    world
        .execute_as(1, &super_user, create_as("/a/b", CreateKind::Persistent))
        .expect("the super user bypasses ACLs");
    // The parent's ACL decides, not the znode's own.
    world.execute(delete("/a/b", -1)).expect("the parent permits it");
    world.execute(delete("/a", -1)).expect("the root permits it");
}

#[test]
fn a_pending_acl_is_enforced() {
    let mut world = World::new();
    world.create("/a").expect("the path is free");
    world.prepare(1, &[], set_acl("/a", requested_acl(1, "world", "anyone"), 0)).expect("it is permitted");
    let code = world.prepare(1, &[], set("/a", b"", -1)).map_err(|rejected| rejected.code);
    assert_eq!(code, Err(ErrorCode::NoAuth));
}

#[test]
fn a_check_requires_the_version_and_the_read_permission() {
    let mut world = World::new();
    world.create("/a").expect("the path is free");
    let checked = ApplyResult { outcome: Outcome::Multi(vec![Outcome::Done]), events: Vec::new() };
    assert_eq!(world.execute(check("/a", 0)), Ok(checked));
    assert_eq!(world.execute(check("/a", 1)), Err(ErrorCode::BadVersion));
    assert_eq!(world.execute(check("/b", 0)), Err(ErrorCode::NoNode));
    assert_eq!(world.execute(check("b", 0)), Err(ErrorCode::BadArguments));
    assert_eq!(world.tree.last_zxid(), 2);
}

#[test]
fn without_free_space_only_requests_that_add_data_fail() {
    let mut world = World::new();
    for path in ["/a", "/a/b", "/c"] {
        world.create(path).expect("the path is free");
    }
    world.has_free_space = false;
    for write in [
        create_as("/d", CreateKind::Persistent),
        create_as("/d", CreateKind::Ephemeral),
        sequential("/a/s-"),
        set("/a", b"", -1),
        set_acl("/a", RequestedAcl::open(), -1),
    ] {
        assert_eq!(world.execute(write.clone()), Err(ErrorCode::SystemError), "{write:?}");
    }
    // Other errors are reported as always.
    assert_eq!(world.create("/a"), Err(ErrorCode::NodeExists));
    assert_eq!(world.create("/no/a"), Err(ErrorCode::NoNode));
    assert_eq!(world.execute(set("/a", b"", 7)), Err(ErrorCode::BadVersion));
    let ops = |last| vec![MultiOp::Delete(Delete { path: "/a/b".to_owned(), version: 0 }), last];
    let rejected = Rejection { code: ErrorCode::SystemError, results: vec![0, -1] };
    assert_eq!(world.prepare(1, &[], Write::Multi(ops(MultiOp::Create(create("/d"))))), Err(rejected));

    world.execute(check("/a", 0)).expect("nothing changes");
    let shrinking = ops(MultiOp::Check(Check { path: "/a".to_owned(), version: 0 }));
    world.execute(Write::Multi(shrinking)).expect("it adds no data");
    world.execute(delete("/a", -1)).expect("it adds no data");
    world.close(1);
    world.flush();
    world.has_free_space = true;
    world.execute_as(2, &[], create_as("/a", CreateKind::Persistent)).expect("there is free space");
}
