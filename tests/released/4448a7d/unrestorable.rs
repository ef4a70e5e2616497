// The pins of 4448a7d that conflict with a later release. Each must fail to compile.

// Structs that gained fields. A literal or pattern cannot name both sets of fields.
fields!(keeper::config::Config { server: keeper::server::Config, log: String, log_format:
    keeper::process::LogFormat });
fields!(keeper::core::Now { monotonic_ms: u64, wall_ms: i64 });
fields!(keeper::core::Settings { tick_ms: u32, min_session_ms: i32, max_session_ms: i32, super_digest:
    Option<String>, reap_ms: u64, outstanding: usize });
fields!(keeper::server::Config { host: IpAddr, port: u16, secure: Option<keeper::server::Secure>, data_dir:
    PathBuf, tick: Duration, min_session_timeout: Option<Duration>, max_session_timeout: Option<Duration>,
    container_check_interval: Duration, super_digest: Option<String>, four_letter_words:
    keeper::server::Whitelist, max_client_connections: usize, limits: keeper::server::Limits, storage:
    keeper::storage::Options });
fields!(keeper::server::Limits { connections: usize, connect_timeout: Duration, progress_timeout: Duration,
    outbox_bytes: usize, all_outbox_bytes: usize, packet_bytes: usize });

// Structs with fields that changed their name or type. Rust has no aliases for fields.
fields!(keeper::config::flags::Flags { host: Option<String>, port: Option<u16>, insecure: Option<bool>,
    secure_port: Option<u16>, tls_cert: Option<PathBuf>, tls_key: Option<PathBuf>, tls_client_ca:
    Option<PathBuf>, data_dir: Option<PathBuf>, tick_time: Option<keeper::config::settings::Time>,
    min_session_timeout: Option<keeper::config::settings::Time>, max_session_timeout:
    Option<keeper::config::settings::Time>, super_digest: Option<String>, four_letter_words: Option<String>,
    max_client_cnxns: Option<usize>, max_connections: Option<usize>, container_check_interval:
    Option<keeper::config::settings::Time>, snapshot_txns: Option<u64>, snapshot_kib: Option<u64>,
    min_free_mib: Option<u64>, log: Option<String>, log_format: Option<keeper::process::LogFormat>, config:
    Option<PathBuf> });
fields!(keeper::core::Effects { log: Vec<Arc<keeper::txn::Txn>>, sends: Vec<(keeper::core::ConnectionId,
    Bytes)>, closes: Vec<keeper::core::ConnectionId>, waiting: Vec<keeper::core::ConnectionId>, notices:
    Vec<keeper::core::Notice> });
fields!(keeper::prepare::Caller<'a> ['a] { session: i64, ids: &'a [keeper::wire::Id], has_room: bool });
fields!(keeper::wire::ConnectResponse { timeout_ms: i32, session: i64, password: [u8; 16], read_only: bool });

// Enums that gained variants. A match without `_` cannot cover both sets.
variants!(protocol::client::Request { Write { 0: protocol::client::WriteRequest }, Get { key: Bytes,
    consistency: protocol::client::Consistency, evidence: bool }, Scan { prefix: Bytes, after: Option<Bytes>,
    limit: u32, consistency: protocol::client::Consistency }, Status, Stop { at_once: bool }, Members, Change
    { request: protocol::membership::ChangeRequest, dry_run: bool }, Drain { undo: bool } });
variants!(protocol::client::Response { Written { 0: protocol::client::Written }, Got { 0:
    protocol::client::Got }, Scanned { 0: protocol::client::Scanned }, Status { 0:
    Box<protocol::client::NodeStatus> }, Stopping, Failed { 0: protocol::client::Failure }, Members { 0:
    Box<protocol::client::Members> }, Refused { 0: protocol::membership::Refusal }, Permitted, Draining });
variants!(protocol::peer::PeerMessage { Vote { 0: protocol::peer::Vote }, VoteReply { 0:
    protocol::peer::VoteReply }, Propagate { 0: protocol::peer::Propagate }, PropagateReply { 0:
    protocol::peer::PropagateReply }, ReadSample { 0: protocol::peer::ReadSample }, ReadSampleReply { 0:
    protocol::peer::ReadSampleReply }, Heartbeat { 0: protocol::peer::Heartbeat }, HeartbeatReply { 0:
    protocol::peer::HeartbeatReply }, NotMember { since: protocol::EntryId, named: protocol::EntryId }, Doubt
    { epoch: protocol::Epoch } });
variants!(keeper::config::ConfigError { Setting { 0: keeper::config::settings::SettingError }, NoDataDir, Tls
    { given: &'static str, missing: &'static str }, SamePort { 0: u16 }, SessionTimeouts { min: Duration, max:
    Duration }, SuperDigest, FourLetterWords { 0: keeper::server::NoWord } });
variants!(keeper::server::StartError { Storage { 0: keeper::storage::OpenError }, Listen { address:
    SocketAddr, source: io::Error }, Tls { 0: keeper::server::TlsError }, Panic { 0: String } });
variants!(keeper::storage::OpenError { Directory { 0: keeper::storage::DirectoryError }, Log { 0:
    internal::wal::OpenError }, Read { 0: internal::wal::ReadError }, NoTxn { zxid: u64, reason: String }, Gap
    { snapshot: String, log: PathBuf, first: u64 }, Snapshot { 0: keeper::storage::SnapshotError }, Unreadable
    { 0: keeper::storage::SnapshotError }, Thread { 0: io::Error } });
variants!(keeper::txn::Change { CreateSession { timeout_ms: i32, password: [u8; 16] }, CloseSession {
    ephemerals: Vec<Arc<str>> }, Create { path: Arc<str>, data: Option<Bytes>, acl: Arc<[keeper::wire::Acl]>,
    owner: keeper::txn::Owner, parent_creations: i32 }, Delete { path: Arc<str> }, SetData { path: Arc<str>,
    data: Option<Bytes>, version: i32 }, SetAcl { path: Arc<str>, acl: Arc<[keeper::wire::Acl]>, version: i32
    }, Check, Multi { 0: Vec<keeper::txn::Change> } });
variants!(keeper::wire::ErrorCode { SystemError, RuntimeInconsistency, MarshallingError, Unimplemented,
    BadArguments, NoNode, NoAuth, BadVersion, NoChildrenForEphemerals, NodeExists, NotEmpty, SessionExpired,
    InvalidAcl, AuthFailed, SessionMoved, NoWatcher, ReconfigDisabled, QuotaExceeded });
variants!(keeper::wire::Write { Create { 0: keeper::wire::Create }, Delete { 0: keeper::wire::Delete },
    SetData { 0: keeper::wire::SetData }, SetAcl { 0: keeper::wire::SetAcl }, Multi { 0:
    Vec<keeper::wire::MultiOp> } });

// Enums with variants that changed their name or content. Adding the old ones breaks later matches.
variants!(protocol::peer::Vote { Lead { epoch: protocol::Epoch, configuration: protocol::EntryId }, Write { 0:
    protocol::peer::Append } });
variants!(keeper::config::settings::SettingError { Read { path: PathBuf, source: io::Error }, Parse { path:
    PathBuf, line: usize, problem: String }, Host { 0: String }, NotLoopback { host: IpAddr, danger: &'static
    str }, Range { flag: &'static str, range: &'static str } });
variants!(keeper::core::Input { Opened { connection: keeper::core::ConnectionId, address: SocketAddr,
    certificate: Option<String>, entropy: [u8; 16] }, Frame { connection: keeper::core::ConnectionId, frame:
    Bytes }, Alive { connection: keeper::core::ConnectionId }, Closed { connection: keeper::core::ConnectionId
    }, Durable { 0: i64 }, DiskFull { 0: bool }, Tick });
variants!(keeper::core::Notice { SessionOpened { session: i64, timeout_ms: i32, address: SocketAddr },
    SessionExpired { session: i64, timeout_ms: i32 }, SessionRefused { session: i64, address: SocketAddr },
    FromTheFuture { address: SocketAddr, zxid: i64 }, Malformed { address: SocketAddr, problem: String } });
variants!(keeper::storage::DirectoryError { Locked { 0: PathBuf }, Io { action: &'static str, path: PathBuf,
    source: io::Error }, Foreign { 0: PathBuf }, Format { path: PathBuf, reason: String } });
variants!(keeper::wire::Request { Write { 0: keeper::wire::Write }, Exists { path: String, watch: bool },
    GetData { path: String, watch: bool }, GetAcl { path: String }, GetChildren { path: String, watch: bool,
    with_stat: bool }, GetAllChildrenNumber { path: String }, GetEphemerals { prefix: String }, Sync { path:
    String }, MultiRead { 0: Vec<keeper::wire::ReadOp> }, Auth { scheme: String, auth: Bytes }, WhoAmI,
    SetWatches { 0: keeper::wire::SetWatches }, AddWatch { path: String, mode: keeper::wire::WatchMode },
    CheckWatches { path: String, kind: keeper::wire::WatchKind }, RemoveWatches { path: String, kind:
    keeper::wire::WatchKind }, Ping, CloseSession, Reconfig });

// Functions whose name has another signature in a later release. Rust has no overloading.
function!(keeper::acl::authenticate, fn(a: &str, b: &[u8], c: Option<&str>) -> Result<Vec<keeper::wire::Id>,
    keeper::wire::ErrorCode>);
function!(keeper::acl::fix, fn(a: &[keeper::wire::AskedAcl], b: &[keeper::wire::Id]) ->
    Result<Vec<keeper::wire::Acl>, keeper::wire::ErrorCode>);
function!(keeper::core::Keeper::new, fn(a: keeper::tree::Tree, b: keeper::core::Settings, c:
    keeper::core::Now) -> keeper::core::Keeper);
function!(keeper::storage::Storage::open, fn(a: &Path, b: keeper::storage::Options, c: impl FnMut(i64) + Send
    + 'static, d: impl Fn(String) + Send + Sync + 'static) -> Result<(keeper::storage::Storage,
    keeper::tree::Tree), keeper::storage::OpenError>);
function!(keeper::storage::Storage::maybe_snapshot, fn(a: &mut keeper::storage::Storage, b:
    &keeper::tree::Tree));

// Without the bound `ServerFlags`, these could not read the common keys for later programs.
function!(keeper::config::settings::from_text, fn[F: DeserializeOwned](a: &Path, b: &str) -> Result<F,
    keeper::config::settings::SettingError>);
function!(keeper::config::settings::layered, fn[F: FromArgMatches + DeserializeOwned](a: &ArgMatches, b: impl
    Fn(&F) -> Option<PathBuf>) -> Result<F, keeper::config::settings::SettingError>);

// The log takes only entries that the replica has numbered, and the matching `open` is gone.
function!(keeper::storage::Storage::append, fn(a: &mut keeper::storage::Storage, b:
    &[Arc<keeper::txn::Txn>]));
