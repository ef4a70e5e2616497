//! An in-memory node whose responses can be scripted.

use std::collections::BTreeMap;
use std::io::{Read, Write as _};
use std::net::{TcpListener, TcpStream};
use std::ops::Bound;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use quorumkv_protocol::access::{Proof, Rights, SecurityMode, SecurityStatus, Whoami};
use quorumkv_protocol::client::{
    Consistency, CountCursor, CountStep, Failure, Got, Item, KeyItem, KeyPage, NodeRole, NodeStatus, Scanned,
    SnapshotPage, Versioned, Write, WriteOutcome, Written,
};
use quorumkv_protocol::export::{ExportCursor, ExportPage, ExportRequest};
use quorumkv_protocol::frame::{self, FrameDecoder, PEER_FRAME_LIMIT};
use quorumkv_protocol::hello::{Hello, HelloReply, Limits, VERSIONS, Welcome};
use quorumkv_protocol::history::{ClusterSettings, HistoryStatus};
use quorumkv_protocol::lease::{LeaseAnswer, LeaseStatus};
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::range::{KeyValue, Projection, RangePage, RangeRequest, RangeResult};
use quorumkv_protocol::{
    ClusterId, Epoch, ErrorCode, LeaseId, NodeId, Request, RequestEnvelope, Response, ResponseEnvelope,
    Version,
};

pub(crate) const CLUSTER: ClusterId = ClusterId::new(7);

/// The maximum number of items in a page of a snapshot, so that few keys make several pages.
const MAX_SNAPSHOT_ITEMS: usize = 1_000;

/// Answers some requests instead of the store.
type Script = Box<dyn FnMut(&Request) -> Option<Response> + Send>;

/// A node on its own port. Its threads end with the test's process.
pub(crate) struct FakeNode {
    pub(crate) address: String,
    state: Arc<Mutex<State>>,
}

struct State {
    status: NodeStatus,
    script: Script,
    /// The response to every extension, instead of that of the store.
    canned: Option<Response>,
    store: BTreeMap<Bytes, Versioned>,
    /// The requested snapshots, by number.
    snapshots: Vec<(Version, BTreeMap<Bytes, Versioned>)>,
    version: u64,
    stopped: bool,
    has_users: bool,
}

impl FakeNode {
    /// A leader that executes every request.
    pub(crate) fn start() -> Self {
        Self::scripted(1, |_| None)
    }

    /// A node that answers by `script` where that answers, and from its store otherwise.
    pub(crate) fn scripted(
        id: u64,
        script: impl FnMut(&Request) -> Option<Response> + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound").to_string();
        let status = status(NodeId::new(id), &address);
        let (store, snapshots) = (BTreeMap::new(), Vec::new());
        let state = State {
            status,
            script: Box::new(script),
            canned: None,
            store,
            snapshots,
            version: 41,
            stopped: false,
            has_users: false,
        };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let (stream, state) = (stream.expect("a connection comes in"), Arc::clone(&shared));
                std::thread::spawn(move || serve(stream, &state));
            }
        });
        Self { address, state }
    }

    /// Answers every request but plain reads, writes and controls with this response from now on.
    pub(crate) fn answer_with(&self, response: Response) {
        self.state.lock().unwrap().canned = Some(response);
    }

    /// Reports from now on that it knows users, although logins are off.
    pub(crate) fn report_users(&self) {
        self.state.lock().unwrap().has_users = true;
    }

    /// Changes its status.
    pub(crate) fn set_status(&self, change: impl FnOnce(&mut NodeStatus)) {
        change(&mut self.state.lock().unwrap().status);
    }

    /// Whether it received a stop request.
    pub(crate) fn was_stopped(&self) -> bool {
        self.state.lock().unwrap().stopped
    }

    /// Everything it holds.
    pub(crate) fn content(&self) -> Vec<(Bytes, Bytes)> {
        let state = self.state.lock().unwrap();
        state.store.iter().map(|(key, held)| (key.clone(), held.value.clone())).collect()
    }

    /// Sets a key directly.
    pub(crate) fn hold(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.state.lock().unwrap().put(key.into(), value.into());
    }
}

/// A refusal.
pub(crate) fn failed(code: ErrorCode, message: &str) -> Response {
    Response::Failed(Failure { code, message: message.to_owned(), leader: None, evidence: None })
}

fn status(node: NodeId, address: &str) -> NodeStatus {
    NodeStatus {
        node,
        address: address.to_owned(),
        cluster: Some(CLUSTER),
        role: NodeRole::Leader,
        epoch: Epoch::new(3, node),
        leader: Some(node),
        leader_address: Some(address.to_owned()),
        last: Version::new(41),
        committed: Version::new(41),
        applied: Version::new(40),
        lag: 0,
        sync_p99_us: 1_234,
        zookeeper: "connected".to_owned(),
        ready: true,
        remarks: String::new(),
        software: "0.3.0".to_owned(),
        uptime_s: 60,
        members: vec![Member { node, address: address.to_owned() }],
        takeover: None,
        gave_up: None,
        damage: None,
    }
}

impl State {
    fn answer(&mut self, request: Request) -> Response {
        if let Some(response) = (self.script)(&request) {
            return response;
        }
        match request {
            Request::Write(request) => Response::Written(self.write(request.write)),
            Request::Get { key, .. } => {
                Response::Got(Got { value: self.store.get(&key).cloned(), age_ms: None, evidence: None })
            }
            Request::Scan { prefix, after, limit, .. } => {
                let at = Version::new(self.version);
                Response::Scanned(scan(&self.store, at, &prefix, after.as_ref(), limit as usize))
            }
            Request::ScanSnapshot { snapshot, prefix, after, limit } => {
                let snapshot = snapshot.unwrap_or_else(|| {
                    self.snapshots.push((Version::new(self.version), self.store.clone()));
                    self.snapshots.len() as u64 - 1
                });
                let (at, store) = &self.snapshots[usize::try_from(snapshot).unwrap()];
                let limit = (limit as usize).min(MAX_SNAPSHOT_ITEMS);
                let page = scan(store, *at, &prefix, after.as_ref(), limit);
                Response::SnapshotScanned(SnapshotPage { snapshot, page })
            }
            Request::Status => Response::Status(Box::new(self.status.clone())),
            Request::Stop { .. } => {
                self.stopped = true;
                Response::Stopping
            }
            Request::Members | Request::Change { .. } | Request::Drain { .. } => {
                panic!("a script has to answer this")
            }
            request => self.answer_rejectable(request),
        }
    }

    fn answer_rejectable(&self, request: Request) -> Response {
        if let Some(response) = &self.canned {
            return response.clone();
        }
        let at = Version::new(self.version);
        match request {
            Request::ScanKeys { prefix, after, limit, .. } => {
                let page = scan(&self.store, at, &prefix, after.as_ref(), limit as usize);
                let key = |item: Item| KeyItem { key: item.key, version: item.value.version };
                Response::Keys(KeyPage {
                    items: page.items.into_iter().map(key).collect(),
                    more: page.more,
                    at,
                })
            }
            Request::Count { prefix, cursor, .. } => {
                let after = cursor.map(|cursor| cursor.after);
                let page = scan(&self.store, at, &prefix, after.as_ref(), MAX_SNAPSHOT_ITEMS);
                let last = page.items.last().filter(|_| page.more);
                let next = last.map(|item| CountCursor { snapshot: 0, after: item.key.clone() });
                Response::Counted(CountStep { keys: page.items.len() as u64, next, at })
            }
            Request::HistoryStatus => {
                Response::HistoryStatus(HistoryStatus { settings: ClusterSettings::default(), at, bytes: 0 })
            }
            Request::Lease(_) => {
                let lease = LeaseStatus { id: LeaseId::new(1), ttl_ms: 60_000, remaining_ms: 1 };
                Response::Lease(LeaseAnswer { leases: vec![lease], more: false })
            }
            Request::Whoami => Response::Whoami(Whoami::unnamed(Proof::Anonymous, &Rights::anonymous())),
            Request::Security => Response::Security(SecurityStatus {
                tls: SecurityMode::Off,
                login: SecurityMode::Off,
                plain_connections: 1,
                anonymous_connections: 1,
                certificate_expiry: None,
                enforced: at,
                has_users: self.has_users,
            }),
            other => panic!("the fake node does not know {other:?}"),
        }
    }

    /// Serves an export as a snapshot, which a script may answer.
    fn export(&mut self, ExportRequest { prefix, cursor }: ExportRequest) -> Response {
        let (snapshot, after) = cursor.map_or((None, None), |cursor| (Some(cursor.snapshot), cursor.key));
        let response = self.answer(Request::ScanSnapshot { snapshot, prefix, after, limit: u32::MAX });
        let Response::SnapshotScanned(SnapshotPage { snapshot, page }) = response else {
            return response;
        };
        let last = page.items.last().filter(|_| page.more);
        let next = last.map(|item| ExportCursor { snapshot, lease: None, key: Some(item.key.clone()) });
        let item = |Item { key, value }| KeyMeta::default().item(key, value.value, value.version);
        let (items, settings) = (page.items.into_iter().map(item).collect(), ClusterSettings::default());
        Response::Exported(ExportPage { at: page.at, settings, leases: Vec::new(), items, next })
    }

    /// Serves a range as a scan, which a script may answer if it has values. Keys below `leased/` have a lease.
    fn range(&mut self, RangeRequest { span, options, .. }: RangeRequest) -> Response {
        let after = self.store.range::<Bytes, _>(..span.start()).next_back().map(|(key, _)| key.clone());
        let (prefix, consistency) = (Bytes::new(), Consistency::Quorum);
        let response = if options.projection == Projection::Keys {
            let at = Version::new(self.version);
            Response::Scanned(scan(&self.store, at, &prefix, after.as_ref(), options.limit as usize))
        } else {
            self.answer(Request::Scan { prefix, after, limit: options.limit, consistency })
        };
        let Response::Scanned(Scanned { items, more, at }) = response else { return response };
        let more = more && items.iter().all(|item| span.contains(&item.key));
        let item = |Item { key, value }| KeyValue {
            lease: key.starts_with(b"leased/").then_some(LeaseId::new(1)),
            ..KeyMeta::default().item(key, value.value, value.version)
        };
        let items: Vec<_> = items.into_iter().filter(|item| span.contains(&item.key)).map(item).collect();
        let result = RangeResult { count: items.len() as u64, items, more };
        Response::Range(RangePage { result, at, snapshot: None })
    }

    fn put(&mut self, key: Bytes, value: Bytes) -> WriteOutcome {
        self.version += 1;
        self.store.insert(key, Versioned { version: Version::new(self.version), value });
        WriteOutcome::Applied
    }

    fn write(&mut self, write: Write) -> Written {
        let outcome = match write {
            Write::Put { key, value } => self.put(key, value),
            Write::Delete { key } if self.store.remove(&key).is_some() => {
                self.version += 1;
                WriteOutcome::Applied
            }
            Write::Delete { .. } => WriteOutcome::NotFound,
            Write::CompareAndSet { key, expected, value } => {
                let actual = self.store.get(&key).map_or(Version::ZERO, |held| held.version);
                if actual == expected { self.put(key, value) } else { WriteOutcome::Mismatch { actual } }
            }
        };
        Written { outcome, version: Version::new(self.version), leader: None }
    }
}

fn scan(
    store: &BTreeMap<Bytes, Versioned>,
    at: Version,
    prefix: &Bytes,
    after: Option<&Bytes>,
    limit: usize,
) -> Scanned {
    let from = after.map_or(Bound::Included(prefix), Bound::Excluded);
    let matching = store.range::<Bytes, _>((from, Bound::Unbounded));
    let mut matching = matching.filter(|(key, _)| key.starts_with(prefix));
    let item = |(key, held): (&Bytes, &Versioned)| Item { key: key.clone(), value: held.clone() };
    let items = matching.by_ref().take(limit).map(item).collect();
    Scanned { items, more: matching.next().is_some(), at }
}

/// The address of a node that refuses every Hello with the words of a release before the floor.
pub(crate) fn refusing_as_0_2() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            next_frame(&mut stream, &mut BytesMut::new());
            let message =
                "no common protocol version: this node speaks 1 to 4, the other side 5 to 6".to_owned();
            send(&mut stream, &HelloReply::Refused { code: ErrorCode::UnsupportedVersion, message });
        }
    });
    address
}

/// Serves a connection until the other side closes it.
fn serve(mut stream: TcpStream, state: &Mutex<State>) {
    let mut inbox = BytesMut::new();
    let Some(body) = next_frame(&mut stream, &mut inbox) else { return };
    let _hello: Hello = frame::decode(&body).expect("kvctl says Hello");
    let node = state.lock().unwrap().status.node;
    let limits = Limits { value: 1 << 20, ..Limits::DEFAULT };
    let welcome = Welcome {
        version: VERSIONS.highest,
        cluster: Some(CLUSTER),
        node,
        committed: Version::new(41),
        limits,
    };
    send(&mut stream, &HelloReply::Welcome(welcome));
    while let Some(body) = next_frame(&mut stream, &mut inbox) {
        let envelope: RequestEnvelope = frame::decode(&body).expect("kvctl sends requests");
        let body = match envelope.body {
            Request::Export(request) => state.lock().unwrap().export(request),
            Request::Range(request) => state.lock().unwrap().range(request),
            request => state.lock().unwrap().answer(request),
        };
        send(&mut stream, &ResponseEnvelope { correlation: envelope.correlation, body });
    }
}

fn send(stream: &mut TcpStream, message: &impl serde::Serialize) {
    let mut out = BytesMut::new();
    frame::encode(message, &mut out);
    // kvctl may have exited meanwhile.
    let _ = stream.write_all(&out);
}

fn next_frame(stream: &mut TcpStream, inbox: &mut BytesMut) -> Option<Bytes> {
    let decoder = FrameDecoder::new(PEER_FRAME_LIMIT);
    let mut buffer = [0; 64 << 10];
    loop {
        if let Some(body) = decoder.decode(inbox).expect("kvctl sends well-formed frames") {
            return Some(body);
        }
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => return None,
            Ok(read) => inbox.extend_from_slice(&buffer[..read]),
        }
    }
}
