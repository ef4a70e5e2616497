//! Edge cases of rights. Each has its own users and keys, so that all can share a cluster.

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use quorumkv_protocol::access::{AccessChange, Edit, Identity, Record, Role, RowKey, UserRequest};
use quorumkv_protocol::block::Block;
use quorumkv_protocol::client::{Consistency, Write};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::export::{ExportCursor, ExportRequest};
use quorumkv_protocol::hello::Role as HelloRole;
use quorumkv_protocol::history::Retention;
use quorumkv_protocol::lease::LeaseKeysRequest;
use quorumkv_protocol::range::{RangeOptions, Span};
use quorumkv_protocol::transaction::Step;
use quorumkv_protocol::{ErrorCode, NodeId, Request, Response, ResponseEnvelope, Version};
use quorumkv_secure::{ClientTls, Secret};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use super::connection::{
    Connection, client, code, command, command_request, get, put, scan, transaction, write_request,
};
use super::users::{grant, lease, remove_user, role, set, user, wait_enforced, with_password};

/// Grants and revocations reach a connection that is open.
pub(super) async fn rights_change_under_a_connection(cluster: &Cluster, i: usize) -> Result<()> {
    let mut connection = Connection::of(cluster, i, "changing").await?;
    ensure!(!connection.may(get("changing/a", Consistency::Local)).await?, "a name without a row reads");
    grant(cluster, role("changing", &["changing/"], &["changing/"])).await?;
    ensure!(connection.may(get("changing/a", Consistency::Local)).await?, "a grant is not in force at once");
    let done = put("changing/a");
    let Response::Written(first) = connection.ask(done.clone()).await? else { bail!("no put") };

    let revoked = grant(cluster, role("changing", &[], &[])).await?;
    ensure!(!connection.may(put("changing/b")).await?, "a write follows a revocation");
    let retried = connection.ask(done).await?;
    let is_first = matches!(&retried, Response::Written(again) if again.version == first.version);
    ensure!(is_first, "a retry does not get its first result: {retried:?}");
    wait_enforced(cluster, i, revoked).await?;
    ensure!(!connection.may(get("changing/a", Consistency::Local)).await?, "a read follows a revocation");
    Ok(())
}

/// A write needs its right, whichever node forwards it.
pub(super) async fn a_forwarded_write_is_checked(cluster: &Cluster, i: usize) -> Result<()> {
    grant(cluster, role("forwarded", &[], &["forwarded/"])).await?;
    let mut connection = Connection::of(cluster, i, "forwarded").await?;
    ensure!(connection.may(put("forwarded/a")).await?);
    ensure!(!connection.may(put("forwarded0")).await?, "a write outside the prefix");
    Ok(())
}

pub(super) async fn a_removed_user_loses_its_connections(cluster: &Cluster, i: usize) -> Result<()> {
    grant(cluster, role("removed", &["removed/"], &[])).await?;
    let (mut idle, mut watcher) =
        (Connection::of(cluster, i, "removed").await?, Connection::of(cluster, i, "removed").await?);
    ensure!(watcher.watch("removed/").await?);
    remove_user(cluster, "removed").await?;
    let made = grant(cluster, role("removed", &["removed/"], &[])).await?;
    cluster.client().put("removed/a", "v").await?;
    wait_enforced(cluster, i, made).await?;
    let response = idle.ask_if_open(get("removed/a", Consistency::Local)).await?;
    ensure!(
        response.is_none_or(|response| code(&response) == Some(ErrorCode::NotPermitted)),
        "a removed user still reads"
    );
    ensure!(idle.receive::<ResponseEnvelope>().await?.is_none(), "its connection is open");
    ensure!(watcher.next_event().await?.is_none(), "the watch of a removed user has an event");
    ensure!(Connection::of(cluster, i, "removed").await?.may(get("removed/a", Consistency::Local)).await?);
    Ok(())
}

pub(super) async fn a_watch_needs_its_right_throughout(cluster: &Cluster, i: usize) -> Result<()> {
    grant(cluster, role("watcher", &["watched/"], &[])).await?;
    ensure!(!Connection::of(cluster, i, "watcher").await?.watch("watched").await?, "a wider watch starts");
    let (admin, mut watcher) = (cluster.client(), Connection::of(cluster, i, "watcher").await?);
    ensure!(watcher.watch("watched/").await?);
    grant(cluster, role("bystander", &["watched/"], &[])).await?;
    admin.put("watched/before", "v").await?;
    ensure!(
        watcher.next_event().await? == Some("watched/before".into()),
        "another user's change ends the watch"
    );
    grant(cluster, role("watcher", &["elsewhere/"], &[])).await?;
    admin.put("watched/after", "v").await?;
    ensure!(watcher.next_event().await?.is_none(), "an event follows the revocation");
    ensure!(!Connection::of(cluster, i, "watcher").await?.watch("watched/").await?, "the watch resumes");
    Ok(())
}

/// A scan is refused, never filtered, and no cursor leads out of its prefix.
pub(super) async fn prefixes_are_exact(cluster: &Cluster, i: usize) -> Result<()> {
    let admin = cluster.client();
    for key in [&b"p."[..], b"p/a", b"p/\xff\xff", b"p0", b"pq/a", b"\0p"] {
        admin.put(Bytes::from_static(key), "v").await?;
    }
    grant(cluster, role("exact", &["p/", "pq/", "\0"], &[])).await?;
    let mut connection = Connection::of(cluster, i, "exact").await?;
    for prefix in [&b""[..], b"p", b"p0", b"p.", b"\xff"] {
        ensure!(!connection.may(scan(prefix, None)).await?, "{prefix:?} is scanned");
    }
    let both: &[&[u8]] = &[b"p/a", b"p/\xff\xff"];
    for (request, expected) in [
        (scan(b"p/", None), both),
        (scan(b"p/", Some(b"a")), both),
        (scan(b"p/", Some(b"p/\xff\xff")), &[]),
        (scan(b"p/", Some(b"p0")), &[]),
        (scan(b"p/\xff", None), &both[1..]),
        (scan(b"pq/", None), &[b"pq/a"]),
        (scan(b"\0", None), &[b"\0p"]),
    ] {
        let Response::Scanned(page) = connection.ask(request.clone()).await? else {
            bail!("{request:?} is not served")
        };
        ensure!(
            page.items.iter().map(|item| &*item.key).eq(expected.iter().copied()),
            "{request:?}: {page:?}"
        );
    }
    Ok(())
}

pub(super) async fn a_snapshot_belongs_to_its_user(cluster: &Cluster, i: usize) -> Result<()> {
    let admin = cluster.client();
    for key in ["paged/a", "paged/b", "paged/c"] {
        admin.put(key, "v").await?;
    }
    grant(cluster, role("pager", &["paged/"], &[])).await?;
    set(cluster, [user("other-pager", &["pager"], None)]).await?;
    let page = |snapshot, prefix: &'static str| Request::ScanSnapshot {
        snapshot,
        prefix: prefix.into(),
        after: None,
        limit: 1,
    };
    let first = Connection::of(cluster, i, "pager").await?.ask(page(None, "paged/")).await?;
    let Response::SnapshotScanned(first) = first else { bail!("no page: {first:?}") };
    let next = page(Some(first.snapshot), "paged/");

    let foreign = Connection::of(cluster, i, "other-pager").await?.ask(next.clone()).await?;
    ensure!(foreign == Response::SnapshotGone, "another user reads the snapshot");
    let mut again = Connection::of(cluster, i, "pager").await?;
    ensure!(matches!(again.ask(next.clone()).await?, Response::SnapshotScanned(_)));
    ensure!(!again.may(page(Some(first.snapshot), "")).await?, "a later page has a wider prefix");
    wait_enforced(cluster, i, grant(cluster, role("pager", &[], &[])).await?).await?;
    ensure!(!again.may(next).await?, "a later page follows a revocation");
    Ok(())
}

/// The users of a backup and its keys are of one moment, and no read of keys shows a user.
pub(super) async fn a_backup_has_the_users_of_its_snapshot(cluster: &Cluster, i: usize) -> Result<()> {
    let mut admin = Connection::of(cluster, i, "admin").await?;
    grant(cluster, role("early", &["saved/"], &[])).await?;
    cluster.client().put("saved/early", "v").await?;
    let rows = admin.ask(Request::ReadAccess { keeps_snapshot: true }).await?;
    let Response::Access(rows) = rows else { bail!("no users: {rows:?}") };
    ensure!(rows.rows.iter().any(|row| row.record.key() == RowKey::User("early".to_owned())));
    cluster.client().put("saved/late", "v").await?;
    let mut cursor = rows.snapshot.map(|snapshot| ExportCursor { snapshot, lease: None, key: None });
    let mut keys = Vec::new();
    while cursor.is_some() {
        let page = admin.ask(Request::Export(ExportRequest { prefix: Bytes::new(), cursor })).await?;
        let Response::Exported(page) = page else { bail!("no page: {page:?}") };
        ensure!(page.at == rows.at);
        keys.extend(page.items.into_iter().map(|item| item.key));
        cursor = page.next;
    }
    keys.retain(|key| key.ends_with(b"early") || key.ends_with(b"late"));
    ensure!(keys == ["saved/early"], "{keys:?}");

    let export =
        |prefix: &'static str| Request::Export(ExportRequest { prefix: prefix.into(), cursor: None });
    let mut early = Connection::of(cluster, i, "early").await?;
    ensure!(early.may(export("saved/")).await? && !early.may(export("")).await?);
    Ok(())
}

pub(super) async fn the_keys_of_a_lease_need_their_right(cluster: &Cluster, i: usize) -> Result<()> {
    grant(cluster, role("lessee", &["leased/"], &["leased/"])).await?;
    let mut admin = Connection::of(cluster, i, "admin").await?;
    let id = 1 + 2 * i as u64;
    let (own, foreign) =
        (lease(&mut admin, id, "leased/a").await?, lease(&mut admin, id + 1, "leased0").await?);
    let keys = |lease| Request::LeaseKeys(LeaseKeysRequest { lease, after: None, limit: 0 });
    let mut lessee = Connection::of(cluster, i, "lessee").await?;
    ensure!(lessee.may(keys(own)).await?);
    ensure!(!lessee.may(keys(foreign)).await?, "the keys of a foreign lease are listed");
    Ok(())
}

/// The leader answers a used request id before it checks rights.
pub(super) async fn a_used_request_id_reads_nothing(cluster: &Cluster, i: usize) -> Result<()> {
    grant(cluster, role("replayer", &["replayed/"], &["replayed/"])).await?;
    let mut admin = Connection::of(cluster, i, "admin").await?;
    ensure!(
        admin.may(command(Command::SetHistory(Some(Retention::default())))).await?
            && admin.may(put("hidden")).await?
    );
    let steps = |key: &'static str| {
        let put = Step::Put { key: "replayed/a".into(), value: "v".into(), lease: None };
        transaction([put, Step::Get { span: Span::key(key), options: RangeOptions::default() }])
    };
    let first = command_request(steps("replayed/b"));
    let forged = CommandRequest { command: steps("hidden"), ..first.clone() };
    let mut connection = Connection::of(cluster, i, "replayer").await?;
    for (request, reads) in [(first, 1), (forged, 0)] {
        let response = connection.ask(Request::Command(request)).await?;
        let Response::Executed(result) = response else { bail!("{response:?}") };
        ensure!(result.reads.len() == reads, "a used request id has the wrong reads: {result:?}");
    }
    Ok(())
}

pub(super) async fn a_node_is_no_user(cluster: &Cluster, i: usize) -> Result<()> {
    let tls = ClientTls::from_folder(cluster.certs().node())?;
    let mut node = Connection::open(cluster.endpoint(i), Some(&tls), client()).await?;
    ensure!(node.may(Request::Members).await?);
    ensure!(!node.may(get("a", Consistency::Local)).await?, "a node's certificate reads keys");
    Ok(())
}

pub(super) async fn a_client_is_no_forwarder(cluster: &Cluster, i: usize) -> Result<()> {
    set(cluster, [user("impersonated", &["root"], None)]).await?;
    let user = Identity { name: "impersonated".into(), created: Version::ZERO };
    let request = UserRequest::Write(write_request(Write::Delete { key: "a".into() }));
    let mut admin = Connection::of(cluster, i, "admin").await?;
    ensure!(!admin.may(Request::As { user, request }).await?, "a client names a user");
    ensure!(!admin.may(block(None, transaction([put_step("a")]))).await?, "a client sends a block");
    Ok(())
}

fn put_step(key: &'static str) -> Step {
    Step::Put { key: key.into(), value: "v".into(), lease: None }
}

fn block(user: Option<Identity>, command: Command) -> Request {
    Request::Block(Block { user, requests: vec![command_request(command)] })
}

/// Whoever may change rows cannot become a name of `--admins`, which no change could revoke.
pub(super) async fn the_state_gives_admins_no_password(cluster: &Cluster, i: usize) -> Result<()> {
    let secret = Secret::generate();
    wait_enforced(cluster, i, set(cluster, [user("admin", &[], Some(&secret))]).await?).await?;
    let result = with_password(cluster, i, "admin", &secret)?.whoami().await;
    ensure!(result.is_err(), "a stored password proves an administrator");
    Ok(())
}

/// With `--login allow` and `--tls allow`.
pub(super) async fn strangers_keep_their_rights_but_change_no_users(
    cluster: &Cluster,
    i: usize,
) -> Result<()> {
    let edit = || Edit::put(Version::ZERO, Record::Role(Role { admin: true, ..Role::new("planted") }));
    let change = || Command::Access(AccessChange { edits: vec![edit()] });
    let mut stranger = Connection::open(cluster.endpoint(i), None, client()).await?;
    ensure!(stranger.may(put("open")).await? && stranger.may(scan(b"", None)).await?);
    ensure!(stranger.may(Request::Drain { undo: true }).await?);
    ensure!(!stranger.may(command(change())).await?, "a stranger changes users");
    ensure!(!stranger.may(Request::ReadAccess { keeps_snapshot: false }).await?);
    ensure!(
        !Connection::of(cluster, i, "known").await?.may(put("open")).await?,
        "a login has more than its rights"
    );

    set(cluster, [user("rooted", &["root"], None)]).await?;
    let role = HelloRole::Forwarder { node: NodeId::new(7) };
    let mut forwarder = Connection::open(cluster.endpoint(cluster.leader().await?), None, role).await?;
    ensure!(forwarder.may(put("open")).await?);
    ensure!(!forwarder.may(command(change())).await?, "an unproven forwarder changes users");
    let user = Identity { name: "rooted".into(), created: Version::ZERO };
    let named = Request::As { user, request: UserRequest::Command(command_request(change())) };
    ensure!(!forwarder.may(named).await?, "an unproven forwarder gains the rights of a user");

    ensure!(!forwarder.may(block(None, change())).await?, "an unproven forwarder changes users in a block");
    let mut failures = async |user| match forwarder.ask(block(user, transaction([put_step("open")]))).await? {
        Response::Block(result) => {
            Ok(Vec::from_iter(result.failures.iter().map(|(index, failure)| (*index, failure.code))))
        }
        response => bail!("a block got {response:?}"),
    };
    ensure!(failures(None).await?.is_empty());
    let known = Identity { name: "known".into(), created: Version::ZERO };
    ensure!(failures(Some(known)).await? == [(0, ErrorCode::NotPermitted)], "a block's user is not checked");
    Ok(())
}

/// Node `i` is a spare one, whose state is empty.
pub(super) async fn an_empty_node_is_not_ready(cluster: &Cluster, i: usize) -> Result<()> {
    grant(cluster, role("waiting", &["waiting/"], &[])).await?;
    cluster.start_node(i)?;
    // Before that, it is not ready for another reason, which would hide a wrong answer.
    let has_joined = async || anyhow::Ok(cluster.status(i).await?.cluster.is_some());
    wait_until(WAIT_TIMEOUT, "the node knows its cluster", has_joined).await?;
    let mut connection = Connection::of(cluster, i, "waiting").await?;
    ensure!(connection.may(Request::Status).await?);
    let (whoami, read) = (Request::Whoami, get("waiting/a", Consistency::Local));
    let codes = [code(&connection.ask(whoami).await?), code(&connection.ask(read).await?)];
    ensure!(codes == [Some(ErrorCode::NotReady); 2], "an empty node answers from its state: {codes:?}");
    Ok(())
}
