// Written by `.ci/released --pin 3e97cd1`: the API of `keeper` that no earlier release pins.

function!(keeper::acl::Subject::ids, fn(a: keeper::acl::Subject) -> impl Iterator<Item = keeper::wire::Id>);
traits!(keeper::acl::Subject: Auto, Value);
function!(keeper::acl::authenticate, fn(a: &str, b: Option<&[u8]>, c: &[keeper::wire::Id], d: Option<&str>) ->
    Result<Vec<keeper::wire::Id>, keeper::wire::ErrorCode>);
function!(keeper::acl::fix, fn(a: &[keeper::wire::AskedAcl], b: &[keeper::wire::Id], c: bool) ->
    Result<Vec<keeper::wire::Acl>, keeper::wire::ErrorCode>);
function!(keeper::acl::told, fn(a: &[keeper::wire::Id]) -> impl Iterator<Item = &keeper::wire::Id>);
traits!(keeper::config::ConfigError: Auto, Debug, Display, From<keeper::config::settings::SettingError>,
    From<keeper::ensemble::NoServers>, From<keeper::server::NoWord>, error::Error);
traits!(keeper::core::Ask: Auto, Serde, Value);
function!(keeper::core::Keeper::is_read_only, fn(a: &keeper::core::Keeper) -> bool);
function!(keeper::core::Keeper::wanted, fn(a: &keeper::core::Keeper) -> Option<keeper::ensemble::Wanted>);
function!(keeper::core::Keeper::steps, fn(a: &keeper::core::Keeper) -> Vec<protocol::membership::Change>);
function!(keeper::core::Keeper::watch_count, fn(a: &keeper::core::Keeper) -> usize);
function!(keeper::core::Keeper::measures, const fn(a: &keeper::core::Keeper) -> &keeper::core::Measures);
function!(keeper::core::Keeper::new, fn(a: keeper::state::State, b: keeper::core::Settings, c:
    keeper::core::Now) -> keeper::core::Keeper);
function!(keeper::core::Keeper::state, const fn(a: &keeper::core::Keeper) -> &keeper::state::State);
function!(keeper::core::Keeper::is_alone, fn(a: &keeper::core::Keeper) -> bool);
function!(keeper::core::Keeper::leads, const fn(a: &keeper::core::Keeper) -> bool);
function!(keeper::core::Keeper::is_led, const fn(a: &keeper::core::Keeper) -> bool);
function!(keeper::core::Keeper::open_lane, fn(a: &mut keeper::core::Keeper, b: protocol::NodeId) ->
    Option<(protocol::Epoch, u32)>);
function!(keeper::core::Keeper::replace, fn(a: &mut keeper::core::Keeper, b: keeper::state::State));
fields!(keeper::core::Latencies { total_ms: u64; .. });
function!(keeper::core::Latencies::buckets, fn(a: &keeper::core::Latencies) -> impl Iterator<Item =
    (Option<u64>, u64)>);
traits!(keeper::core::Latencies: Auto, Copy, Default, Value);
fields!(keeper::core::Measures { reads: keeper::core::Latencies, writes: keeper::core::Latencies, errors:
    HashMap<keeper::wire::ErrorCode, u64> });
traits!(keeper::core::Measures: Auto, Default, Value);
fields!(keeper::core::Now { monotonic_ms: u64, steady_ms: u64, wall_ms: i64 });
fields!(keeper::core::Refused { code: keeper::wire::ErrorCode, results: Vec<i32>, after: i64 });
traits!(keeper::core::Refused: Auto, Serde, Value);
traits!(keeper::core::Tell: Auto, Serde, Value);
function!(keeper::ensemble::Address::of_peers, fn(a: &keeper::ensemble::Address) -> String);
traits!(keeper::ensemble::Address: Auto, Value);
fields!(keeper::ensemble::Config { server: u8, servers: keeper::ensemble::Servers });
traits!(keeper::ensemble::Config: Auto, Value);
function!(keeper::ensemble::Formation::new, const fn(a: u8, b: BTreeMap<u8, String>, c:
    keeper::storage::Identity) -> keeper::ensemble::Formation);
function!(keeper::ensemble::Formation::introduction, fn(a: &keeper::ensemble::Formation) ->
    keeper::ensemble::Introduction);
function!(keeper::ensemble::Formation::heard, fn(a: &mut keeper::ensemble::Formation, b:
    keeper::ensemble::Introduction));
function!(keeper::ensemble::Formation::remembered, fn(a: &mut keeper::ensemble::Formation, b:
    keeper::storage::Identity));
function!(keeper::ensemble::Formation::step, fn(a: &keeper::ensemble::Formation, b: u64) ->
    keeper::ensemble::Step);
traits!(keeper::ensemble::Formation: Auto, Debug);
fields!(keeper::ensemble::Introduction { server: u8, servers: BTreeMap<u8, String>, node: protocol::NodeId,
    ensemble: Option<(protocol::ClusterId, Vec<(protocol::NodeId, String)>)>, has_begun: bool, members:
    Vec<(protocol::NodeId, String)> });
traits!(keeper::ensemble::Introduction: Auto, Serde, Value);
traits!(keeper::ensemble::NoServers: Auto, Display, Value, error::Error);
traits!(keeper::config::ConfigError: From<keeper::ensemble::NoServers>);
fields!(keeper::ensemble::Servers { 0: BTreeMap<u8, keeper::ensemble::Address> });
function!(keeper::ensemble::Servers::changed, fn(a: &keeper::ensemble::Servers, b: &keeper::wire::Reconfig) ->
    Result<keeper::ensemble::Servers, keeper::ensemble::NoServers>);
function!(keeper::ensemble::Servers::addresses, fn(a: &keeper::ensemble::Servers) -> BTreeMap<u8, String>);
traits!(keeper::ensemble::Servers: Auto, Display, FromStr<Err = keeper::ensemble::NoServers>, Value);
traits!(keeper::ensemble::Step: Auto, Value);
fields!(keeper::ensemble::Wanted { servers: BTreeMap<u8, String>, is_exact: bool });
function!(keeper::ensemble::Wanted::new, fn(a: &keeper::ensemble::Servers, b: bool) ->
    keeper::ensemble::Wanted);
function!(keeper::ensemble::Wanted::missing, fn(a: &keeper::ensemble::Wanted, b:
    &protocol::membership::Configuration) -> impl Iterator<Item = u8>);
function!(keeper::ensemble::Wanted::are_catching_up, fn(a: &keeper::ensemble::Wanted, b:
    &protocol::membership::Configuration) -> bool);
function!(keeper::ensemble::Wanted::is_reached, fn(a: &keeper::ensemble::Wanted, b:
    &protocol::membership::Configuration) -> bool);
function!(keeper::ensemble::Wanted::is_reached_but_for, fn(a: &keeper::ensemble::Wanted, b:
    &protocol::membership::Configuration, c: Option<protocol::NodeId>) -> bool);
function!(keeper::ensemble::Wanted::steps, fn(a: &keeper::ensemble::Wanted, b:
    &protocol::membership::Configuration, c: protocol::NodeId) -> Vec<protocol::membership::Change>);
function!(keeper::ensemble::Wanted::found, fn(a: &keeper::ensemble::Wanted, b:
    &protocol::membership::Configuration, c: u8, d: protocol::NodeId) ->
    Option<protocol::membership::Change>);
traits!(keeper::ensemble::Wanted: Auto, Value);
function!(keeper::ensemble::introduce, fn(a: u8, b: &BTreeMap<u8, String>, c: &keeper::storage::Identity, d:
    &protocol::membership::Configuration) -> keeper::ensemble::Introduction);
constant!(keeper::monitoring::OPENMETRICS, &str);
function!(keeper::monitoring::register_build, fn(a: &mut Registry, b: &'static str, c: &'static str));
function!(keeper::monitoring::register_process, fn(a: &mut Registry, b: SystemTime));
function!(keeper::server::Server::admin_address, const fn(a: &keeper::server::Server) -> Option<SocketAddr>);
variants!(keeper::server::StartError { Storage { 0: keeper::storage::OpenError }, Listen { address:
    SocketAddr, source: io::Error }, Tls { 0: keeper::server::TlsError }, Ensemble { 0: String }, Panic { 0:
    String } });
function!(keeper::server::Whitelist::with_read_only_mode, fn() -> keeper::server::Whitelist);
function!(keeper::signals::StopSignals::new, fn() -> io::Result<keeper::signals::StopSignals>);
function!(keeper::signals::StopSignals::next, send async fn(a: &mut keeper::signals::StopSignals) -> &'static
    str);
function!(keeper::signals::StopSignals::have_come, send async fn(a: &mut keeper::signals::StopSignals) ->
    bool);
traits!(keeper::signals::StopSignals: Auto, Debug);
fields!(keeper::state::State { tree: keeper::tree::Tree, applied: protocol::EntryId, members:
    protocol::membership::Configuration });
function!(keeper::state::State::first, fn(a: protocol::membership::Configuration) -> keeper::state::State);
function!(keeper::state::State::is_alone, fn(a: &keeper::state::State, b: protocol::NodeId) -> bool);
traits!(keeper::state::State: Auto, Value);
function!(keeper::storage::Directory::rescue, fn(a: &Path, b: &Path, c: &keeper::storage::Options, d: u8) ->
    Result<bool, keeper::storage::OpenError>);
function!(keeper::storage::Directory::open, fn(a: &Path, b: keeper::storage::Options, c: u8, d: bool) ->
    Result<keeper::storage::Directory, keeper::storage::OpenError>);
function!(keeper::storage::Directory::identity, const fn(a: &keeper::storage::Directory) ->
    &keeper::storage::Identity);
function!(keeper::storage::Directory::expect_others, const fn(a: &mut keeper::storage::Directory));
function!(keeper::storage::Directory::remember, fn(a: &mut keeper::storage::Directory, b:
    keeper::storage::Identity) -> Result<(), keeper::storage::OpenError>);
traits!(keeper::storage::Directory: Auto, Debug);
fields!(keeper::storage::Ensemble { id: protocol::ClusterId, members: Vec<keeper::storage::First> });
function!(keeper::storage::Ensemble::configuration, fn(a: &keeper::storage::Ensemble) ->
    protocol::membership::Configuration);
traits!(keeper::storage::Ensemble: Auto, Serde, Value);
fields!(keeper::storage::First { node: protocol::NodeId, address: String });
traits!(keeper::storage::First: Auto, Serde, Value);
fields!(keeper::storage::Identity { node: protocol::NodeId, ensemble: Option<keeper::storage::Ensemble>,
    has_begun: bool, has_log: bool });
function!(keeper::storage::Identity::new, fn(a: u8, b: bool) -> keeper::storage::Identity);
function!(keeper::storage::Identity::is_single, fn(a: &keeper::storage::Identity) -> bool);
function!(keeper::storage::Identity::server_of, const fn(a: protocol::NodeId) -> u64);
traits!(keeper::storage::Identity: Auto, Serde, Value);
function!(keeper::storage::Incoming::store, fn(a: &keeper::storage::Incoming, b:
    &protocol::peer::SnapshotChunk) -> io::Result<()>);
function!(keeper::storage::Incoming::install, fn(a: &keeper::storage::Incoming, b: protocol::EntryId) ->
    Result<(keeper::state::State, keeper::storage::Kept), keeper::storage::SnapshotError>);
traits!(keeper::storage::Incoming: Auto, Clone, Debug);
fields!(keeper::storage::Kept { version: u64, applied: protocol::EntryId, bytes: u64 });
traits!(keeper::storage::Kept: Auto, Copy, Value);
fields!(keeper::storage::Opened { state: keeper::state::State, recovered:
    internal::replica::Recovered<keeper::txn::Logged> });
traits!(keeper::storage::Opened: Auto, Debug);
function!(keeper::storage::Source::id, const fn(a: &keeper::storage::Source) -> protocol::EntryId);
function!(keeper::storage::Source::piece, fn(a: &keeper::storage::Source, b: &Bytes) ->
    io::Result<protocol::peer::SnapshotChunk>);
traits!(keeper::storage::Source: Auto, Clone, Debug);
function!(keeper::storage::Storage::open, fn(a: keeper::storage::Directory, b:
    Arc<internal::node::Routes<keeper::txn::Logged>>, c: impl FnMut(Option<internal::replica::PersistId>,
    internal::node::Synced) + Send + 'static, d: internal::node::OnFailure) ->
    Result<(keeper::storage::Storage, keeper::storage::Opened), keeper::storage::OpenError>);
function!(keeper::storage::Storage::submit, fn(a: &mut keeper::storage::Storage, b:
    &[internal::replica::LogRecord<keeper::txn::Logged>], c: Option<internal::replica::PersistId>, d:
    Vec<internal::replica::Outgoing<keeper::txn::Logged>>));
function!(keeper::storage::Storage::reader, fn(a: &keeper::storage::Storage) -> internal::wal::Reader);
function!(keeper::storage::Storage::maybe_snapshot, fn(a: &mut keeper::storage::Storage, b:
    &keeper::state::State) -> Option<protocol::EntryId>);
function!(keeper::storage::Storage::source, fn(a: &keeper::storage::Storage) ->
    Option<keeper::storage::Source>);
function!(keeper::storage::Storage::incoming, fn(a: &keeper::storage::Storage) -> keeper::storage::Incoming);
function!(keeper::storage::Storage::fail, fn(a: &keeper::storage::Storage, b: &str));
function!(keeper::storage::Storage::adopt, fn(a: &mut keeper::storage::Storage, b: keeper::storage::Kept));
function!(keeper::tree::Tree::sessions_len, fn(a: &keeper::tree::Tree) -> usize);
traits!(keeper::txn::Asked: Auto, Copy, Serde, Value);
variants!(keeper::txn::Change { CreateSession { timeout_ms: i32, password: [u8; 16] }, CloseSession {
    ephemerals: Vec<Arc<str>> }, Create { path: Arc<str>, data: Option<Bytes>, acl: Arc<[keeper::wire::Acl]>,
    owner: keeper::txn::Owner, parent_creations: i32 }, Delete { path: Arc<str> }, SetData { path: Arc<str>,
    data: Option<Bytes>, version: i32 }, SetAcl { path: Arc<str>, acl: Arc<[keeper::wire::Acl]>, version: i32
    }, Check, Multi { 0: Vec<keeper::txn::Change> }, ResumeSession { timeout_ms: i32 } });
traits!(keeper::txn::Logged: Auto, Serde, Value, protocol::Parts, protocol::entry::Payload);
fields!(keeper::wire::ConnectResponse { timeout_ms: i32, session: i64, password: [u8; 16], read_only:
    Option<bool> });
traits!(keeper::wire::ErrorCode: Auto, Copy, Display, Hash, Serde, Value, error::Error);
fields!(keeper::wire::Reconfig { joining: Option<String>, leaving: Option<String>, members: Option<String>,
    version: i64 });
traits!(keeper::wire::Reconfig: Auto, Default, Value);
variants!(keeper::wire::Request { Write { 0: keeper::wire::Write }, Exists { path: String, watch: bool },
    GetData { path: String, watch: bool }, GetAcl { path: String }, GetChildren { path: String, watch: bool,
    with_stat: bool }, GetAllChildrenNumber { path: String }, GetEphemerals { prefix: String }, Sync { path:
    String }, MultiRead { 0: Vec<keeper::wire::ReadOp> }, Auth { scheme: String, auth: Option<Bytes> },
    WhoAmI, SetWatches { 0: keeper::wire::SetWatches }, AddWatch { path: String, mode: keeper::wire::WatchMode
    }, CheckWatches { path: String, kind: keeper::wire::WatchKind }, RemoveWatches { path: String, kind:
    keeper::wire::WatchKind }, Ping, CloseSession });
variants!(keeper::wire::Write { Create { 0: keeper::wire::Create }, Delete { 0: keeper::wire::Delete },
    SetData { 0: keeper::wire::SetData }, SetAcl { 0: keeper::wire::SetAcl }, Multi { 0:
    Vec<keeper::wire::MultiOp> }, Reconfig { 0: keeper::wire::Reconfig } });
