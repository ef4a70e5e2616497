//! Arbitrary bytes as etcd's files.

use prost::Message;
use quorumkv_etcd::messages::Json;
use quorumkv_fuzzing::{Case, fuzz};

use crate::bolt::fnv1a;
use crate::cluster::Cluster;
use crate::raft::{
    Attributes, AuthChange, Caller, Checkpoint, Checkpoints, Entry, HardState, Identity, InternalRequest,
    Publication, Record, SnapFile, Snapshot, SnapshotMark, V2Request, Write,
};
use crate::replay::Replay;
use crate::tests::{Model, change, decode, encode, history, put, replay, segment, segment_of};
use crate::wal::ENTRY;
use crate::{Defect, FileError, Metadata};

const STORE: &str = r#"{"Root":{"Path":"/","Value":"","Children":{
    "0":{"Path":"/0/members/a1/attributes","Value":"{\"name\":\"one\"}"},
    "1":{"Path":"/0/members/a1/raftAttributes","Value":"{\"peerURLs\":[\"a\"],\"isLearner\":true}"},
    "2":{"Path":"/0/removed_members/b2","Value":"","Children":null},"3":{"Path":"/1/key","Value":""}}}}"#;

fn entries() -> [Entry; 5] {
    let v2 = |index, method: &str, path: &'static str| {
        let request = V2Request {
            method: method.into(),
            path: path.into(),
            value: "{}".into(),
            ..V2Request::default()
        };
        Entry { kind: 0, term: 1, index, data: request.encode_to_vec().into() }
    };
    [
        change(1, 0, 1, r#"{"peerURLs":["a"],"name":"one"}"#),
        put(1, 2, "a"),
        v2(3, "PUT", "/0/members/1/attributes"),
        v2(4, "DELETE", "/1/key"),
        change(5, 3, 2, r#"{"peerURLs":["b"],"isLearner":true,"isPromote":false}"#),
    ]
}

/// Entries that follow [`entries`], with the other changes of members and of v2 keys.
fn later_entries() -> [Entry; 8] {
    let normal = |index, request: InternalRequest| Entry {
        kind: 0,
        term: 1,
        index,
        data: request.encode_to_vec().into(),
    };
    let v2 = |method: &str| InternalRequest {
        v2: Some(V2Request {
            method: method.into(),
            path: "/1/d".into(),
            is_recursive: true,
            ..V2Request::default()
        }),
        ..InternalRequest::default()
    };
    let publication = Some(Publication { member: 2, attributes: Some(Attributes { name: "two".into() }) });
    [
        change(6, 3, 3, r#"{"peerURLs":["c"],"isLearner":true}"#),
        change(7, 0, 2, r#"{"peerURLs":null,"isPromote":true}"#),
        change(8, 2, 2, r#"{"peerURLs":["d"]}"#),
        change(9, 1, 1, ""),
        change(10, 0, 1, r#"{"peerURLs":["a"]}"#),
        normal(11, InternalRequest { publication, ..InternalRequest::default() }),
        normal(12, v2("POST")),
        normal(13, v2("DELETE")),
    ]
}

fn json<T: Json>(text: &str) -> T {
    T::from_json(text.as_bytes()).unwrap()
}

/// Requests that close a cluster, and leave it with users, roles, a lease and a key.
fn setup() -> Vec<InternalRequest> {
    let writes = [Write::Grant(json(r#"{"ID":7,"TTL":9}"#)), Write::Put(json(r#"{"key":"YQ==","lease":7}"#))];
    let permission = r#"{"name":"r","perm":{"permType":2,"key":"YQ==","range_end":"eg=="}}"#;
    let changes = [
        AuthChange::UserAdd(json(r#"{"name":"root","hashedPassword":"eA=="}"#)),
        AuthChange::UserGrantRole(json(r#"{"user":"root","role":"root"}"#)),
        AuthChange::UserAdd(json(r#"{"name":"u","options":{"no_password":true}}"#)),
        AuthChange::RoleAdd(json(r#"{"name":"r"}"#)),
        AuthChange::RoleGrantPermission(json(permission)),
        AuthChange::UserGrantRole(json(r#"{"user":"u","role":"r"}"#)),
        AuthChange::Enable(json("{}")),
    ];
    requests_of(writes, changes)
}

/// A request of each kind that [`setup`] lacks.
fn other_requests() -> Vec<InternalRequest> {
    let txn = r#"{"compare":[{"key":"YQ==","target":2,"mod_revision":2}],
        "success":[{"request_put":{"key":"YQ==","ignore_lease":true}},{"request_range":{"key":"Yg==","revision":1}}],
        "failure":[{"request_txn":{"success":[{"request_delete_range":{"key":"YQ=="}}]}}]}"#;
    let overlapping = r#"{"compare":[{"key":"YQ==","result":1,"version":0},
        {"key":"YQ==","target":1,"result":2,"create_revision":9},{"key":"YQ==","target":4,"lease":7},
        {"key":"YQ==","range_end":"Yw==","target":3,"result":3,"value":"eA=="}],
        "success":[{"request_put":{"key":"Yg==","lease":7}},{"request_put":{"key":"Yg==","prev_kv":true}},
        {"request_delete_range":{"key":"YQ==","range_end":"Yw=="}},{"request_put":{"key":"YQ==","ignore_value":true}}]}"#;
    // Only earlier releases admit this nested put, which the user's role does not permit.
    let disputed = r#"{"success":[{"request_txn":{"success":[{"request_put":{"key":"eg=="}}]}}]}"#;
    let writes = [
        Write::Txn(json(txn)),
        Write::Txn(json(overlapping)),
        Write::Txn(json(disputed)),
        Write::Delete(json(r#"{"key":"YQ==","range_end":"Yw==","prev_kv":true}"#)),
        Write::Compact(json(r#"{"revision":2}"#)),
        Write::Revoke(json(r#"{"ID":7}"#)),
        Write::Alarm(json(r#"{"action":1,"alarm":1}"#)),
        Write::Checkpoint(Checkpoints { leases: vec![Checkpoint { id: 7, remaining_ttl: 3 }] }),
    ];
    let changes = [
        AuthChange::UserChangePassword(json(r#"{"name":"u","hashedPassword":"eA=="}"#)),
        AuthChange::UserRevokeRole(json(r#"{"name":"u","role":"r"}"#)),
        AuthChange::UserDelete(json(r#"{"name":"u"}"#)),
        AuthChange::RoleRevokePermission(json(r#"{"role":"r","key":"YQ==","range_end":"eg=="}"#)),
        AuthChange::RoleDelete(json(r#"{"role":"r"}"#)),
        AuthChange::Disable(json("{}")),
    ];
    requests_of(writes, changes)
}

fn requests_of(
    writes: impl IntoIterator<Item = Write>,
    changes: impl IntoIterator<Item = AuthChange>,
) -> Vec<InternalRequest> {
    let by = |name: &str| InternalRequest {
        caller: Some(Caller { name: name.into(), auth_revision: 100 }),
        ..InternalRequest::default()
    };
    let writes = writes.into_iter().map(|write| InternalRequest { write: Some(write), ..by("u") });
    writes.chain(changes.into_iter().map(|auth| InternalRequest { auth: Some(auth), ..by("root") })).collect()
}

fn after_setup(keys: &mut Model) -> Replay<'_, Model> {
    let mut replay = Replay {
        keys,
        metadata: Metadata::default(),
        revision: 1,
        has_latest_rules: false,
        is_undecided: false,
    };
    setup().into_iter().for_each(|request| replay.apply(request).unwrap());
    assert!(replay.metadata.auth.is_enabled && replay.keys.len() == 1);
    replay
}

/// The messages of a case, each of which follows its length.
fn delimited<T: Message + Default>(mut bytes: &[u8]) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || T::decode_length_delimited(&mut bytes).ok())
}

/// No input may cause a read beyond the file.
fn accepted<T>(result: Result<T, FileError>) -> Option<T> {
    result.inspect_err(|error| assert!(!matches!(error.defect, Defect::Io(_)), "{error}")).ok()
}

/// Most bytes of a database are padding or values, so the input has changes for the other words.
#[test]
fn database() {
    let metadata = Metadata { compacted: 3, ..after_setup(&mut Model::new()).metadata };
    let (sample, _) = encode(&metadata, &history(6, 1900));
    let is_used = |at: &usize| ![[0; 16], [7; 16]].contains(&sample.as_chunks().0[at / 16]);
    let places = Vec::from_iter((0..sample.len()).filter(is_used));
    fuzz!(vec![vec![3, 10, 1], vec![1, 24, 4, 2, 40, 4]], |case: &mut Case| {
        let mut file = sample.clone();
        for &[high, low, byte] in case.bytes.as_chunks().0 {
            file[places[usize::from(u16::from_be_bytes([high, low])) % places.len()]] = byte;
        }
        if case.flavour.is_multiple_of(2) {
            // Only the first two pages have a checksum, which would keep the layout from ever changing.
            for meta in [16, 4096 + 16] {
                let checksum = fnv1a(&file[meta..meta + 56]);
                file[meta + 56..meta + 64].copy_from_slice(&checksum.to_le_bytes());
            }
        }
        if let Some((_, history)) = accepted(decode(&file)) {
            assert_eq!(decode(&encode(&Metadata::default(), &history).0).unwrap().1, history);
        }
    });
}

#[test]
fn log() {
    fuzz!(vec![segment(&entries())], |case: &mut Case| drop(accepted(replay(&case.bytes))));
}

/// Records of any kind whose checksums are right.
#[test]
fn records() {
    let others = [
        (1, Identity { member: 1, cluster: 2 }.encode_to_vec()),
        (5, SnapshotMark::default().encode_to_vec()),
        (3, HardState { commit: 2 }.encode_to_vec()),
    ];
    // The value of the put would take most mutations.
    let short = |entry: Entry| if entry.index == 2 { Entry { data: "".into(), ..entry } } else { entry };
    let entries = entries().into_iter().chain(later_entries());
    let records = others.into_iter().chain(entries.map(|entry| (ENTRY, short(entry).encode_to_vec())));
    let sample = records.flat_map(|(kind, data)| {
        Record { kind, checksum: 0, data: data.into() }.encode_length_delimited_to_vec()
    });
    fuzz!(vec![sample.collect()], |case: &mut Case| {
        let records = delimited(&case.bytes).map(|record: Record| (record.kind, record.data.to_vec()));
        accepted(replay(&segment_of(records)));
    });
}

/// Whatever is replayed, each key has a possible revision and an existing lease.
#[test]
fn requests() {
    let samples = setup().into_iter().chain(other_requests()).map(|one| one.encode_length_delimited_to_vec());
    fuzz!(samples.collect(), |case: &mut Case| {
        let mut keys = Model::new();
        let mut replay = after_setup(&mut keys);
        replay.metadata.auth.is_enabled = case.flavour.is_multiple_of(2);
        delimited(&case.bytes).for_each(|request| replay.apply(request).unwrap());
        for item in replay.keys.values() {
            assert!([2, item.create_revision, item.mod_revision, replay.revision.cast_signed()].is_sorted());
            assert!(item.lease == 0 || replay.metadata.leases.contains_key(&item.lease), "{item:?}");
        }
    });
}

/// The content of an entry whose checksum is right.
#[test]
fn entry() {
    let samples = entries().into_iter().chain(later_entries()).map(|entry| entry.data.to_vec());
    let requests = setup().into_iter().chain(other_requests()).map(|request| request.encode_to_vec());
    fuzz!(samples.chain(requests).collect(), |case: &mut Case| {
        let entry =
            Entry { kind: (case.flavour % 2).into(), term: 1, index: 2, data: case.bytes.clone().into() };
        if let Some((keys, _)) = accepted(replay(&segment(&[put(1, 1, "a"), entry]))) {
            assert!(keys.iter().all(|key| !key.is_empty()));
        }
    });
}

/// The store in a `.snap` file whose checksum is right.
#[test]
fn store() {
    fuzz!(vec![STORE.into()], |case: &mut Case| {
        let data = Snapshot { store: case.bytes.clone().into() }.encode_to_vec();
        let file = SnapFile { checksum: crc32c::crc32c(&data), data: data.into() };
        if let Ok(cluster) = Cluster::decode(file.encode_to_vec().into()) {
            assert!(cluster.v2_keys.iter().all(|key| key.starts_with('/')));
        }
    });
}
