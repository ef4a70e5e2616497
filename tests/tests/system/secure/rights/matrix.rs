//! Every request against every right, at the leader and at a follower.

use anyhow::{Result, ensure};
use quorumkv_protocol::access::{AccessChange, Edit, Identity, Record, Role, UserRequest};
use quorumkv_protocol::client::{Consistency, CountCursor, Write};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::export::{ExportCursor, ExportRequest};
use quorumkv_protocol::history::{HistoryRequest, Retention};
use quorumkv_protocol::lease::{LeaseKeysRequest, LeaseQuery};
use quorumkv_protocol::membership::{Change, ChangeRequest};
use quorumkv_protocol::range::{RangeOptions, RangeRequest, ReadPoint, Span};
use quorumkv_protocol::transaction::{Comparison, LeaseUpdate, Operand, Step, Test, Transaction};
use quorumkv_protocol::{LeaseId, NodeId, Request, Version};
use quorumkv_secure::ClientTls;
use quorumkv_tests::cluster::Cluster;

use super::connection::{Connection, client, command, get, new_id, put, scan, transaction, write_request};
use super::users::{grant, lease, role, set, user};

/// What a request needs, and what a caller has. This model is independent of the function of rights.
type Abilities = u8;

const LOGIN: Abilities = 0;
/// Any caller but a node.
const CLIENT: Abilities = 1;
/// On the prefix `app/`.
const READ: Abilities = 2;
const WRITE: Abilities = 4;
const MEMBERSHIP: Abilities = 8;
const OPERATE: Abilities = 16;
const ADMIN: Abilities = 32;
/// A name that has a row, or is in `--admins`.
const USER: Abilities = 64;
const NOBODY: Abilities = 128;
const ALL: Abilities = NOBODY - 1;

const KEY: &str = "app/key";

/// The names of the certificates. `node` stands for a node's.
const CALLERS: [(&str, Abilities); 10] = [
    ("stranger", CLIENT),
    ("neighbour", USER | CLIENT),
    ("reader", USER | CLIENT | READ),
    ("writer", USER | CLIENT | WRITE),
    ("both", USER | CLIENT | READ | WRITE),
    ("operator", USER | CLIENT | MEMBERSHIP | OPERATE),
    ("manager", ALL),
    ("rooted", ALL),
    ("admin", ALL),
    ("node", MEMBERSHIP),
];

pub(super) async fn every_request_against_every_right(cluster: &Cluster, nodes: &[usize]) -> Result<()> {
    grant(cluster, role("neighbour", &["app0", "app.", "app/key/"], &["app0", "app.", "app/key/"])).await?;
    grant(cluster, role("reader", &["app/"], &[])).await?;
    grant(cluster, role("writer", &[], &["app/"])).await?;
    grant(cluster, Role { operate: true, ..Role::new("operator") }).await?;
    grant(cluster, Role { admin: true, ..Role::new("manager") }).await?;
    set(cluster, [user("both", &["reader", "writer"], None), user("rooted", &["root"], None)]).await?;
    let mut admin = Connection::of(cluster, nodes[0], "admin").await?;
    ensure!(admin.may(command(Command::SetHistory(Some(Retention::default())))).await?);
    let mut wrong = Vec::new();
    for (&i, (name, has)) in nodes.iter().flat_map(|i| CALLERS.map(|caller| (i, caller))) {
        let tls = match name {
            "node" => ClientTls::from_folder(cluster.certs().node())?,
            name => cluster.certs().tls_of(name)?,
        };
        let connect = || Connection::open(cluster.endpoint(i), Some(&tls), client());
        let lease = lease(&mut admin, 1000 + new_id().client.get(), "app/leased").await?;
        let mut connection = connect().await?;
        for (needs, request) in [reads(lease), writes(lease), others()].concat() {
            let is_served = connection.may(request.clone()).await?;
            if is_served != (needs & !has == 0) {
                wrong.push(format!("{name} at node {i}: served is {is_served} for {request:?}"));
            }
        }
        if connect().await?.watch("app/").await? != (has & READ != 0) {
            wrong.push(format!("{name} at node {i}: watch"));
        }
        // A stop that is permitted would end the test, so that is tried elsewhere.
        if has & OPERATE == 0 && connection.may(Request::Stop { at_once: false }).await? {
            wrong.push(format!("{name} at node {i}: stop"));
        }
    }
    ensure!(wrong.is_empty(), "wrong decisions:\n{}", wrong.join("\n"));
    Ok(())
}

fn reads(lease: LeaseId) -> Vec<(Abilities, Request)> {
    let (prefix, limit, consistency) = (|| "app/".into(), 100, Consistency::Quorum);
    let range = |at| {
        let (span, options) = (Span::prefix("app/"), RangeOptions::default());
        Request::Range(RangeRequest { span, options, at, continues: false })
    };
    let query = |steps, at| Request::Query { transaction: Transaction { steps }, at };
    let count = |cursor| Request::Count { prefix: prefix(), cursor, limit, consistency };
    let export = |cursor| Request::Export(ExportRequest { prefix: prefix(), cursor });
    let base = [
        get(KEY, Consistency::Quorum),
        get(KEY, Consistency::Local),
        scan(b"app/", None),
        Request::Scan { prefix: prefix(), after: None, limit, consistency: Consistency::Local },
        Request::ScanSnapshot { snapshot: None, prefix: prefix(), after: None, limit },
        Request::ScanSnapshot { snapshot: Some(7), prefix: prefix(), after: None, limit },
    ];
    let extensions = [
        Request::ScanKeys { prefix: prefix(), after: None, limit, consistency },
        count(None),
        count(Some(CountCursor { snapshot: 7, after: KEY.into() })),
        range(ReadPoint::Quorum),
        range(ReadPoint::Local),
        range(ReadPoint::At(Version::new(1))),
        range(ReadPoint::Snapshot(7)),
        query(vec![get_step()], ReadPoint::Quorum),
        query(vec![get_step()], ReadPoint::Local),
        query(vec![condition(0)], ReadPoint::Quorum),
        Request::History(HistoryRequest { key: KEY.into(), before: None, limit }),
        Request::LeaseKeys(LeaseKeysRequest { lease, after: None, limit }),
        export(Some(ExportCursor { snapshot: 7, lease: None, key: None })),
    ];
    let requests = base.map(Request::from).into_iter().chain(extensions.map(Request::from));
    requests.map(|request| (READ, request)).collect()
}

fn writes(lease: LeaseId) -> Vec<(Abilities, Request)> {
    let write = |write| Request::Write(write_request(write));
    let steps = |steps: &[Step]| command(transaction(steps));
    let put_step = |lease| Step::Put { key: KEY.into(), value: "v".into(), lease };
    let update = Step::Update { key: KEY.into(), value: Some("w".into()), lease: LeaseUpdate::Keep };
    let swap = Write::CompareAndSet { key: KEY.into(), expected: Version::ZERO, value: "v".into() };
    let unused = LeaseId::new(1000 + new_id().client.get());
    vec![
        (WRITE, put(KEY)),
        (WRITE, write(Write::Delete { key: KEY.into() })),
        (READ | WRITE, write(swap)),
        (WRITE, steps(&[put_step(None)])),
        (WRITE, steps(&[update])),
        (READ | WRITE, steps(&[put_step(None), get_step()])),
        // The branch is not taken, and needs its right all the same.
        (READ | WRITE, steps(&[condition(1), put_step(None)])),
        (USER, command(Command::Grant { lease: unused, ttl_ms: 600_000 })),
        (USER, Request::Lease(LeaseQuery::List { from: lease, limit: 1 })),
        (WRITE, steps(&[put_step(Some(lease))])),
        (WRITE, Request::Lease(LeaseQuery::Renew { leases: vec![lease] })),
        (WRITE, command(Command::Revoke { lease })),
        (WRITE, steps(&[Step::Delete { span: Span::prefix("app/") }])),
    ]
}

fn others() -> Vec<(Abilities, Request)> {
    let (since, change) = (Version::new(u64::MAX), Change::Promote(NodeId::new(7)));
    let request = ChangeRequest { request: new_id(), floor: 0, since, change, force: false };
    let role = Record::Role(Role::new(format!("role{}", new_id().client.get())));
    let user = Identity { name: "both".into(), created: Version::ZERO };
    let inner = UserRequest::Write(write_request(Write::Delete { key: KEY.into() }));
    vec![
        (LOGIN, Request::Status),
        (LOGIN, Request::Members),
        (LOGIN, Request::Whoami),
        (LOGIN, Request::Security),
        (CLIENT, Request::HistoryStatus),
        (CLIENT, Request::CommitTimes(Vec::new())),
        (MEMBERSHIP, Request::Change { request, dry_run: true }),
        (OPERATE, Request::Drain { undo: true }),
        (OPERATE, command(Command::Compact { version: Version::new(1) })),
        (OPERATE, command(Command::SetHistory(Some(Retention::default())))),
        (ADMIN, scan(b"", None)),
        (ADMIN, Request::ReadAccess { keeps_snapshot: false }),
        (ADMIN, command(Command::Access(AccessChange { edits: vec![Edit::put(Version::ZERO, role)] }))),
        (NOBODY, Request::As { user, request: inner }),
    ]
}

fn get_step() -> Step {
    Step::Get { span: Span::key(KEY), options: RangeOptions::default() }
}

/// A condition that does not hold.
fn condition(then: u32) -> Step {
    let operand = Operand::Version(Version::new(u64::MAX));
    Step::If {
        tests: vec![Test { span: Span::key(KEY), comparison: Comparison::Equal, operand }],
        then,
        otherwise: 0,
    }
}
