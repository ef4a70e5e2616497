// Written by `.ci/released --pin 20af8ee`: the API of `keeper` that no earlier release pins.

fields!(keeper::acl::Schemes { x509: bool, sasl: bool });
traits!(keeper::acl::Schemes: Auto, Copy, Default, From<bool>, Value);
same!(keeper::core::acl::Schemes, keeper::acl::Schemes);
fields!(keeper::acl::Subject { name: String, legacy: String });
same!(keeper::core::acl::Subject, keeper::acl::Subject);
same!(keeper::core::acl::authenticate, keeper::acl::authenticate);
same!(keeper::core::acl::digest, keeper::acl::digest);
function!(keeper::acl::fixup, fn(a: &[keeper::wire::RequestedAcl], b: &[keeper::wire::Id], c: impl
    Into<keeper::acl::Schemes>) -> Result<Vec<keeper::wire::Acl>, keeper::wire::ErrorCode>);
same!(keeper::core::acl::fixup, keeper::acl::fixup);
same!(keeper::core::acl::permits, keeper::acl::permits);
same!(keeper::core::acl::redacted, keeper::acl::redacted);
function!(keeper::acl::visible_ids, fn(a: &[keeper::wire::Id]) -> impl Iterator<Item = &keeper::wire::Id>);
same!(keeper::core::acl::visible_ids, keeper::acl::visible_ids);
fields!(keeper::config::Config { server: keeper::server::Config, common: internal::server::Common, log:
    String, log_format: keeper::process::LogFormat, warnings: Vec<String> });
traits!(keeper::config::Config: AsRef<internal::server::Common>, Auto, Clone, Debug);
variants!(keeper::config::ConfigError { Setting { 0: keeper::config::settings::SettingError }, NoDataDir, Tls
    { given: &'static str, missing: &'static str }, SamePort { 0: u16 }, AdminPort { 0: u16 }, SessionTimeouts
    { min: Duration, max: Duration }, SuperDigest, Servers { 0: keeper::ensemble::ServerListError },
    HalfEnsemble, NotListed { 0: u64 }, PodHost { 0: internal::scaling::PodNameError }, ListInPod, Value {
    name: String, value: String, expected: &'static str }, MyId { path: PathBuf, source: io::Error },
    FourLetterWords { 0: keeper::server::UnknownWord } });
traits!(keeper::config::ConfigError: Auto, Debug, Display, From<internal::scaling::PodNameError>,
    From<keeper::config::settings::SettingError>, From<keeper::ensemble::ServerListError>,
    From<keeper::server::UnknownWord>, error::Error);
constant!(keeper::config::PROFILE, internal::server::Profile);
fields!(keeper::config::flags::Flags { secure_port: Option<u16>, data_dir: Option<PathBuf>, rescue:
    Option<PathBuf>, id: Option<u64>, servers: Option<String>, pod_host: Option<String>, cluster_size:
    Option<u8>, quorum_listen_on_all_ips: Option<bool>, reconfig_enabled: Option<bool>, read_only_mode:
    Option<bool>, tick_time: Option<keeper::config::settings::Time>, min_session_timeout:
    Option<keeper::config::settings::Time>, max_session_timeout: Option<keeper::config::settings::Time>,
    super_digest: Option<String>, four_letter_words: Option<String>, max_client_cnxns: Option<usize>,
    jute_maxbuffer: Option<u32>, container_check_interval: Option<keeper::config::settings::Time>,
    snapshot_txns: Option<u64>, snapshot_kib: Option<u64>, min_free_mib: Option<u64>, common:
    internal::server::CommonFlags });
traits!(keeper::config::flags::Flags: Args, Auto, Clone, CommandFactory, Debug, Default, Deref<Target =
    internal::server::CommonFlags>, DerefMut, FromArgMatches, Parser, internal::server::ServerFlags);
variants!(keeper::config::settings::SettingError { Read { path: PathBuf, source: io::Error }, Parse { path:
    PathBuf, line: usize, problem: String }, Host { 0: &'static str, 1: String }, NotLoopback { flag: &'static
    str, host: IpAddr, danger: &'static str, remedy: &'static str }, Missing { given: &'static str, missing:
    &'static str }, Range { flag: &'static str, range: &'static str } });
function!(keeper::config::settings::from_text, fn[F: internal::server::ServerFlags](a: &Path, b: &str) ->
    Result<F, keeper::config::settings::SettingError>);
function!(keeper::config::settings::layered, fn[F: internal::server::ServerFlags](a: &ArgMatches, b: impl
    Fn(&F) -> Option<PathBuf>) -> Result<F, keeper::config::settings::SettingError>);
variants!(keeper::core::AuditOutcome { NoLogin, NotPermitted, Changed, Failed, Unknown });
traits!(keeper::core::AuditOutcome: Auto, Copy, Value);
fields!(keeper::core::AuditedRequest { address: SocketAddr, user: Option<String>, operation: &'static str,
    outcome: keeper::core::AuditOutcome });
traits!(keeper::core::AuditedRequest: Auto, Value);
fields!(keeper::core::Effects { log: Vec<keeper::txn::Logged>, forwards: Vec<keeper::core::Forward>,
    leader_replies: Vec<(u32, keeper::core::LeaderReply)>, syncs: Vec<u64>, sends:
    Vec<(keeper::core::ConnectionId, Bytes)>, closes: Vec<keeper::core::ConnectionId>, waiting:
    Vec<keeper::core::ConnectionId>, notices: Vec<keeper::core::Notice> });
variants!(keeper::core::Forward { Write { ticket: u64, session: i64, ids: Vec<keeper::wire::Id>, packet: Bytes
    }, CreateSession { ticket: u64, session: i64, timeout_ms: i32, password: [u8; 16] }, Resume { ticket: u64,
    session: i64, timeout_ms: i32, password: [u8; 16] }, CloseSession { ticket: u64, session: i64 }, Touch {
    report: u64, sessions: Vec<i64> } });
traits!(keeper::core::Forward: Auto, Serde, Value);
same!(keeper::core::Ask, keeper::core::Forward);
variants!(keeper::core::Input { Opened { connection: keeper::core::ConnectionId, address: SocketAddr,
    certificate: Option<keeper::acl::Subject>, entropy: [u8; 16] }, Frame { connection:
    keeper::core::ConnectionId, frame: Bytes }, Alive { connection: keeper::core::ConnectionId }, Closed {
    connection: keeper::core::ConnectionId }, Committed { 0:
    Vec<Arc<protocol::entry::Entry<keeper::txn::Logged>>> }, Elected { 0: protocol::Epoch }, SteppedDown,
    Lease { 0: u64 }, LinkOpened { 0: protocol::Epoch, 1: u32 }, LinkLost, LeaderSilence { 0: u64 },
    LeaderReplied { 0: keeper::core::LeaderReply }, Forwarded { 0: u32, 1: keeper::core::Forward }, Synced {
    0: u64, 1: bool }, MembershipChanging { 0: bool }, DiskFull { 0: bool }, Tick, Login { 0:
    keeper::core::ConnectionId, 1: keeper::core::LoginStep } });
function!(keeper::core::Keeper::has_backlog, fn(a: &keeper::core::Keeper) -> bool);
function!(keeper::core::Keeper::target_members, fn(a: &keeper::core::Keeper) ->
    Option<keeper::ensemble::Roster>);
function!(keeper::core::Keeper::configuration, fn(a: &keeper::core::Keeper) -> Option<Bytes>);
function!(keeper::core::Keeper::report_list, fn(a: &mut keeper::core::Keeper, b: u8, c: BTreeMap<u8,
    String>));
function!(keeper::core::Keeper::metrics, const fn(a: &keeper::core::Keeper) -> &keeper::core::Metrics);
function!(keeper::core::Keeper::is_standalone, fn(a: &keeper::core::Keeper) -> bool);
function!(keeper::core::Keeper::is_leader, const fn(a: &keeper::core::Keeper) -> bool);
function!(keeper::core::Keeper::has_leader, const fn(a: &keeper::core::Keeper) -> bool);
function!(keeper::core::Keeper::open_link, fn(a: &mut keeper::core::Keeper, b: protocol::NodeId) ->
    Option<(protocol::Epoch, u32)>);
traits!(keeper::core::Keeper: Auto, Debug, internal::driver::StateMachine<Payload = keeper::txn::Logged, Now =
    keeper::core::Now, Barriers = Vec<u64>, Effects = keeper::core::Effects>);
fields!(keeper::core::LatencyHistogram { total_ms: u64; .. });
function!(keeper::core::LatencyHistogram::buckets, fn(a: &keeper::core::LatencyHistogram) -> impl
    Iterator<Item = (Option<u64>, u64)>);
traits!(keeper::core::LatencyHistogram: Auto, Copy, Default, Value);
same!(keeper::core::Latencies, keeper::core::LatencyHistogram);
variants!(keeper::core::LeaderReply { Refused { ticket: u64, refused: keeper::core::Refusal }, Touched {
    report: u64, moved: Vec<i64>, age_ms: u64 } });
traits!(keeper::core::LeaderReply: Auto, Serde, Value);
same!(keeper::core::Tell, keeper::core::LeaderReply);
variants!(keeper::core::LoginStep { Certified { 0: keeper::core::User }, Challenge { 0:
    keeper::core::SaslToken }, Accepted { 0: keeper::core::User, 1: keeper::core::SaslToken }, Failed, Removed
    });
traits!(keeper::core::LoginStep: Auto, Value);
fields!(keeper::core::Metrics { reads: keeper::core::LatencyHistogram, writes: keeper::core::LatencyHistogram,
    errors: HashMap<keeper::wire::ErrorCode, u64> });
traits!(keeper::core::Metrics: Auto, Default, Value);
same!(keeper::core::Measures, keeper::core::Metrics);
variants!(keeper::core::Notice { SessionOpened { session: i64, timeout_ms: i32, address: SocketAddr },
    SessionExpired { session: i64, timeout_ms: i32 }, SessionRefused { session: i64, address: SocketAddr },
    ClientAhead { address: SocketAddr, zxid: i64 }, ReconfigAborted { missing: Vec<u64> }, Malformed {
    address: SocketAddr, problem: String }, SaslToken { connection: keeper::core::ConnectionId, token:
    keeper::core::SaslToken }, Audited { 0: keeper::core::AuditedRequest } });
fields!(keeper::core::Refusal { code: keeper::wire::ErrorCode, results: Vec<i32>, after: i64 });
traits!(keeper::core::Refusal: Auto, Serde, Value);
same!(keeper::core::Refused, keeper::core::Refusal);
fields!(keeper::core::SaslToken { 0: Bytes });
traits!(keeper::core::SaslToken: Auto, Value);
fields!(keeper::core::Settings { server: u8, tick_ms: u32, min_session_ms: i32, max_session_ms: i32,
    super_digest: Option<String>, x509_enabled: bool, sasl_enabled: bool, is_login_required: bool, is_audited:
    bool, reap_ms: u64, outstanding: usize, configuration: Option<Bytes>, reconfig_enabled: bool,
    read_only_mode: bool, node: protocol::NodeId });
fields!(keeper::core::User { name: String, is_admin: bool });
traits!(keeper::core::User: Auto, Value);
fields!(keeper::ensemble::Address { id: u64, host: String, port: u16, election_port: u16, is_observer: bool,
    client_host: Option<String>, client_port: Option<u16> });
function!(keeper::ensemble::Address::participant, fn(a: u64, b: &str, c: u16) -> keeper::ensemble::Address);
function!(keeper::ensemble::Address::peer_address, fn(a: &keeper::ensemble::Address) -> String);
same!(keeper::core::ensemble::Address, keeper::ensemble::Address);
function!(keeper::ensemble::Bootstrap::new, const fn(a: u8, b: BTreeMap<u8, String>, c:
    keeper::storage::Identity) -> keeper::ensemble::Bootstrap);
function!(keeper::ensemble::Bootstrap::with_observers, fn(a: keeper::ensemble::Bootstrap, b: BTreeSet<u8>) ->
    keeper::ensemble::Bootstrap);
function!(keeper::ensemble::Bootstrap::introduction, fn(a: &keeper::ensemble::Bootstrap) ->
    keeper::ensemble::Introduction);
function!(keeper::ensemble::Bootstrap::on_introduction, fn(a: &mut keeper::ensemble::Bootstrap, b:
    keeper::ensemble::Introduction));
function!(keeper::ensemble::Bootstrap::persisted, fn(a: &mut keeper::ensemble::Bootstrap, b:
    keeper::storage::Identity));
function!(keeper::ensemble::Bootstrap::step, fn(a: &keeper::ensemble::Bootstrap, b: u64) ->
    keeper::ensemble::Step);
traits!(keeper::ensemble::Bootstrap: Auto, Debug);
same!(keeper::ensemble::Formation, keeper::ensemble::Bootstrap);
same!(keeper::core::ensemble::Bootstrap, keeper::ensemble::Bootstrap);
same!(keeper::core::ensemble::Formation, keeper::ensemble::Bootstrap);
same!(keeper::core::ensemble::Config, keeper::ensemble::Config);
same!(keeper::core::ensemble::Introduction, keeper::ensemble::Introduction);
fields!(keeper::ensemble::Roster { servers: BTreeMap<u8, String>, is_exact: bool; .. });
function!(keeper::ensemble::Roster::new, fn(a: &keeper::ensemble::Servers, b: bool) ->
    keeper::ensemble::Roster);
function!(keeper::ensemble::Roster::slot_of, fn(a: &keeper::ensemble::Roster, b:
    &protocol::membership::Member) -> Option<u8>);
function!(keeper::ensemble::Roster::includes, fn(a: &keeper::ensemble::Roster, b:
    &protocol::membership::Member) -> bool);
function!(keeper::ensemble::Roster::voting_observers, fn(a: &keeper::ensemble::Roster, b:
    &protocol::membership::Configuration) -> BTreeSet<u8>);
function!(keeper::ensemble::Roster::missing, fn(a: &keeper::ensemble::Roster, b:
    &protocol::membership::Configuration) -> Vec<u8>);
function!(keeper::ensemble::Roster::is_catching_up, fn(a: &keeper::ensemble::Roster, b:
    &protocol::membership::Configuration) -> bool);
function!(keeper::ensemble::Roster::is_reached, fn(a: &keeper::ensemble::Roster, b:
    &protocol::membership::Configuration) -> bool);
function!(keeper::ensemble::Roster::is_reached_except, fn(a: &keeper::ensemble::Roster, b:
    &protocol::membership::Configuration, c: Option<protocol::NodeId>) -> bool);
function!(keeper::ensemble::Roster::steps, fn(a: &keeper::ensemble::Roster, b:
    &protocol::membership::Configuration, c: protocol::NodeId) -> Vec<protocol::membership::Change>);
function!(keeper::ensemble::Roster::change_for, fn(a: &keeper::ensemble::Roster, b:
    &protocol::membership::Configuration, c: u8, d: protocol::NodeId) ->
    Option<protocol::membership::Change>);
traits!(keeper::ensemble::Roster: Auto, Value);
same!(keeper::core::ensemble::Roster, keeper::ensemble::Roster);
variants!(keeper::ensemble::ServerListError { Part { 0: String }, Number { 0: String }, Slot { 0: u64, 1: u64
    }, Observers { 0: usize }, Twice { 0: u64 }, Place { 0: String }, Count { 0: usize } });
traits!(keeper::ensemble::ServerListError: Auto, Display, Value, error::Error);
traits!(keeper::config::ConfigError: From<keeper::ensemble::ServerListError>);
same!(keeper::ensemble::NoServers, keeper::ensemble::ServerListError);
same!(keeper::core::ensemble::ServerListError, keeper::ensemble::ServerListError);
same!(keeper::core::ensemble::NoServers, keeper::ensemble::ServerListError);
function!(keeper::ensemble::Servers::slot_of, fn(a: u64) -> u8);
function!(keeper::ensemble::Servers::id_of, fn(a: &keeper::ensemble::Servers, b: u8) -> u64);
function!(keeper::ensemble::Servers::short_id, const fn(a: u8) -> u8);
function!(keeper::ensemble::Servers::get, fn(a: &keeper::ensemble::Servers, b: u64) ->
    Option<&keeper::ensemble::Address>);
function!(keeper::ensemble::Servers::observers, fn(a: &keeper::ensemble::Servers) -> BTreeSet<u8>);
function!(keeper::ensemble::Servers::changed, fn(a: &keeper::ensemble::Servers, b: &keeper::wire::Reconfig) ->
    Result<keeper::ensemble::Servers, keeper::ensemble::ServerListError>);
traits!(keeper::ensemble::Servers: Auto, Display, FromStr<Err = keeper::ensemble::ServerListError>, Value);
same!(keeper::core::ensemble::Servers, keeper::ensemble::Servers);
variants!(keeper::ensemble::Step { Wait { 0: Vec<u8> }, Persist { 0: keeper::storage::Identity }, Begin { 0:
    keeper::storage::Identity }, ListMismatch { 0: u8 }, NotMember { 0: u8 } });
same!(keeper::core::ensemble::Step, keeper::ensemble::Step);
fields!(keeper::ensemble::TargetMembers { servers: BTreeMap<u8, String>, is_exact: bool });
constant!(keeper::ensemble::TargetMembers::SLOT_SHIFT, u32);
function!(keeper::ensemble::TargetMembers::slot_in, const fn(a: protocol::NodeId) -> u8);
function!(keeper::ensemble::TargetMembers::slot_of, fn(a: &keeper::ensemble::TargetMembers, b:
    &protocol::membership::Member) -> Option<u8>);
function!(keeper::ensemble::TargetMembers::includes, fn(a: &keeper::ensemble::TargetMembers, b:
    &protocol::membership::Member) -> bool);
function!(keeper::ensemble::TargetMembers::missing, fn(a: &keeper::ensemble::TargetMembers, b:
    &protocol::membership::Configuration) -> impl Iterator<Item = u8>);
function!(keeper::ensemble::TargetMembers::is_catching_up, fn(a: &keeper::ensemble::TargetMembers, b:
    &protocol::membership::Configuration) -> bool);
function!(keeper::ensemble::TargetMembers::is_reached, fn(a: &keeper::ensemble::TargetMembers, b:
    &protocol::membership::Configuration) -> bool);
function!(keeper::ensemble::TargetMembers::is_reached_except, fn(a: &keeper::ensemble::TargetMembers, b:
    &protocol::membership::Configuration, c: Option<protocol::NodeId>) -> bool);
function!(keeper::ensemble::TargetMembers::steps, fn(a: &keeper::ensemble::TargetMembers, b:
    &protocol::membership::Configuration, c: protocol::NodeId) -> Vec<protocol::membership::Change>);
function!(keeper::ensemble::TargetMembers::change_for, fn(a: &keeper::ensemble::TargetMembers, b:
    &protocol::membership::Configuration, c: u8, d: protocol::NodeId) ->
    Option<protocol::membership::Change>);
traits!(keeper::ensemble::TargetMembers: Auto, Value);
same!(keeper::ensemble::Wanted, keeper::ensemble::TargetMembers);
same!(keeper::core::ensemble::TargetMembers, keeper::ensemble::TargetMembers);
same!(keeper::core::ensemble::Wanted, keeper::ensemble::TargetMembers);
same!(keeper::core::ensemble::introduce, keeper::ensemble::introduce);
function!(keeper::ensemble::is_wildcard, fn(a: &str) -> bool);
same!(keeper::core::ensemble::is_wildcard, keeper::ensemble::is_wildcard);
same!(keeper::wire::jute::Decoder, keeper::jute::Decoder);
same!(keeper::wire::jute::Encoder, keeper::jute::Encoder);
same!(keeper::wire::jute::JuteError, keeper::jute::JuteError);
same!(keeper::wire::path::CONFIG, keeper::path::CONFIG);
same!(keeper::wire::path::PathError, keeper::path::PathError);
same!(keeper::wire::path::QUOTA, keeper::path::QUOTA);
same!(keeper::wire::path::ROOT, keeper::path::ROOT);
same!(keeper::wire::path::SYSTEM, keeper::path::SYSTEM);
function!(keeper::path::deepest_ancestor, fn['a](a: &str, b: impl Fn(&str) -> Option<&'a str>) -> Option<&'a
    str>);
same!(keeper::wire::path::deepest_ancestor, keeper::path::deepest_ancestor);
same!(keeper::wire::path::is_permanent, keeper::path::is_permanent);
same!(keeper::wire::path::name, keeper::path::name);
same!(keeper::wire::path::parent, keeper::path::parent);
same!(keeper::wire::path::validate, keeper::path::validate);
fields!(keeper::prepare::Caller<'a> ['a] { session: i64, ids: &'a [keeper::wire::Id], has_free_space: bool,
    x509_enabled: bool, sasl_enabled: bool });
same!(keeper::core::prepare::Caller, keeper::prepare::Caller);
function!(keeper::prepare::PendingChanges::new, fn() -> keeper::prepare::PendingChanges);
function!(keeper::prepare::PendingChanges::is_empty, fn(a: &keeper::prepare::PendingChanges) -> bool);
function!(keeper::prepare::PendingChanges::prune, fn(a: &mut keeper::prepare::PendingChanges, b: i64));
function!(keeper::prepare::PendingChanges::close_session, fn(a: &mut keeper::prepare::PendingChanges, b:
    &keeper::tree::Tree, c: i64, d: i64) -> Vec<keeper::txn::Change>);
function!(keeper::prepare::PendingChanges::reap, fn(a: &mut keeper::prepare::PendingChanges, b:
    &keeper::tree::Tree, c: &str, d: i64, e: i64) -> Option<keeper::txn::Change>);
function!(keeper::prepare::PendingChanges::prepare, fn(a: &mut keeper::prepare::PendingChanges, b:
    &keeper::tree::Tree, c: keeper::wire::Write, d: &keeper::prepare::Caller<'_>, e: i64, f: i64) ->
    Result<keeper::txn::Change, keeper::prepare::Rejected>);
traits!(keeper::prepare::PendingChanges: Auto, Default, Value);
same!(keeper::prepare::Pending, keeper::prepare::PendingChanges);
same!(keeper::core::prepare::PendingChanges, keeper::prepare::PendingChanges);
same!(keeper::core::prepare::Pending, keeper::prepare::PendingChanges);
same!(keeper::prepare::Rejection, keeper::prepare::Rejected);
same!(keeper::core::prepare::Rejected, keeper::prepare::Rejected);
same!(keeper::core::prepare::Rejection, keeper::prepare::Rejected);
same!(keeper::program::process::LogFormat, keeper::process::LogFormat);
same!(keeper::program::process::USAGE, keeper::process::USAGE);
same!(keeper::program::process::arguments, keeper::process::arguments);
same!(keeper::program::process::fail, keeper::process::fail);
same!(keeper::program::process::frugal_runtime, keeper::process::frugal_runtime);
same!(keeper::program::process::log_to_stderr, keeper::process::log_to_stderr);
same!(keeper::program::process::raise_file_limit, keeper::process::raise_file_limit);
same!(keeper::program::process::runtime, keeper::process::runtime);
same!(keeper::program::process::warn_of_variables, keeper::process::warn_of_variables);
fields!(keeper::program::Keeperd );
traits!(keeper::program::Keeperd: Auto, Debug, internal::server::Program<Flags = keeper::config::flags::Flags,
    Config = keeper::config::Config>);
fields!(keeper::server::Config { host: IpAddr, insecure: bool, quorum_listen_on_all_ips: bool, port: u16,
    is_tls_only: bool, secure: Option<keeper::server::TlsConfig>, admin_port: Option<u16>, admin_host:
    Option<IpAddr>, data_dir: PathBuf, rescue: Option<PathBuf>, ensemble: Option<keeper::ensemble::Config>,
    pod: Option<internal::scaling::Pod>, reconfig_enabled: bool, read_only_mode: bool, tick: Duration,
    min_session_timeout: Option<Duration>, max_session_timeout: Option<Duration>, container_check_interval:
    Duration, super_digest: Option<String>, four_letter_words: keeper::server::Whitelist,
    max_client_connections: usize, limits: keeper::server::Limits, storage: keeper::storage::Options,
    security: internal::secure::Security });
fields!(keeper::server::Limits { connections: usize, connect_timeout: Duration, progress_timeout: Duration,
    outbox_bytes: usize, all_outbox_bytes: usize, packet_bytes: usize, max_packet: u32 });
constant!(keeper::server::Limits::LARGEST_PACKET, u32);
traits!(keeper::server::Server: Auto, Debug, internal::server::Service);
traits!(keeper::server::StartError: Auto, Debug, Display, From<internal::server::ListenError>,
    From<keeper::server::TlsError>, From<keeper::storage::OpenError>, error::Error);
fields!(keeper::server::TlsConfig { port: u16, certificate: PathBuf, key: PathBuf, client_ca: Option<PathBuf>
    });
traits!(keeper::server::TlsConfig: Auto, Value);
same!(keeper::server::Secure, keeper::server::TlsConfig);
fields!(keeper::server::UnknownWord { 0: String });
traits!(keeper::server::UnknownWord: Auto, Display, Value, error::Error);
traits!(keeper::config::ConfigError: From<keeper::server::UnknownWord>);
same!(keeper::server::NoWord, keeper::server::UnknownWord);
traits!(keeper::server::Whitelist: Auto, Default, FromStr<Err = keeper::server::UnknownWord>, Value);
function!(keeper::state::State::is_standalone, fn(a: &keeper::state::State, b: protocol::NodeId) -> bool);
same!(keeper::core::state::State, keeper::state::State);
function!(keeper::storage::Directory::persist_identity, fn(a: &mut keeper::storage::Directory, b:
    keeper::storage::Identity) -> Result<(), keeper::storage::OpenError>);
variants!(keeper::storage::DirectoryError { Locked { 0: PathBuf }, Io { action: &'static str, path: PathBuf,
    source: io::Error }, Foreign { 0: PathBuf, 1: &'static str, 2: internal::server::ForeignEntries }, Format
    { path: PathBuf, reason: String } });
fields!(keeper::storage::Ensemble { id: protocol::ClusterId, members: Vec<keeper::storage::InitialMember> });
same!(keeper::ensemble::Ensemble, keeper::storage::Ensemble);
same!(keeper::core::ensemble::Ensemble, keeper::storage::Ensemble);
same!(keeper::ensemble::Identity, keeper::storage::Identity);
same!(keeper::core::ensemble::Identity, keeper::storage::Identity);
fields!(keeper::storage::InitialMember { node: protocol::NodeId, address: String });
traits!(keeper::storage::InitialMember: Auto, Serde, Value);
same!(keeper::storage::First, keeper::storage::InitialMember);
same!(keeper::ensemble::InitialMember, keeper::storage::InitialMember);
same!(keeper::core::ensemble::InitialMember, keeper::storage::InitialMember);
variants!(keeper::storage::OpenError { Directory { 0: keeper::storage::DirectoryError }, Log { 0:
    internal::wal::OpenError }, Read { 0: internal::wal::ReadError }, Replica { 0:
    internal::node::OpenLogError }, Convert { 0: String }, Rescue { 0: String }, NoTxn { zxid: u64, reason:
    String }, Gap { snapshot: String, log: PathBuf, first: u64 }, Snapshot { 0: keeper::storage::SnapshotError
    }, Unreadable { 0: keeper::storage::SnapshotError }, Thread { 0: io::Error } });
fields!(keeper::storage::SnapshotMeta { version: u64, applied: protocol::EntryId, bytes: u64 });
traits!(keeper::storage::SnapshotMeta: Auto, Copy, Value);
same!(keeper::storage::Kept, keeper::storage::SnapshotMeta);
function!(keeper::storage::SnapshotReceiver::store, fn(a: &keeper::storage::SnapshotReceiver, b:
    &protocol::peer::SnapshotChunk) -> io::Result<()>);
function!(keeper::storage::SnapshotReceiver::install, fn(a: &keeper::storage::SnapshotReceiver, b:
    protocol::EntryId) -> Result<(keeper::state::State, keeper::storage::SnapshotMeta),
    keeper::storage::SnapshotError>);
traits!(keeper::storage::SnapshotReceiver: Auto, Clone, Debug);
same!(keeper::storage::Incoming, keeper::storage::SnapshotReceiver);
function!(keeper::storage::SnapshotSource::id, const fn(a: &keeper::storage::SnapshotSource) ->
    protocol::EntryId);
function!(keeper::storage::SnapshotSource::chunk, fn(a: &keeper::storage::SnapshotSource, b: &Bytes) ->
    io::Result<protocol::peer::SnapshotChunk>);
traits!(keeper::storage::SnapshotSource: Auto, Clone, Debug);
same!(keeper::storage::Source, keeper::storage::SnapshotSource);
function!(keeper::storage::Storage::source, fn(a: &keeper::storage::Storage) ->
    Option<keeper::storage::SnapshotSource>);
function!(keeper::storage::Storage::incoming, fn(a: &keeper::storage::Storage) ->
    keeper::storage::SnapshotReceiver);
function!(keeper::storage::Storage::adopt, fn(a: &mut keeper::storage::Storage, b:
    keeper::storage::SnapshotMeta));
function!(keeper::storage::open_rescued_epoch, fn(a: &mut keeper::state::State, b: i64));
same!(keeper::core::tree::DecodeError, keeper::tree::DecodeError);
same!(keeper::core::tree::Names, keeper::tree::Names);
same!(keeper::core::tree::Node, keeper::tree::Node);
same!(keeper::core::tree::Session, keeper::tree::Session);
same!(keeper::core::tree::Tree, keeper::tree::Tree);
same!(keeper::txn::ApplyResult, keeper::txn::Applied);
same!(keeper::core::txn::Applied, keeper::txn::Applied);
same!(keeper::core::txn::ApplyResult, keeper::txn::Applied);
fields!(keeper::txn::Asked { link: u32, ticket: u64 });
same!(keeper::txn::Origin, keeper::txn::Asked);
same!(keeper::core::txn::Asked, keeper::txn::Asked);
same!(keeper::core::txn::Origin, keeper::txn::Asked);
same!(keeper::core::txn::Change, keeper::txn::Change);
same!(keeper::core::txn::Event, keeper::txn::Event);
fields!(keeper::txn::Logged { txn: keeper::txn::Txn, origin: Option<keeper::txn::Asked> });
same!(keeper::txn::LoggedTxn, keeper::txn::Logged);
same!(keeper::core::txn::Logged, keeper::txn::Logged);
same!(keeper::core::txn::LoggedTxn, keeper::txn::Logged);
same!(keeper::core::txn::Outcome, keeper::txn::Outcome);
same!(keeper::core::txn::Owner, keeper::txn::Owner);
same!(keeper::core::txn::Txn, keeper::txn::Txn);
traits!(keeper::wire::RequestedAcl: From<keeper::wire::Acl>);
fields!(keeper::wire::Create { path: String, data: Option<Bytes>, acl: Vec<keeper::wire::RequestedAcl>, kind:
    keeper::wire::CreateKind, sequential: bool, with_stat: bool });
variants!(keeper::wire::ErrorCode { SystemError, RuntimeInconsistency, MarshallingError, Unimplemented,
    BadArguments, NoNode, NoAuth, BadVersion, NoChildrenForEphemerals, NodeExists, NotEmpty, SessionExpired,
    InvalidAcl, AuthFailed, SessionMoved, NoWatcher, ReconfigDisabled, QuotaExceeded, NewConfigNoQuorum,
    ReconfigInProgress, NotReadOnly, LoginRequired });
fields!(keeper::wire::RequestedAcl { permissions: i32, scheme: Option<String>, id: Option<String> });
function!(keeper::wire::RequestedAcl::open, fn() -> Vec<keeper::wire::RequestedAcl>);
traits!(keeper::wire::RequestedAcl: Auto, From<keeper::wire::Acl>, Hash, Value);
same!(keeper::wire::AskedAcl, keeper::wire::RequestedAcl);
fields!(keeper::wire::SetAcl { path: String, acl: Vec<keeper::wire::RequestedAcl>, version: i32 });
