// The pins of 3e97cd1 that conflict with a later release. Each must fail to compile.

// Structs that gained fields. A literal or pattern cannot name both sets of fields.
fields!(keeper::ensemble::Address { host: String, port: u16, election_port: u16, client_port: Option<u16> });
fields!(keeper::server::Config { host: IpAddr, port: u16, secure: Option<keeper::server::Secure>, admin_port:
    Option<u16>, data_dir: PathBuf, rescue: Option<PathBuf>, ensemble: Option<keeper::ensemble::Config>,
    reconfig_enabled: bool, read_only_mode: bool, tick: Duration, min_session_timeout: Option<Duration>,
    max_session_timeout: Option<Duration>, container_check_interval: Duration, super_digest: Option<String>,
    four_letter_words: keeper::server::Whitelist, max_client_connections: usize, limits:
    keeper::server::Limits, storage: keeper::storage::Options });

// Structs with fields that changed their name or type. Rust has no aliases for fields.
fields!(keeper::acl::Subject { name: String, former: String });
fields!(keeper::config::flags::Flags { host: Option<String>, port: Option<u16>, insecure: Option<bool>,
    secure_port: Option<u16>, admin_port: Option<u16>, tls_cert: Option<PathBuf>, tls_key: Option<PathBuf>,
    tls_client_ca: Option<PathBuf>, data_dir: Option<PathBuf>, rescue: Option<PathBuf>, id: Option<u8>,
    servers: Option<String>, reconfig_enabled: Option<bool>, read_only_mode: Option<bool>, tick_time:
    Option<keeper::config::settings::Time>, min_session_timeout: Option<keeper::config::settings::Time>,
    max_session_timeout: Option<keeper::config::settings::Time>, super_digest: Option<String>,
    four_letter_words: Option<String>, max_client_cnxns: Option<usize>, max_connections: Option<usize>,
    container_check_interval: Option<keeper::config::settings::Time>, snapshot_txns: Option<u64>,
    snapshot_kib: Option<u64>, min_free_mib: Option<u64>, log: Option<String>, log_format:
    Option<keeper::process::LogFormat>, config: Option<PathBuf> });
fields!(keeper::core::Effects { log: Vec<keeper::txn::Logged>, asks: Vec<keeper::core::Ask>, tells: Vec<(u32,
    keeper::core::Tell)>, syncs: Vec<u64>, sends: Vec<(keeper::core::ConnectionId, Bytes)>, closes:
    Vec<keeper::core::ConnectionId>, waiting: Vec<keeper::core::ConnectionId>, notices:
    Vec<keeper::core::Notice> });
fields!(keeper::core::Settings { server: u8, tick_ms: u32, min_session_ms: i32, max_session_ms: i32,
    super_digest: Option<String>, knows_x509: bool, reap_ms: u64, outstanding: usize, configuration:
    Option<Bytes>, reconfig_enabled: bool, read_only_mode: bool, node: protocol::NodeId });
fields!(keeper::prepare::Caller<'a> ['a] { session: i64, ids: &'a [keeper::wire::Id], has_room: bool,
    knows_x509: bool });
fields!(keeper::txn::Asked { lane: u32, ticket: u64 });
fields!(keeper::txn::Logged { txn: keeper::txn::Txn, asked: Option<keeper::txn::Asked> });

// Enums that gained variants. A match without `_` cannot cover both sets.
variants!(keeper::storage::OpenError { Directory { 0: keeper::storage::DirectoryError }, Log { 0:
    internal::wal::OpenError }, Read { 0: internal::wal::ReadError }, Replica { 0:
    internal::node::OpenLogError }, Convert { 0: String }, NoTxn { zxid: u64, reason: String }, Gap {
    snapshot: String, log: PathBuf, first: u64 }, Snapshot { 0: keeper::storage::SnapshotError }, Unreadable {
    0: keeper::storage::SnapshotError }, Thread { 0: io::Error } });
variants!(keeper::wire::ErrorCode { SystemError, RuntimeInconsistency, MarshallingError, Unimplemented,
    BadArguments, NoNode, NoAuth, BadVersion, NoChildrenForEphemerals, NodeExists, NotEmpty, SessionExpired,
    InvalidAcl, AuthFailed, SessionMoved, NoWatcher, ReconfigDisabled, QuotaExceeded, NewConfigNoQuorum,
    ReconfigInProgress, NotReadOnly });

// Enums with variants that changed their name or content. Adding the old ones breaks later matches.
variants!(keeper::config::ConfigError { Setting { 0: keeper::config::settings::SettingError }, NoDataDir, Tls
    { given: &'static str, missing: &'static str }, SamePort { 0: u16 }, AdminPort { 0: u16 }, SessionTimeouts
    { min: Duration, max: Duration }, SuperDigest, Servers { 0: keeper::ensemble::NoServers }, HalfEnsemble,
    NotListed { 0: u8 }, FourLetterWords { 0: keeper::server::NoWord } });
variants!(keeper::core::Ask { Write { ticket: u64, session: i64, ids: Vec<keeper::wire::Id>, packet: Bytes },
    Begin { ticket: u64, session: i64, timeout_ms: i32, password: [u8; 16] }, Resume { ticket: u64, session:
    i64, timeout_ms: i32, password: [u8; 16] }, End { ticket: u64, session: i64 }, Heard { report: u64,
    sessions: Vec<i64> } });
variants!(keeper::core::Input { Opened { connection: keeper::core::ConnectionId, address: SocketAddr,
    certificate: Option<keeper::acl::Subject>, entropy: [u8; 16] }, Frame { connection:
    keeper::core::ConnectionId, frame: Bytes }, Alive { connection: keeper::core::ConnectionId }, Closed {
    connection: keeper::core::ConnectionId }, Committed { 0:
    Vec<Arc<protocol::entry::Entry<keeper::txn::Logged>>> }, Elected { 0: protocol::Epoch }, StoodDown, Lease
    { 0: u64 }, Welcomed { 0: protocol::Epoch, 1: u32 }, LaneLost, Told { 0: keeper::core::Tell }, Asked { 0:
    u32, 1: keeper::core::Ask }, Synced { 0: u64, 1: bool }, Rearranging { 0: bool }, DiskFull { 0: bool },
    Tick });
variants!(keeper::core::Notice { SessionOpened { session: i64, timeout_ms: i32, address: SocketAddr },
    SessionExpired { session: i64, timeout_ms: i32 }, SessionRefused { session: i64, address: SocketAddr },
    FromTheFuture { address: SocketAddr, zxid: i64 }, NotJoined { missing: Vec<u8> }, Malformed { address:
    SocketAddr, problem: String } });
variants!(keeper::core::Tell { Refused { ticket: u64, refused: keeper::core::Refused }, Heard { report: u64,
    moved: Vec<i64>, age_ms: u64 } });
variants!(keeper::ensemble::NoServers { Part { 0: String }, Number { 0: String }, Observer { 0: u8 }, Twice {
    0: u8 }, Place { 0: String }, Count { 0: usize } });
variants!(keeper::ensemble::Step { Wait { 0: Vec<u8> }, Remember { 0: keeper::storage::Identity }, Begin { 0:
    keeper::storage::Identity }, Differs { 0: u8 }, Uninvited { 0: u8 } });
