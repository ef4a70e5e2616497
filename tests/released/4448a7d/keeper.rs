// Written by `.ci/released --pin 4448a7d`: the API of `keeper` that no earlier release pins.

function!(keeper::acl::digest, fn(a: &str) -> String);
function!(keeper::acl::permits, fn(a: &[keeper::wire::Acl], b: i32, c: &[keeper::wire::Id]) -> bool);
function!(keeper::acl::redacted, fn(a: &[keeper::wire::Acl], b: &[keeper::wire::Id]) ->
    Vec<keeper::wire::Acl>);
function!(keeper::config::Config::from_matches, fn(a: &ArgMatches) -> Result<keeper::config::Config,
    keeper::config::ConfigError>);
traits!(keeper::config::Config: Auto, Clone, Debug);
traits!(keeper::config::ConfigError: Auto, Debug, Display, From<keeper::config::settings::SettingError>,
    From<keeper::server::NoWord>, error::Error);
traits!(keeper::config::flags::Flags: Args, Auto, Clone, CommandFactory, Debug, Default, FromArgMatches,
    Parser);
traits!(keeper::config::flags::Flags: DeserializeOwned where keeper::config::flags::Flags: Default);
fields!(keeper::config::settings::NoTime );
traits!(keeper::config::settings::NoTime: Auto, Copy, Display, Value, error::Error);
traits!(keeper::config::settings::SettingError: Auto, Debug, Display, error::Error);
traits!(keeper::config::ConfigError: From<keeper::config::settings::SettingError>);
fields!(keeper::config::settings::Time { 0: Duration });
traits!(keeper::config::settings::Time: Auto, Copy, DeserializeOwned, Display, FromStr<Err =
    keeper::config::settings::NoTime>, Ord, PartialOrd, Value);
function!(keeper::config::settings::host, fn(a: Option<String>, b: Option<bool>, c: &'static str) ->
    Result<IpAddr, keeper::config::settings::SettingError>);
function!(keeper::config::settings::in_range, fn(a: &'static str, b: &'static str, c: bool) -> Result<(),
    keeper::config::settings::SettingError>);
function!(keeper::config::settings::listed, fn['de, D: Deserializer<'de>](a: D) -> Result<Option<String>,
    D::Error>);
function!(keeper::config::settings::unknown_variables, fn(a: &str, b: &Command, c: impl Iterator<Item =
    String>) -> Vec<String>);
fields!(keeper::core::ConnectionId { 0: u64 });
traits!(keeper::core::ConnectionId: Auto, Copy, Hash, Ord, PartialOrd, Value);
fields!(keeper::core::ConnectionView { connection: keeper::core::ConnectionId, address: SocketAddr, session:
    Option<i64>, timeout_ms: Option<i32>, queued: usize, statistics: keeper::core::Statistics });
traits!(keeper::core::ConnectionView: Auto, Value);
traits!(keeper::core::Effects: Auto, Debug, Default);
traits!(keeper::core::Input: Auto, Value);
function!(keeper::core::Keeper::is_behind, fn(a: &keeper::core::Keeper) -> bool);
function!(keeper::core::Keeper::connections, fn(a: &keeper::core::Keeper) -> impl Iterator<Item =
    keeper::core::ConnectionView> + '_);
function!(keeper::core::Keeper::session_count, fn(a: &keeper::core::Keeper) -> usize);
function!(keeper::core::Keeper::session_schedule, fn(a: &keeper::core::Keeper) -> impl Iterator<Item = (u64,
    Vec<i64>)> + '_);
function!(keeper::core::Keeper::watch_summary, fn(a: &keeper::core::Keeper) -> keeper::core::WatchSummary);
function!(keeper::core::Keeper::watches_by_session, fn(a: &keeper::core::Keeper) -> BTreeMap<i64,
    BTreeSet<Arc<str>>>);
function!(keeper::core::Keeper::outstanding, fn(a: &keeper::core::Keeper) -> usize);
function!(keeper::core::Keeper::latency, const fn(a: &keeper::core::Keeper) -> keeper::core::Latency);
function!(keeper::core::Keeper::packets, fn(a: &keeper::core::Keeper) -> (u64, u64));
function!(keeper::core::Keeper::reset_statistics, const fn(a: &mut keeper::core::Keeper));
function!(keeper::core::Keeper::reset_connection_statistics, fn(a: &mut keeper::core::Keeper));
function!(keeper::core::Keeper::handle, fn(a: &mut keeper::core::Keeper, b: keeper::core::Now, c:
    keeper::core::Input));
function!(keeper::core::Keeper::flush, fn(a: &mut keeper::core::Keeper) -> keeper::core::Effects);
function!(keeper::core::Keeper::resume, fn(a: &mut keeper::core::Keeper, b: keeper::core::ConnectionId));
function!(keeper::core::Keeper::tree, const fn(a: &keeper::core::Keeper) -> &keeper::tree::Tree);
function!(keeper::core::Keeper::is_busy, fn(a: &keeper::core::Keeper, b: keeper::core::ConnectionId) -> bool);
traits!(keeper::core::Keeper: Auto, Debug);
fields!(keeper::core::Latency { min_ms: u64, max_ms: u64, total_ms: u64, count: u64 });
traits!(keeper::core::Latency: Auto, Copy, Default, Value);
traits!(keeper::core::Notice: Auto, Value);
traits!(keeper::core::Now: Auto, Copy, Value);
function!(keeper::core::Settings::with_tick, fn(a: u32) -> keeper::core::Settings);
traits!(keeper::core::Settings: Auto, Value);
fields!(keeper::core::Statistics { opened_ms: i64, received: u64, sent: u64, last_op: i32, last_xid: i32,
    last_zxid: i64, last_response_ms: i64, last_latency_ms: u64, latency: keeper::core::Latency });
traits!(keeper::core::Statistics: Auto, Copy, Value);
fields!(keeper::core::WatchSummary { connections: usize, paths: usize, total: usize });
traits!(keeper::core::WatchSummary: Auto, Copy, Value);
function!(keeper::jute::Decoder::<'a>::new, const fn['a](a: &'a [u8]) -> keeper::jute::Decoder<'a>);
function!(keeper::jute::Decoder::<'a>::is_empty, const fn['a](a: &keeper::jute::Decoder<'a>) -> bool);
function!(keeper::jute::Decoder::<'a>::boolean, fn['a](a: &mut keeper::jute::Decoder<'a>) -> Result<bool,
    keeper::jute::JuteError>);
function!(keeper::jute::Decoder::<'a>::int, fn['a](a: &mut keeper::jute::Decoder<'a>) -> Result<i32,
    keeper::jute::JuteError>);
function!(keeper::jute::Decoder::<'a>::long, fn['a](a: &mut keeper::jute::Decoder<'a>) -> Result<i64,
    keeper::jute::JuteError>);
function!(keeper::jute::Decoder::<'a>::slice, fn['a](a: &mut keeper::jute::Decoder<'a>) -> Result<Option<&'a
    [u8]>, keeper::jute::JuteError>);
function!(keeper::jute::Decoder::<'a>::buffer, fn['a](a: &mut keeper::jute::Decoder<'a>) ->
    Result<Option<Bytes>, keeper::jute::JuteError>);
function!(keeper::jute::Decoder::<'a>::string, fn['a](a: &mut keeper::jute::Decoder<'a>) -> Result<String,
    keeper::jute::JuteError>);
function!(keeper::jute::Decoder::<'a>::nullable, fn['a](a: &mut keeper::jute::Decoder<'a>) ->
    Result<Option<String>, keeper::jute::JuteError>);
function!(keeper::jute::Decoder::<'a>::vector, fn['a, T](a: &mut keeper::jute::Decoder<'a>, b: impl FnMut(&mut
    keeper::jute::Decoder<'a>) -> Result<T, keeper::jute::JuteError>) -> Result<Vec<T>,
    keeper::jute::JuteError>);
traits!(keeper::jute::Decoder<'a> ['a]: Auto, Clone, Debug);
function!(keeper::jute::Encoder::<'a>::new, const fn['a](a: &'a mut BytesMut) -> keeper::jute::Encoder<'a>);
function!(keeper::jute::Encoder::<'a>::boolean, fn['this, 'a](a: &'this mut keeper::jute::Encoder<'a>, b:
    bool) -> &'this mut keeper::jute::Encoder<'a>);
function!(keeper::jute::Encoder::<'a>::int, fn['this, 'a](a: &'this mut keeper::jute::Encoder<'a>, b: i32) ->
    &'this mut keeper::jute::Encoder<'a>);
function!(keeper::jute::Encoder::<'a>::long, fn['this, 'a](a: &'this mut keeper::jute::Encoder<'a>, b: i64) ->
    &'this mut keeper::jute::Encoder<'a>);
function!(keeper::jute::Encoder::<'a>::buffer, fn['this, 'a](a: &'this mut keeper::jute::Encoder<'a>, b:
    Option<&[u8]>) -> &'this mut keeper::jute::Encoder<'a>);
function!(keeper::jute::Encoder::<'a>::string, fn['this, 'a](a: &'this mut keeper::jute::Encoder<'a>, b: &str)
    -> &'this mut keeper::jute::Encoder<'a>);
function!(keeper::jute::Encoder::<'a>::raw, fn['this, 'a](a: &'this mut keeper::jute::Encoder<'a>, b: &[u8])
    -> &'this mut keeper::jute::Encoder<'a>);
function!(keeper::jute::Encoder::<'a>::length, fn['this, 'a](a: &'this mut keeper::jute::Encoder<'a>, b:
    usize) -> &'this mut keeper::jute::Encoder<'a>);
traits!(keeper::jute::Encoder<'a> ['a]: Auto, Debug);
variants!(keeper::jute::JuteError { Short, NegativeLength, Null, NotUtf8 });
traits!(keeper::jute::JuteError: Auto, Copy, Display, Value, error::Error);
constant!(keeper::path::CONFIG, &str);
variants!(keeper::path::PathError { Empty, NotAbsolute, TrailingSlash, EmptyName, Relative, Character });
traits!(keeper::path::PathError: Auto, Copy, Display, Value, error::Error);
constant!(keeper::path::QUOTA, &str);
constant!(keeper::path::ROOT, &str);
constant!(keeper::path::SYSTEM, &str);
function!(keeper::path::deepest_above, fn['a](a: &str, b: impl Fn(&str) -> Option<&'a str>) -> Option<&'a
    str>);
function!(keeper::path::is_permanent, fn(a: &str) -> bool);
function!(keeper::path::name, fn(a: &str) -> &str);
function!(keeper::path::parent, fn(a: &str) -> Option<&str>);
function!(keeper::path::validate, fn(a: &str) -> Result<(), keeper::path::PathError>);
traits!(keeper::prepare::Caller<'a> ['a]: Auto, Clone, Copy, Debug);
function!(keeper::prepare::Pending::new, fn() -> keeper::prepare::Pending);
function!(keeper::prepare::Pending::is_empty, fn(a: &keeper::prepare::Pending) -> bool);
function!(keeper::prepare::Pending::forget, fn(a: &mut keeper::prepare::Pending, b: i64));
function!(keeper::prepare::Pending::close_session, fn(a: &mut keeper::prepare::Pending, b:
    &keeper::tree::Tree, c: i64, d: i64) -> Vec<keeper::txn::Change>);
function!(keeper::prepare::Pending::reap, fn(a: &mut keeper::prepare::Pending, b: &keeper::tree::Tree, c:
    &str, d: i64, e: i64) -> Option<keeper::txn::Change>);
function!(keeper::prepare::Pending::prepare, fn(a: &mut keeper::prepare::Pending, b: &keeper::tree::Tree, c:
    keeper::wire::Write, d: &keeper::prepare::Caller<'_>, e: i64, f: i64) -> Result<keeper::txn::Change,
    keeper::prepare::Rejected>);
traits!(keeper::prepare::Pending: Auto, Default, Value);
fields!(keeper::prepare::Rejected { code: keeper::wire::ErrorCode, results: Vec<i32> });
traits!(keeper::prepare::Rejected: Auto, Display, Value, error::Error);
variants!(keeper::process::LogFormat { Human, Json });
traits!(keeper::process::LogFormat: Auto, Copy, Default, DeserializeOwned, Value, ValueEnum);
constant!(keeper::process::USAGE, u8);
function!(keeper::process::arguments, fn(a: &str, b: Command) -> Result<ArgMatches, ExitCode>);
function!(keeper::process::fail, fn(a: &str, b: &str, c: u8) -> ExitCode);
function!(keeper::process::frugal_runtime, fn(a: &str) -> Result<Runtime, ExitCode>);
function!(keeper::process::log_to_stderr, fn(a: &str, b: keeper::process::LogFormat, c: &[&str], d: &[&str])
    -> Result<(), String>);
function!(keeper::process::raise_file_limit, fn() -> Option<u64>);
function!(keeper::process::runtime, fn(a: &str) -> Result<Runtime, ExitCode>);
function!(keeper::process::warn_of_variables, fn(a: &str, b: &Command));
function!(keeper::server::Config::new, fn(a: impl Into<PathBuf>) -> keeper::server::Config);
traits!(keeper::server::Config: Auto, Clone, Debug);
traits!(keeper::server::Limits: Auto, Clone, Debug, Default);
fields!(keeper::server::NoWord { 0: String });
traits!(keeper::server::NoWord: Auto, Display, Value, error::Error);
traits!(keeper::config::ConfigError: From<keeper::server::NoWord>);
fields!(keeper::server::Secure { port: u16, certificate: PathBuf, key: PathBuf, client_ca: Option<PathBuf> });
traits!(keeper::server::Secure: Auto, Value);
function!(keeper::server::Server::start, send async fn(a: keeper::server::Config) ->
    Result<keeper::server::Server, keeper::server::StartError>);
function!(keeper::server::Server::address, const fn(a: &keeper::server::Server) -> SocketAddr);
function!(keeper::server::Server::secure_address, const fn(a: &keeper::server::Server) -> Option<SocketAddr>);
function!(keeper::server::Server::stop, send async fn(a: keeper::server::Server) -> Result<(), String>);
function!(keeper::server::Server::failed, send async fn(a: &keeper::server::Server) -> String);
traits!(keeper::server::Server: Auto, Debug);
traits!(keeper::server::StartError: Auto, Debug, Display, From<keeper::server::TlsError>,
    From<keeper::storage::OpenError>, error::Error);
variants!(keeper::server::TlsError { File { what: &'static str, path: PathBuf, source: rustls_pki_types::Error
    }, Empty { 0: PathBuf }, Certificate { path: PathBuf, source: rustls::Error }, ClientCa { path: PathBuf,
    reason: String } });
traits!(keeper::server::TlsError: Auto, Debug, Display, error::Error);
traits!(keeper::server::StartError: From<keeper::server::TlsError>);
function!(keeper::server::Whitelist::all, fn() -> keeper::server::Whitelist);
traits!(keeper::server::Whitelist: Auto, Default, FromStr<Err = keeper::server::NoWord>, Value);
variants!(keeper::server::Word { Ruok, Srvr, Stat, Mntr, Cons, Crst, Srst, Envi, Conf, Dirs, Dump, Wchs, Wchc,
    Wchp, Isro });
function!(keeper::server::Word::parse, fn(a: [u8; 4]) -> Option<keeper::server::Word>);
traits!(keeper::server::Word: Auto, Copy, Display, Ord, PartialOrd, Value);
traits!(keeper::storage::DirectoryError: Auto, Debug, Display, error::Error);
traits!(keeper::storage::OpenError: From<keeper::storage::DirectoryError>);
fields!(keeper::storage::Faults { hook: Option<internal::wal::FaultHook>, free_bytes: Option<Arc<AtomicU64>>
    });
traits!(keeper::storage::Faults: Auto, Clone, Debug, Default);
traits!(keeper::storage::OpenError: Auto, Debug, Display, From<internal::wal::OpenError>,
    From<internal::wal::ReadError>, From<io::Error>, From<keeper::storage::DirectoryError>, error::Error);
traits!(keeper::server::StartError: From<keeper::storage::OpenError>);
fields!(keeper::storage::Options { snapshot_txns: u64, snapshot_bytes: u64, segment_bytes: u64,
    min_free_bytes: u64, faults: keeper::storage::Faults });
traits!(keeper::storage::Options: Auto, Clone, Debug, Default);
variants!(keeper::storage::SnapshotError { Damaged { path: PathBuf, reason: String }, Format { path: PathBuf,
    format: u32 }, Io { action: &'static str, path: PathBuf, source: io::Error } });
traits!(keeper::storage::SnapshotError: Auto, Debug, Display, error::Error);
function!(keeper::storage::Storage::is_nearly_full, fn(a: &keeper::storage::Storage) -> bool);
function!(keeper::storage::Storage::keeps_up, fn(a: &mut keeper::storage::Storage) -> bool);
function!(keeper::storage::Storage::close, fn(a: keeper::storage::Storage));
traits!(keeper::storage::Storage: Auto, Debug);
variants!(keeper::tree::DecodeError { Io { 0: io::Error }, UnknownVersion { 0: u8 }, Damaged { 0: &'static str
    } });
traits!(keeper::tree::DecodeError: Auto, Debug, Display, From<io::Error>, error::Error);
traits!(keeper::tree::Names<'a> ['a]: Auto, Clone, Iterator<Item = &'a str>);
traits!(keeper::tree::Names<'_>: ExactSizeIterator);
function!(keeper::tree::Node::data, const fn(a: &keeper::tree::Node) -> Option<&Bytes>);
function!(keeper::tree::Node::acl, fn(a: &keeper::tree::Node) -> &[keeper::wire::Acl]);
function!(keeper::tree::Node::owner, const fn(a: &keeper::tree::Node) -> keeper::txn::Owner);
function!(keeper::tree::Node::creations, const fn(a: &keeper::tree::Node) -> i32);
function!(keeper::tree::Node::children, fn(a: &keeper::tree::Node) -> keeper::tree::Names<'_>);
function!(keeper::tree::Node::data_len, fn(a: &keeper::tree::Node) -> usize);
function!(keeper::tree::Node::stat, fn(a: &keeper::tree::Node) -> keeper::wire::Stat);
traits!(keeper::tree::Node: Auto, Value);
fields!(keeper::tree::Session { timeout_ms: i32, password: [u8; 16] });
traits!(keeper::tree::Session: Auto, Copy, Value);
function!(keeper::tree::Tree::apply, fn(a: &mut keeper::tree::Tree, b: &keeper::txn::Txn) ->
    keeper::txn::Applied);
function!(keeper::tree::Tree::idle, fn(a: &keeper::tree::Tree, b: i64, c: usize) -> Vec<String>);
function!(keeper::tree::Tree::encode, fn(a: &keeper::tree::Tree, b: &mut impl io::Write) -> io::Result<()>);
function!(keeper::tree::Tree::decode, fn(a: &mut impl io::Read) -> Result<keeper::tree::Tree,
    keeper::tree::DecodeError>);
function!(keeper::tree::Tree::new, fn() -> keeper::tree::Tree);
function!(keeper::tree::Tree::get, fn['this](a: &'this keeper::tree::Tree, b: &str) -> Option<&'this
    keeper::tree::Node>);
function!(keeper::tree::Tree::last_zxid, const fn(a: &keeper::tree::Tree) -> i64);
function!(keeper::tree::Tree::session, fn(a: &keeper::tree::Tree, b: i64) -> Option<&keeper::tree::Session>);
function!(keeper::tree::Tree::sessions, fn(a: &keeper::tree::Tree) -> impl Iterator<Item = (i64,
    &keeper::tree::Session)>);
function!(keeper::tree::Tree::ephemerals_of, fn(a: &keeper::tree::Tree, b: i64) -> impl Iterator<Item =
    &str>);
function!(keeper::tree::Tree::len, fn(a: &keeper::tree::Tree) -> usize);
function!(keeper::tree::Tree::is_empty, fn(a: &keeper::tree::Tree) -> bool);
function!(keeper::tree::Tree::ephemerals_len, fn(a: &keeper::tree::Tree) -> usize);
function!(keeper::tree::Tree::data_bytes, const fn(a: &keeper::tree::Tree) -> u64);
function!(keeper::tree::Tree::all_children_number, fn(a: &keeper::tree::Tree, b: &str) -> usize);
traits!(keeper::tree::Tree: Auto, Default, Value);
fields!(keeper::txn::Applied { outcome: keeper::txn::Outcome, events: Vec<keeper::txn::Event> });
traits!(keeper::txn::Applied: Auto, Default, Value);
traits!(keeper::txn::Change: Auto, Serde, Value);
fields!(keeper::txn::Event { kind: keeper::wire::EventKind, path: Arc<str>, acl: Arc<[keeper::wire::Acl]> });
traits!(keeper::txn::Event: Auto, Value);
variants!(keeper::txn::Outcome { Done, Created { path: Arc<str>, stat: keeper::wire::Stat }, Stat { 0:
    keeper::wire::Stat }, Multi { 0: Vec<keeper::txn::Outcome> } });
traits!(keeper::txn::Outcome: Auto, Default, Value);
variants!(keeper::txn::Owner { Nobody, Session { 0: i64 }, Container, Ttl { 0: i64 } });
traits!(keeper::txn::Owner: Auto, Copy, Serde, Value);
fields!(keeper::txn::Txn { zxid: i64, session: i64, time_ms: i64, change: keeper::txn::Change });
traits!(keeper::txn::Txn: Auto, Serde, Value);
fields!(keeper::wire::Acl { permissions: i32, id: keeper::wire::Id });
function!(keeper::wire::Acl::open, fn() -> Vec<keeper::wire::Acl>);
traits!(keeper::wire::Acl: Auto, Hash, Ord, PartialOrd, Serde, Value);
traits!(keeper::wire::AskedAcl: From<keeper::wire::Acl>);
fields!(keeper::wire::AskedAcl { permissions: i32, scheme: Option<String>, id: Option<String> });
function!(keeper::wire::AskedAcl::open, fn() -> Vec<keeper::wire::AskedAcl>);
traits!(keeper::wire::AskedAcl: Auto, From<keeper::wire::Acl>, Hash, Value);
fields!(keeper::wire::Check { path: String, version: i32 });
traits!(keeper::wire::Check: Auto, Value);
fields!(keeper::wire::ConnectRequest { protocol_version: i32, last_zxid_seen: i64, timeout_ms: i32, session:
    i64, password: Bytes, read_only: Option<bool> });
function!(keeper::wire::ConnectRequest::decode, fn(a: &[u8]) -> Result<keeper::wire::ConnectRequest,
    keeper::jute::JuteError>);
traits!(keeper::wire::ConnectRequest: Auto, Value);
function!(keeper::wire::ConnectResponse::encode, fn(a: &keeper::wire::ConnectResponse, b: &mut
    keeper::jute::Encoder<'_>));
traits!(keeper::wire::ConnectResponse: Auto, Value);
fields!(keeper::wire::Create { path: String, data: Option<Bytes>, acl: Vec<keeper::wire::AskedAcl>, kind:
    keeper::wire::CreateKind, sequential: bool, with_stat: bool });
traits!(keeper::wire::Create: Auto, Value);
variants!(keeper::wire::CreateKind { Persistent, Ephemeral, Container, Ttl { 0: i64 }, Unknown });
traits!(keeper::wire::CreateKind: Auto, Copy, Value);
fields!(keeper::wire::Delete { path: String, version: i32 });
traits!(keeper::wire::Delete: Auto, Value);
function!(keeper::wire::ErrorCode::number, const fn(a: keeper::wire::ErrorCode) -> i32);
traits!(keeper::wire::ErrorCode: Auto, Copy, Display, Hash, Value, error::Error);
variants!(keeper::wire::EventKind { Created, Deleted, DataChanged, ChildrenChanged });
traits!(keeper::wire::EventKind: Auto, Copy, Hash, Ord, PartialOrd, Value);
fields!(keeper::wire::Id { scheme: String, id: String });
function!(keeper::wire::Id::new, fn(a: impl Into<String>, b: impl Into<String>) -> keeper::wire::Id);
function!(keeper::wire::Id::anyone, fn() -> keeper::wire::Id);
traits!(keeper::wire::Id: Auto, Hash, Ord, PartialOrd, Serde, Value);
constant!(keeper::wire::MAX_PACKET, u32);
variants!(keeper::wire::MultiOp { Create { 0: keeper::wire::Create }, Delete { 0: keeper::wire::Delete },
    SetData { 0: keeper::wire::SetData }, Check { 0: keeper::wire::Check } });
traits!(keeper::wire::MultiOp: Auto, Value);
function!(keeper::wire::NameList::bytes, fn(a: &keeper::wire::NameList) -> usize);
traits!(keeper::wire::NameList: Auto, Value);
traits!(keeper::wire::NameList ['a]: FromIterator<&'a str>);
variants!(keeper::wire::OpResult { Created { op: i32, path: Arc<str>, stat: Option<keeper::wire::Stat> },
    Deleted, Set { 0: keeper::wire::Stat }, Checked, Data { 0: Option<Bytes>, 1: keeper::wire::Stat }, Names {
    0: keeper::wire::NameList }, Error { 0: i32 } });
traits!(keeper::wire::OpResult: Auto, Value);
variants!(keeper::wire::ReadOp { Children { 0: String }, Data { 0: String } });
traits!(keeper::wire::ReadOp: Auto, Value);
variants!(keeper::wire::Reply { Empty, Path { 0: Arc<str> }, PathAndStat { 0: Arc<str>, 1: keeper::wire::Stat
    }, Stat { 0: keeper::wire::Stat }, Data { 0: Option<Bytes>, 1: keeper::wire::Stat }, Acl { 0:
    Vec<keeper::wire::Acl>, 1: keeper::wire::Stat }, Names { 0: keeper::wire::NameList }, NamesAndStat { 0:
    keeper::wire::NameList, 1: keeper::wire::Stat }, Number { 0: i32 }, Ids { 0: Vec<keeper::wire::Id> },
    Multi { 0: Vec<keeper::wire::OpResult> } });
traits!(keeper::wire::Reply: Auto, Value);
function!(keeper::wire::Request::decode, fn(a: &[u8]) -> Result<(keeper::wire::RequestHeader,
    Result<keeper::wire::Request, keeper::wire::RequestError>), keeper::jute::JuteError>);
traits!(keeper::wire::Request: Auto, Value);
variants!(keeper::wire::RequestError { UnknownOperation { 0: i32 }, Malformed { op: i32, source:
    keeper::jute::JuteError }, NoSuchKind { op: i32 } });
function!(keeper::wire::RequestError::code, const fn(a: keeper::wire::RequestError) ->
    keeper::wire::ErrorCode);
traits!(keeper::wire::RequestError: Auto, Copy, Display, Value, error::Error);
fields!(keeper::wire::RequestHeader { xid: i32, op: i32 });
traits!(keeper::wire::RequestHeader: Auto, Copy, Value);
fields!(keeper::wire::SetAcl { path: String, acl: Vec<keeper::wire::AskedAcl>, version: i32 });
traits!(keeper::wire::SetAcl: Auto, Value);
fields!(keeper::wire::SetData { path: String, data: Option<Bytes>, version: i32 });
traits!(keeper::wire::SetData: Auto, Value);
fields!(keeper::wire::SetWatches { relative_zxid: i64, data: Vec<String>, exist: Vec<String>, child:
    Vec<String>, persistent: Vec<String>, recursive: Vec<String> });
traits!(keeper::wire::SetWatches: Auto, Default, Value);
fields!(keeper::wire::Stat { czxid: i64, mzxid: i64, ctime: i64, mtime: i64, version: i32, cversion: i32,
    aversion: i32, ephemeral_owner: i64, data_length: i32, num_children: i32, pzxid: i64 });
traits!(keeper::wire::Stat: Auto, Copy, Default, Value);
variants!(keeper::wire::WatchKind { Children, Data, Any, Persistent, Recursive });
traits!(keeper::wire::WatchKind: Auto, Copy, Value);
variants!(keeper::wire::WatchMode { Standard, Persistent, Recursive });
traits!(keeper::wire::WatchMode: Auto, Copy, Hash, Ord, PartialOrd, Value);
traits!(keeper::wire::Write: Auto, Value);
function!(keeper::wire::encode_reply, fn(a: &mut BytesMut, b: i32, c: i64, d: &Result<keeper::wire::Reply,
    keeper::wire::ErrorCode>));
function!(keeper::wire::notification, fn(a: i64, b: keeper::wire::EventKind, c: &str) -> Bytes);
constant!(keeper::wire::op::ADD_WATCH, i32);
constant!(keeper::wire::op::AUTH, i32);
constant!(keeper::wire::op::CHECK, i32);
constant!(keeper::wire::op::CHECK_WATCHES, i32);
constant!(keeper::wire::op::CLOSE_SESSION, i32);
constant!(keeper::wire::op::CREATE, i32);
constant!(keeper::wire::op::CREATE2, i32);
constant!(keeper::wire::op::CREATE_CONTAINER, i32);
constant!(keeper::wire::op::CREATE_TTL, i32);
constant!(keeper::wire::op::DELETE, i32);
constant!(keeper::wire::op::DELETE_CONTAINER, i32);
constant!(keeper::wire::op::ERROR, i32);
constant!(keeper::wire::op::EXISTS, i32);
constant!(keeper::wire::op::GET_ACL, i32);
constant!(keeper::wire::op::GET_ALL_CHILDREN_NUMBER, i32);
constant!(keeper::wire::op::GET_CHILDREN, i32);
constant!(keeper::wire::op::GET_CHILDREN2, i32);
constant!(keeper::wire::op::GET_DATA, i32);
constant!(keeper::wire::op::GET_EPHEMERALS, i32);
constant!(keeper::wire::op::MULTI, i32);
constant!(keeper::wire::op::MULTI_READ, i32);
constant!(keeper::wire::op::NOTIFICATION, i32);
constant!(keeper::wire::op::PING, i32);
constant!(keeper::wire::op::RECONFIG, i32);
constant!(keeper::wire::op::REMOVE_WATCHES, i32);
constant!(keeper::wire::op::SASL, i32);
constant!(keeper::wire::op::SET_ACL, i32);
constant!(keeper::wire::op::SET_DATA, i32);
constant!(keeper::wire::op::SET_WATCHES, i32);
constant!(keeper::wire::op::SET_WATCHES2, i32);
constant!(keeper::wire::op::SYNC, i32);
constant!(keeper::wire::op::WHO_AM_I, i32);
constant!(keeper::wire::permission::ADMIN, i32);
constant!(keeper::wire::permission::ALL, i32);
constant!(keeper::wire::permission::CREATE, i32);
constant!(keeper::wire::permission::DELETE, i32);
constant!(keeper::wire::permission::READ, i32);
constant!(keeper::wire::permission::WRITE, i32);
constant!(keeper::wire::xid::AUTH, i32);
constant!(keeper::wire::xid::NOTIFICATION, i32);
constant!(keeper::wire::xid::PING, i32);
constant!(keeper::wire::xid::SET_WATCHES, i32);
