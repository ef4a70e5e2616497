//! Random operations of several sessions: their results do not depend on when transactions are applied, and
//! preserve the tree's invariants.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;

use super::tests::{World, create, requested_acl};
use super::{PendingChanges, Rejection};
use crate::core::tree::{Node, Tree};
use crate::core::txn::Change;
use crate::wire::path;
use crate::wire::{
    Check, Create, CreateKind, Delete, EventKind, Id, MultiOp, RequestedAcl, SetAcl, SetData, Write,
    permission,
};

/// An event at a server.
#[derive(Clone, Debug)]
enum ModelStep {
    Write {
        session: i64,
        write: Write,
    },
    Close(i64),
    /// Recreates a session once its close is applied.
    Open(i64),
    Reap(String),
    Time(i64),
    /// Applies the waiting transactions.
    Flush,
}

fn paths() -> impl Strategy<Value = String> {
    let names = prop::sample::select(vec!["a", "b", "c", "s-0000000000", "s-0000000001"]);
    prop::collection::vec(names, 1..4).prop_map(|names| format!("/{}", names.join("/")))
}

fn versions() -> impl Strategy<Value = i32> {
    prop_oneof![4 => Just(-1), 1 => 0..3]
}

fn data() -> impl Strategy<Value = Option<Bytes>> {
    prop_oneof![Just(None), "[a-z]{0,5}".prop_map(|text| Some(Bytes::from(text)))]
}

fn acls() -> impl Strategy<Value = Vec<RequestedAcl>> {
    let read = requested_acl(permission::ALL - permission::WRITE, "world", "anyone");
    let own = requested_acl(permission::ALL, "auth", "");
    let null = vec![RequestedAcl { permissions: 1, scheme: Some("digest".to_owned()), id: None }];
    prop_oneof![24 => Just(RequestedAcl::open()), 2 => Just(read), 2 => Just(own), 1 => Just(Vec::new()), 1 => Just(null)]
}

fn creates() -> impl Strategy<Value = Create> {
    let kinds = prop_oneof![
        4 => Just(CreateKind::Persistent),
        2 => Just(CreateKind::Ephemeral),
        1 => Just(CreateKind::Container),
        1 => (0..30_i64).prop_map(CreateKind::Ttl),
    ];
    (paths(), data(), acls(), kinds, prop::bool::weighted(0.3)).prop_map(
        |(path, data, acl, kind, sequential)| {
            let path = if sequential {
                format!("{}/s-", path::parent(&path).unwrap_or("").trim_end_matches('/'))
            } else {
                path
            };
            Create { data, acl, kind, sequential, ..create(&path) }
        },
    )
}

fn ops() -> impl Strategy<Value = MultiOp> {
    prop_oneof![
        5 => creates().prop_map(MultiOp::Create),
        3 => (paths(), versions()).prop_map(|(path, version)| MultiOp::Delete(Delete { path, version })),
        2 => (paths(), data(), versions())
            .prop_map(|(path, data, version)| MultiOp::SetData(SetData { path, data, version })),
        1 => (paths(), versions()).prop_map(|(path, version)| MultiOp::Check(Check { path, version })),
    ]
}

fn writes() -> impl Strategy<Value = Write> {
    prop_oneof![
        10 => ops().prop_map(|op| match op {
            MultiOp::Create(create) => Write::Create(create),
            MultiOp::Delete(delete) => Write::Delete(delete),
            MultiOp::SetData(set) => Write::SetData(set),
            MultiOp::Check(check) => Write::Multi(vec![MultiOp::Check(check)]),
        }),
        1 => (paths(), acls(), versions()).prop_map(|(path, acl, version)| Write::SetAcl(SetAcl { path, acl, version })),
        4 => prop::collection::vec(ops(), 0..4).prop_map(Write::Multi),
    ]
}

fn steps() -> impl Strategy<Value = Vec<ModelStep>> {
    let step = prop_oneof![
        30 => (1..4_i64, writes()).prop_map(|(session, write)| ModelStep::Write { session, write }),
        1 => (1..4_i64).prop_map(ModelStep::Close),
        2 => (1..4_i64).prop_map(ModelStep::Open),
        3 => paths().prop_map(ModelStep::Reap),
        3 => (1..20_i64).prop_map(ModelStep::Time),
        5 => Just(ModelStep::Flush),
    ];
    prop::collection::vec(step, 1..80)
}

/// A world with a quota on /a.
fn world() -> World {
    let mut world = World::new();
    for session in 1..4 {
        world.wait(session, Change::CreateSession { timeout_ms: 1000, password: [0; 16] });
    }
    for name in ["a", "a/zookeeper_limits", "a/zookeeper_stats"] {
        let write = Write::Create(create(&format!("/zookeeper/quota/{name}")));
        world.prepare(1, &[], write).expect("the path is free");
    }
    world.flush();
    world
}

/// The result of a step, unless a server would never take it.
fn take(world: &mut World, open: &mut BTreeSet<i64>, step: &ModelStep) -> Option<Result<Change, Rejection>> {
    match step {
        ModelStep::Write { session, write } if open.contains(session) => {
            let ids = [Id::new("ip", "127.0.0.1"), Id::new("digest", format!("user{session}:hash"))];
            let ids = if *session == 3 { &ids[..1] } else { &ids };
            Some(world.prepare(*session, ids, write.clone()))
        }
        ModelStep::Close(session) if open.remove(session) => {
            // Pending znodes are deleted last within a bucket, so only the order depends on what was
            // applied already.
            let Change::CloseSession { mut ephemerals } = world.close(*session) else {
                panic!("a session ends")
            };
            ephemerals.sort();
            Some(Ok(Change::CloseSession { ephemerals }))
        }
        ModelStep::Open(session) if open.insert(*session) => {
            apply(world, &mut BTreeMap::new());
            world.wait(*session, Change::CreateSession { timeout_ms: 1000, password: [1; 16] });
            None
        }
        ModelStep::Reap(path) => world.reap(path).map(Ok),
        ModelStep::Time(ms) => {
            world.now_ms += ms;
            None
        }
        ModelStep::Write { .. } | ModelStep::Close(_) | ModelStep::Open(_) | ModelStep::Flush => None,
    }
}

/// Applies the waiting transactions, and checks each. `creations` counts the children that each znode has
/// had, according to the events.
fn apply(world: &mut World, creations: &mut BTreeMap<String, i32>) {
    for txn in std::mem::take(&mut world.waiting) {
        let snapshot = world.tree.clone();
        let before = snapshot.clone();
        let applied = world.tree.apply(&txn);
        assert!(snapshot == before, "a clone does not change");
        let mut again = world.tree.clone();
        again.redo(&txn);
        assert_eq!(again, world.tree, "{txn:?} is idempotent");
        for event in applied.events {
            match event.kind {
                EventKind::Created => {
                    let parent = path::parent(&event.path).expect("the root is not created");
                    *creations.entry(parent.to_owned()).or_default() += 1;
                    creations.insert(event.path.to_string(), 0);
                }
                EventKind::Deleted => drop(creations.remove(&*event.path)),
                EventKind::DataChanged | EventKind::ChildrenChanged => {}
            }
        }
    }
    world.pending.prune(world.zxid);
    assert_eq!(world.pending, PendingChanges::new());
}

fn check(tree: &Tree, creations: &BTreeMap<String, i32>) {
    tree.check_invariants();
    for (path, count) in creations {
        assert_eq!(tree.get(path).map(Node::creations), Some(*count), "{path}");
    }
    let subtree: Vec<_> = creations.keys().filter(|path| *path == "/a" || path.starts_with("/a/")).collect();
    let bytes: usize = subtree.iter().filter_map(|path| tree.get(path)).map(Node::data_len).sum();
    let stats = tree.get("/zookeeper/quota/a/zookeeper_stats").and_then(Node::data);
    assert_eq!(stats, Some(&Bytes::from(format!("count={},bytes={bytes}", subtree.len()))));

    let mut bytes = Vec::new();
    tree.encode(&mut bytes).expect("writing to memory cannot fail");
    assert_eq!(&Tree::decode(&mut bytes.as_slice()).expect("it is a tree"), tree);
}

proptest! {
    #[test]
    fn pending_changes_behave_as_if_applied(steps in steps()) {
        let (mut eager, mut lazy) = (world(), world());
        let (mut open, mut open_too) = (BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 3]));
        let mut creations = BTreeMap::new();
        for step in &steps {
            prop_assert_eq!(take(&mut eager, &mut open, step), take(&mut lazy, &mut open_too, step));
            apply(&mut eager, &mut creations);
            check(&eager.tree, &creations);
            if matches!(step, ModelStep::Flush) {
                apply(&mut lazy, &mut BTreeMap::new());
                prop_assert_eq!(&eager.tree, &lazy.tree);
            }
        }
        apply(&mut lazy, &mut BTreeMap::new());
        prop_assert_eq!(eager.tree, lazy.tree);
    }
}
