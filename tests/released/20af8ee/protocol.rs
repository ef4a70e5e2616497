// Written by `.ci/released --pin 20af8ee`: the API of `protocol` that no earlier release pins.

function!(protocol::LeaseId::new, const fn(a: u64) -> protocol::LeaseId);
function!(protocol::LeaseId::get, const fn(a: protocol::LeaseId) -> u64);
traits!(protocol::LeaseId: Auto, Copy, Display, FromStr<Err = ParseIntError>, Hash, Ord, PartialOrd, Serde,
    Value);
variants!(protocol::Limit { KeyBytes, TrackedKeyBytes, ValueBytes, Steps, Tests, Nesting, Conditions,
    TransactionBytes, ChangedKeys, TestedKeys, TestedBytes, MinTtl, MaxTtl, Leases, LeasesPerRequest, Watches,
    WatchBytes, WatchSpans, AccessRows, AccessBytes, RolesPerUser, GrantsPerRole; _ });
function!(protocol::Limit::value, const fn(a: protocol::Limit) -> u64);
function!(protocol::Limit::check, const fn(a: protocol::Limit, b: usize) -> Result<(), protocol::Rejection>);
traits!(protocol::Limit: Auto, Copy, Display, Serde, Value);
constant!(protocol::MAX_DECODED_ELEMENTS, usize);
traits!(protocol::mutation::Mutation: protocol::Parts);
variants!(protocol::Rejection { NotUpgraded, LimitExceeded { 0: protocol::Limit }, MalformedTransaction,
    DuplicateKey { step: u16 }, HistoryOff, Compacted { oldest: protocol::Version }, FutureVersion { newest:
    protocol::Version }, LeaseNotFound { 0: protocol::LeaseId }, LeaseExists { 0: protocol::LeaseId },
    KeyNotFound, NotPermitted, AccessChanged, RoleNotFound, InvalidName, MalformedAccess; _ });
function!(protocol::Rejection::name, const fn(a: protocol::Rejection) -> &'static str);
traits!(protocol::Rejection: Auto, Copy, Display, Serde, Value, error::Error);
traits!(protocol::extension::ExtensionResponse: From<protocol::Rejection>);
fields!(protocol::access::AccessChange { edits: Vec<protocol::access::Edit> });
function!(protocol::access::AccessChange::validate, fn(a: &protocol::access::AccessChange) -> Result<(),
    protocol::Rejection>);
function!(protocol::access::AccessChange::size, fn(a: &protocol::access::AccessChange) -> usize);
traits!(protocol::access::AccessChange: Auto, Serde, Value);
fields!(protocol::access::AccessRows { at: protocol::Version, rows: Vec<protocol::access::Row>, snapshot:
    Option<u64> });
traits!(protocol::access::AccessRows: Auto, Serde, Value);
fields!(protocol::access::AccessSettings { auth_enabled: bool, token_key: Option<protocol::access::Hidden> });
traits!(protocol::access::AccessSettings: Auto, Default, Serde, Value);
function!(protocol::access::AccessTable::apply, fn(a: &mut protocol::access::AccessTable, b:
    &protocol::access::RowChange));
function!(protocol::access::AccessTable::rows, fn(a: &protocol::access::AccessTable) -> impl Iterator<Item =
    &protocol::access::Row>);
function!(protocol::access::AccessTable::exported_rows, fn(a: &protocol::access::AccessTable) ->
    Vec<protocol::access::Row>);
function!(protocol::access::AccessTable::row, fn['this](a: &'this protocol::access::AccessTable, b:
    &protocol::access::RowKey) -> Option<&'this protocol::access::Row>);
function!(protocol::access::AccessTable::version, fn(a: &protocol::access::AccessTable, b:
    &protocol::access::RowKey) -> protocol::Version);
function!(protocol::access::AccessTable::is_empty, fn(a: &protocol::access::AccessTable) -> bool);
function!(protocol::access::AccessTable::settings, fn(a: &protocol::access::AccessTable) ->
    Option<&protocol::access::AccessSettings>);
function!(protocol::access::AccessTable::user, fn['this](a: &'this protocol::access::AccessTable, b: &str) ->
    Option<&'this protocol::access::User>);
function!(protocol::access::AccessTable::role, fn['this](a: &'this protocol::access::AccessTable, b: &str) ->
    Option<&'this protocol::access::Role>);
function!(protocol::access::AccessTable::users, fn(a: &protocol::access::AccessTable) -> impl Iterator<Item =
    &protocol::access::User>);
function!(protocol::access::AccessTable::roles, fn(a: &protocol::access::AccessTable) -> impl Iterator<Item =
    &protocol::access::Role>);
function!(protocol::access::AccessTable::identity, fn(a: &protocol::access::AccessTable, b: &str) ->
    protocol::access::Identity);
function!(protocol::access::AccessTable::rights, fn(a: &protocol::access::AccessTable, b:
    &protocol::access::Identity) -> Result<Arc<protocol::access::Rights>, protocol::access::Denial>);
function!(protocol::access::AccessTable::whoami, fn(a: &protocol::access::AccessTable, b: &str, c:
    protocol::access::Proof, d: &protocol::access::Rights) -> protocol::access::Whoami);
traits!(protocol::access::AccessTable: Auto, Default, FromIterator<protocol::access::Row>, Value);
variants!(protocol::access::Action { Put { 0: protocol::access::Record }, Remove { 0: protocol::access::RowKey
    } });
traits!(protocol::access::Action: Auto, Serde, Value);
traits!(protocol::access::Denial: Auto, Copy, Display, Value, error::Error);
fields!(protocol::access::Edit { expected: protocol::Version, action: protocol::access::Action });
function!(protocol::access::Edit::put, const fn(a: protocol::Version, b: protocol::access::Record) ->
    protocol::access::Edit);
function!(protocol::access::Edit::remove, const fn(a: protocol::Version, b: protocol::access::RowKey) ->
    protocol::access::Edit);
function!(protocol::access::Edit::key, fn(a: &protocol::access::Edit) -> protocol::access::RowKey);
traits!(protocol::access::Edit: Auto, Serde, Value);
fields!(protocol::access::Grant { scope: protocol::access::Scope, read: bool, write: bool });
traits!(protocol::access::Grant: Auto, Serde, Value);
function!(protocol::access::Hidden::new, fn(a: impl Into<String>) -> protocol::access::Hidden);
function!(protocol::access::Hidden::expose, fn(a: &protocol::access::Hidden) -> &str);
traits!(protocol::access::Hidden: Auto, Serde, Value);
fields!(protocol::access::Identity { name: Arc<str>, created: protocol::Version });
traits!(protocol::access::Identity: Auto, Serde, Value);
variants!(protocol::access::Proof { Anonymous, Certificate, Password, Node });
function!(protocol::access::Proof::name, const fn(a: protocol::access::Proof) -> &'static str);
traits!(protocol::access::Proof: Auto, Copy, Serde, Value);
constant!(protocol::access::ROOT_ROLE, &str);
variants!(protocol::access::Record { Settings { 0: protocol::access::AccessSettings }, Role { 0:
    protocol::access::Role }, User { 0: protocol::access::User } });
function!(protocol::access::Record::key, fn(a: &protocol::access::Record) -> protocol::access::RowKey);
function!(protocol::access::Record::size, fn(a: &protocol::access::Record) -> usize);
function!(protocol::access::Record::validate, fn(a: &protocol::access::Record) -> Result<(),
    protocol::Rejection>);
traits!(protocol::access::Record: Auto, Serde, Value);
alias!(protocol::access::Require<'a> ['a], dyn FnMut(protocol::access::Requirement<'_>) -> Result<(),
    protocol::access::Denial> + 'a);
variants!(protocol::access::Requirement<'a> ['a] { Login, Client, Key { 0: protocol::access::Right, 1: &'a
    [u8] }, Prefix { 0: protocol::access::Right, 1: &'a Bytes }, Span { 0: protocol::access::Right, 1: &'a
    protocol::range::Span }, LeaseKeys { 0: protocol::access::Right, 1: protocol::LeaseId }, Membership,
    Operate, Admin, Forwarder });
traits!(protocol::access::Requirement<'a> ['a]: Auto, Copy, Value);
traits!(protocol::access::Requirement<'_>: protocol::access::Requires);
function!(<This as protocol::access::Requires>::requirements, fn[This: protocol::access::Requires](a: &This,
    b: &mut protocol::access::Require<'_>) -> Result<(), protocol::access::Denial>);
implementable!(protocol::access::Requires: [] () { fn requirements(self: &Self, require: &mut
    protocol::access::Require<'_>) -> Result<(), protocol::access::Denial> { loop {} } });
traits!(protocol::extension::AnyRequest: protocol::access::Requires);
traits!(protocol::client::Request: protocol::access::Requires);
traits!(protocol::extension::ExtensionRequest: protocol::access::Requires);
traits!(protocol::command::Command: protocol::access::Requires);
traits!(protocol::client::Write: protocol::access::Requires);
traits!(protocol::transaction::Transaction: protocol::access::Requires);
traits!(protocol::transaction::Step: protocol::access::Requires);
traits!(protocol::lease::LeaseQuery: protocol::access::Requires);
traits!(protocol::watch::WatchFilter: protocol::access::Requires);
variants!(protocol::access::Right { Read, Write });
function!(protocol::access::Right::name, const fn(a: protocol::access::Right) -> &'static str);
traits!(protocol::access::Right: Auto, Copy, Ord, PartialOrd, Value);
function!(protocol::access::Rights::check, fn(a: &protocol::access::Rights, b: &impl
    protocol::access::Requires) -> Result<Vec<(protocol::LeaseId, protocol::access::Right)>,
    protocol::access::Denial>);
function!(protocol::access::Rights::permits_gets, fn(a: &protocol::access::Rights, b:
    &protocol::transaction::Transaction) -> bool);
function!(protocol::access::Rights::admin, fn() -> protocol::access::Rights);
function!(protocol::access::Rights::anonymous, fn() -> protocol::access::Rights);
function!(protocol::access::Rights::node, fn() -> protocol::access::Rights);
function!(protocol::access::Rights::none, fn() -> protocol::access::Rights);
function!(protocol::access::Rights::of, fn(a: &[&protocol::access::Role]) -> protocol::access::Rights);
function!(protocol::access::Rights::permits, fn(a: &protocol::access::Rights, b: &protocol::range::Span, c:
    protocol::access::Right) -> bool);
function!(protocol::access::Rights::permits_key, fn(a: &protocol::access::Rights, b: &[u8], c:
    protocol::access::Right) -> bool);
function!(protocol::access::Rights::is_admin, const fn(a: &protocol::access::Rights) -> bool);
function!(protocol::access::Rights::may_operate, const fn(a: &protocol::access::Rights) -> bool);
traits!(protocol::access::Rights: Auto, Value);
fields!(protocol::access::Role { name: String, grants: Vec<protocol::access::Grant>, operate: bool, admin:
    bool });
function!(protocol::access::Role::new, fn(a: impl Into<String>) -> protocol::access::Role);
traits!(protocol::access::Role: Auto, Serde, Value);
fields!(protocol::access::Row { version: protocol::Version, created: protocol::Version, record:
    protocol::access::Record });
traits!(protocol::access::Row: Auto, Serde, Value);
traits!(protocol::access::AccessTable: FromIterator<protocol::access::Row>);
variants!(protocol::access::RowChange { Put { 0: protocol::access::Row }, Remove { 0: protocol::access::RowKey
    } });
function!(protocol::access::RowChange::key, fn(a: &protocol::access::RowChange) -> protocol::access::RowKey);
traits!(protocol::access::RowChange: Auto, Serde, Value);
variants!(protocol::access::RowKey { Settings, Role { 0: String }, User { 0: String } });
function!(protocol::access::RowKey::to_bytes, fn(a: &protocol::access::RowKey) -> Vec<u8>);
traits!(protocol::access::RowKey: Auto, Ord, PartialOrd, Serde, Value);
variants!(protocol::access::Scope { Key { 0: Bytes }, Prefix { 0: Bytes }, Range { from: Bytes, to:
    Option<Bytes> } });
constant!(protocol::access::Scope::ALL, protocol::access::Scope);
function!(protocol::access::Scope::of, fn(a: &protocol::range::Span) -> Option<protocol::access::Scope>);
function!(protocol::access::Scope::span, fn(a: &protocol::access::Scope) -> protocol::range::Span);
traits!(protocol::access::Scope: Auto, Ord, PartialOrd, Serde, Value);
variants!(protocol::access::SecurityMode { Off, Allow, Require });
function!(protocol::access::SecurityMode::name, const fn(a: protocol::access::SecurityMode) -> &'static str);
traits!(protocol::access::SecurityMode: Auto, Copy, Serde, Value);
fields!(protocol::access::SecurityStatus { tls: protocol::access::SecurityMode, login:
    protocol::access::SecurityMode, plain_connections: u64, anonymous_connections: u64, certificate_expiry:
    Option<u64>, enforced: protocol::Version, has_users: bool });
traits!(protocol::access::SecurityStatus: Auto, Copy, Serde, Value);
fields!(protocol::access::User { name: String, verifier: Option<protocol::access::Hidden>, roles: Vec<String>
    });
function!(protocol::access::User::new, fn(a: impl Into<String>) -> protocol::access::User);
traits!(protocol::access::User: Auto, Serde, Value);
variants!(protocol::access::UserRequest { Write { 0: protocol::client::WriteRequest }, Command { 0:
    protocol::command::CommandRequest }, Lease { 0: protocol::lease::LeaseQuery } });
traits!(protocol::access::UserRequest: Auto, Serde, Value);
traits!(protocol::extension::AnyRequest: From<protocol::access::UserRequest>);
same!(protocol::extension::UserRequest, protocol::access::UserRequest);
fields!(protocol::access::Whoami { name: Option<String>, proof: protocol::access::Proof, roles: Vec<String>,
    grants: Vec<protocol::access::Grant>, operate: bool, admin: bool });
function!(protocol::access::Whoami::unnamed, fn(a: protocol::access::Proof, b: &protocol::access::Rights) ->
    protocol::access::Whoami);
traits!(protocol::access::Whoami: Auto, Serde, Value);
function!(protocol::access::is_name, fn(a: &str) -> bool);
traits!(protocol::client::Request: Auto, From<protocol::request::LeaderRequest>, Serde, Value,
    protocol::access::Requires);
traits!(protocol::extension::AnyRequest: From<protocol::client::Request>);
traits!(protocol::extension::AnyResponse: From<protocol::client::Response>);
traits!(protocol::client::Write: Auto, Serde, Value, protocol::access::Requires);
traits!(protocol::command::CommandRequest: From<protocol::client::WriteRequest>);
variants!(protocol::command::Command { Transaction { 0: protocol::transaction::Transaction }, Grant { lease:
    protocol::LeaseId, ttl_ms: u64 }, Revoke { lease: protocol::LeaseId }, SetHistory { 0:
    Option<protocol::history::Retention> }, Compact { version: protocol::Version }, Access { 0:
    protocol::access::AccessChange }, Write { 0: protocol::client::Write }; _ });
function!(protocol::command::Command::validate, fn(a: &protocol::command::Command) -> Result<(),
    protocol::Rejection>);
function!(protocol::command::Command::operation, const fn(a: &protocol::command::Command) -> &'static str);
function!(protocol::command::Command::lengths, fn(a: &protocol::command::Command) -> (usize, usize));
traits!(protocol::command::Command: Auto, Serde, Value, protocol::access::Requires);
fields!(protocol::command::CommandRequest { request: protocol::RequestId, floor: u64, since:
    protocol::Version, command: protocol::command::Command });
traits!(protocol::command::CommandRequest: Auto, From<protocol::client::WriteRequest>, Serde, Value);
fields!(protocol::command::CommandResult { version: protocol::Version, path: protocol::transaction::Path,
    deleted: u32, reads: Vec<protocol::range::RangeResult>, reads_lost: bool, leader: Option<String> });
traits!(protocol::command::CommandResult: Auto, Serde, Value);
traits!(protocol::mutation::Completion: From<protocol::entry::Answered>);
function!(protocol::entry::Entry::<P>::completion, fn[P: protocol::entry::Payload](a:
    &protocol::entry::Entry<P>) -> Option<protocol::mutation::Completion>);
function!(protocol::entry::Entry::<protocol::mutation::Mutation>::key_effects, fn(a:
    &protocol::entry::Entry<protocol::mutation::Mutation>) -> &[protocol::mutation::Effect]);
function!(protocol::entry::Entry::<protocol::mutation::Mutation>::controls, fn(a:
    &protocol::entry::Entry<protocol::mutation::Mutation>) -> &[protocol::mutation::Control]);
function!(protocol::entry::Entry::<protocol::mutation::Mutation>::access_changes, fn(a:
    &protocol::entry::Entry<protocol::mutation::Mutation>) -> impl Iterator<Item =
    &protocol::access::RowChange>);
traits!(protocol::mutation::Outcome: From<protocol::entry::Outcome>);
function!(<This as protocol::entry::Payload>::completion, fn[This: protocol::entry::Payload](a: &This) ->
    Option<protocol::mutation::Completion>);
traits!(protocol::mutation::Mutation: protocol::entry::Payload);
fields!(protocol::export::ExportCursor { snapshot: u64, lease: Option<protocol::LeaseId>, key: Option<Bytes>
    });
traits!(protocol::export::ExportCursor: Auto, Serde, Value);
fields!(protocol::export::ExportPage { at: protocol::Version, settings: protocol::history::ClusterSettings,
    leases: Vec<protocol::lease::Lease>, items: Vec<protocol::range::KeyValue>, next:
    Option<protocol::export::ExportCursor> });
traits!(protocol::export::ExportPage: Auto, Serde, Value);
fields!(protocol::export::ExportRequest { prefix: Bytes, cursor: Option<protocol::export::ExportCursor> });
traits!(protocol::export::ExportRequest: Auto, Serde, Value);
alias!(protocol::extension::AnyRequest, protocol::extension::Extended<protocol::client::Request,
    protocol::extension::ExtensionRequest>);
fields!(protocol::extension::AnyRequestEnvelope { correlation: u64, timeout_ms: u32, body:
    protocol::extension::AnyRequest });
traits!(protocol::extension::AnyRequestEnvelope: Auto, Serde, Value);
alias!(protocol::extension::AnyResponse, protocol::extension::Extended<protocol::client::Response,
    protocol::extension::ExtensionResponse>);
fields!(protocol::extension::AnyResponseEnvelope { correlation: u64, body: protocol::extension::AnyResponse
    });
traits!(protocol::extension::AnyResponseEnvelope: Auto, Serde, Value);
fields!(protocol::extension::CountCursor { snapshot: u64, after: Bytes });
traits!(protocol::extension::CountCursor: Auto, Serde, Value);
fields!(protocol::extension::CountStep { keys: u64, next: Option<protocol::extension::CountCursor>, at:
    protocol::Version });
traits!(protocol::extension::CountStep: Auto, Serde, Value);
constant!(protocol::extension::EXTENSION_INDEX, u32);
variants!(protocol::extension::Extended<Base, Extension> [Base, Extension] { Base { 0: Base }, Extension { 0:
    Extension } });
function!(protocol::extension::Extended::<protocol::client::Request,
    protocol::extension::ExtensionRequest>::needs, const fn(a:
    &protocol::extension::Extended<protocol::client::Request, protocol::extension::ExtensionRequest>) ->
    protocol::request::Needs);
function!(protocol::extension::Extended::<protocol::client::Request,
    protocol::extension::ExtensionRequest>::since, const fn(a:
    &protocol::extension::Extended<protocol::client::Request, protocol::extension::ExtensionRequest>) -> u16);
function!(protocol::extension::Extended::<protocol::client::Request,
    protocol::extension::ExtensionRequest>::operation, const fn(a:
    &protocol::extension::Extended<protocol::client::Request, protocol::extension::ExtensionRequest>) ->
    &'static str);
function!(protocol::extension::Extended::<protocol::client::Request,
    protocol::extension::ExtensionRequest>::lengths, fn(a:
    &protocol::extension::Extended<protocol::client::Request, protocol::extension::ExtensionRequest>) ->
    (usize, usize));
traits!(protocol::extension::Extended<Base, Extension> [Base, Extension]: Send where Base: Send, Extension:
    Send);
traits!(protocol::extension::Extended<Base, Extension> [Base, Extension]: Sync where Base: Sync, Extension:
    Sync);
traits!(protocol::extension::Extended<Base, Extension> [Base, Extension]: Unpin where Base: Unpin, Extension:
    Unpin);
traits!(protocol::extension::Extended<Base, Extension> [Base: Clone, Extension: Clone]: Clone);
traits!(protocol::extension::Extended<Base, Extension> [Base: PartialEq, Extension: PartialEq]: PartialEq);
traits!(protocol::extension::Extended<Base, Extension> [Base: Eq, Extension: Eq]: Eq);
traits!(protocol::extension::Extended<Base, Extension> [Base: Debug, Extension: Debug]: Debug);
traits!(protocol::extension::Extended<Base, Extension> [Base: Serialize, Extension: Serialize]: Serialize);
traits!(protocol::extension::Extended<Base, Extension> ['de, Base: Deserialize<'de>, Extension:
    Deserialize<'de>]: Deserialize<'de>);
variants!(protocol::extension::ExtensionRequest { ScanKeys { prefix: Bytes, after: Option<Bytes>, limit: u32,
    consistency: protocol::client::Consistency }, Count { prefix: Bytes, cursor:
    Option<protocol::extension::CountCursor>, limit: u32, consistency: protocol::client::Consistency },
    Command { 0: protocol::command::CommandRequest }, Query { transaction: protocol::transaction::Transaction,
    at: protocol::range::ReadPoint }, Range { 0: protocol::range::RangeRequest }, Lease { 0:
    protocol::lease::LeaseQuery }, LeaseKeys { 0: protocol::lease::LeaseKeysRequest }, History { 0:
    protocol::history::HistoryRequest }, HistoryStatus, Export { 0: protocol::export::ExportRequest },
    OpenWatchStream, ReadAccess { keeps_snapshot: bool }, Whoami, Security, As { user:
    protocol::access::Identity, request: protocol::access::UserRequest }; _ });
traits!(protocol::extension::ExtensionRequest: Auto, Serde, Value, protocol::access::Requires);
traits!(protocol::extension::AnyRequest: From<protocol::extension::ExtensionRequest>);
variants!(protocol::extension::ExtensionResponse { Keys { 0: protocol::extension::KeyPage }, Counted { 0:
    protocol::extension::CountStep }, Rejected { reason: protocol::Rejection, message: String }, Executed { 0:
    protocol::command::CommandResult }, Queried { 0: protocol::transaction::TransactionResult }, Range { 0:
    protocol::range::RangePage }, Lease { 0: protocol::lease::LeaseAnswer }, History { 0:
    protocol::history::HistoryPage }, HistoryStatus { 0: protocol::history::HistoryStatus }, Exported { 0:
    protocol::export::ExportPage }, WatchStreamOpened, Access { 0: protocol::access::AccessRows }, Whoami { 0:
    protocol::access::Whoami }, Security { 0: protocol::access::SecurityStatus }; _ });
traits!(protocol::extension::ExtensionResponse: Auto, From<protocol::Rejection>, Serde, Value);
traits!(protocol::extension::AnyResponse: From<protocol::extension::ExtensionResponse>);
fields!(protocol::extension::KeyItem { key: Bytes, version: protocol::Version });
traits!(protocol::extension::KeyItem: Auto, Serde, Value);
fields!(protocol::extension::KeyPage { items: Vec<protocol::extension::KeyItem>, more: bool, at:
    protocol::Version });
traits!(protocol::extension::KeyPage: Auto, Serde, Value);
function!(protocol::hello::Hello::with_credentials, fn(a: protocol::hello::Hello, b:
    &protocol::login::Credentials) -> protocol::hello::Hello);
function!(protocol::hello::Hello::decode_credentials, fn(a: &protocol::hello::Hello) ->
    Result<Option<protocol::login::Credentials>, protocol::frame::FrameError>);
constant!(protocol::hello::LISTS_KEYS, u16);
constant!(protocol::hello::TRANSACTIONS, u16);
fields!(protocol::history::ClusterSettings { protocol: u16, history: Option<protocol::history::Retention>,
    compacted: protocol::Version });
traits!(protocol::history::ClusterSettings: Auto, Copy, Default, Serde, Value);
fields!(protocol::history::HistoryPage { events: Vec<protocol::watch::Event>, more: bool, compacted:
    protocol::Version, at: protocol::Version });
traits!(protocol::history::HistoryPage: Auto, Serde, Value);
fields!(protocol::history::HistoryRequest { key: Bytes, before: Option<protocol::Version>, limit: u32 });
traits!(protocol::history::HistoryRequest: Auto, Serde, Value);
fields!(protocol::history::HistoryStatus { settings: protocol::history::ClusterSettings, at:
    protocol::Version, bytes: u64 });
traits!(protocol::history::HistoryStatus: Auto, Copy, Serde, Value);
fields!(protocol::history::Retention { keep_ms: u64, max_bytes: u64 });
traits!(protocol::history::Retention: Auto, Copy, Default, Serde, Value);
fields!(protocol::lease::Lease { id: protocol::LeaseId, ttl_ms: u64, phase: protocol::lease::LeasePhase });
traits!(protocol::lease::Lease: Auto, Copy, Serde, Value);
fields!(protocol::lease::LeaseAnswer { leases: Vec<protocol::lease::LeaseStatus>, more: bool });
traits!(protocol::lease::LeaseAnswer: Auto, Default, Serde, Value);
fields!(protocol::lease::LeaseKeysRequest { lease: protocol::LeaseId, after: Option<Bytes>, limit: u32 });
traits!(protocol::lease::LeaseKeysRequest: Auto, Serde, Value);
variants!(protocol::lease::LeasePhase { Fresh, Checkpointed { remaining_ms: u64 }, Ending });
traits!(protocol::lease::LeasePhase: Auto, Copy, Serde, Value);
variants!(protocol::lease::LeaseQuery { Renew { leases: Vec<protocol::LeaseId> }, List { from:
    protocol::LeaseId, limit: u32 } });
function!(protocol::lease::LeaseQuery::validate, const fn(a: &protocol::lease::LeaseQuery) -> Result<(),
    protocol::Rejection>);
traits!(protocol::lease::LeaseQuery: Auto, Serde, Value, protocol::access::Requires);
fields!(protocol::lease::LeaseStatus { id: protocol::LeaseId, ttl_ms: u64, remaining_ms: u64 });
traits!(protocol::lease::LeaseStatus: Auto, Copy, Serde, Value);
alias!(protocol::login::AnyHelloReply, protocol::extension::Extended<protocol::hello::HelloReply,
    protocol::login::LoginReply>);
variants!(protocol::login::Credentials { Node { address: String }, Scram { first:
    protocol::login::ScramMessage }; _ });
traits!(protocol::login::Credentials: Auto, Serde, Value);
constant!(protocol::login::LOGINS, u16);
fields!(protocol::login::LoginProof { 0: protocol::login::ScramMessage });
traits!(protocol::login::LoginProof: Auto, Serde, Value);
variants!(protocol::login::LoginReply { Challenge { 0: protocol::login::ScramMessage }, Signature { 0:
    protocol::login::ScramMessage }; _ });
traits!(protocol::login::LoginReply: Auto, Serde, Value);
fields!(protocol::login::ScramMessage { 0: String });
function!(protocol::login::ScramMessage::as_bytes, const fn(a: &protocol::login::ScramMessage) -> &[u8]);
traits!(protocol::login::ScramMessage: Auto, Serde, Value);
alias!(protocol::mutation::Body, protocol::entry::Body<protocol::mutation::Mutation>);
fields!(protocol::mutation::Completion { request: protocol::RequestId, floor: u64, outcome:
    protocol::mutation::Outcome });
traits!(protocol::mutation::Completion: Auto, Copy, From<protocol::entry::Answered>, Value);
variants!(protocol::mutation::Control { Settings { 0: protocol::history::ClusterSettings }, PutLease { 0:
    protocol::lease::Lease }, RemoveLease { 0: protocol::LeaseId }, Access { 0:
    Box<protocol::access::RowChange> } });
function!(protocol::mutation::Control::access, fn(a: &protocol::mutation::Control) ->
    Option<&protocol::access::RowChange>);
traits!(protocol::mutation::Control: Auto, Serde, Value);
variants!(protocol::mutation::Effect { Put { key: Bytes, value: Bytes, meta: protocol::mutation::KeyMeta },
    Delete { key: Bytes } });
function!(protocol::mutation::Effect::put, fn(a: Bytes, b: Bytes) -> protocol::mutation::Effect);
function!(protocol::mutation::Effect::key, const fn(a: &protocol::mutation::Effect) -> &Bytes);
function!(protocol::mutation::Effect::value, const fn(a: &protocol::mutation::Effect) -> Option<&Bytes>);
function!(protocol::mutation::Effect::item, fn(a: &protocol::mutation::Effect, b: protocol::Version) ->
    Option<protocol::range::KeyValue>);
function!(protocol::mutation::Effect::event, fn(a: &protocol::mutation::Effect, b: protocol::Version) ->
    protocol::watch::Event);
traits!(protocol::mutation::Effect: Auto, Serde, Value);
alias!(protocol::mutation::Effects, SmallVec<[protocol::mutation::Effect; 1]>);
alias!(protocol::mutation::Entry, protocol::entry::Entry<protocol::mutation::Mutation>);
fields!(protocol::mutation::KeyMeta { created: protocol::Version, updates: u64, lease:
    Option<protocol::LeaseId> });
function!(protocol::mutation::KeyMeta::after, fn(a: Option<&protocol::range::KeyValue>, b:
    Option<protocol::LeaseId>) -> protocol::mutation::KeyMeta);
function!(protocol::mutation::KeyMeta::of, fn(a: &protocol::range::KeyValue) -> protocol::mutation::KeyMeta);
function!(protocol::mutation::KeyMeta::item, fn(a: protocol::mutation::KeyMeta, b: Bytes, c: Bytes, d:
    protocol::Version) -> protocol::range::KeyValue);
traits!(protocol::mutation::KeyMeta: Auto, Copy, Default, Serde, Value);
constant!(protocol::mutation::MAX_EFFECTS, usize);
fields!(protocol::mutation::Mutation { completion: Option<protocol::mutation::Completion>, effects:
    protocol::mutation::Effects, controls: Vec<protocol::mutation::Control> });
function!(protocol::mutation::Mutation::of_request, const fn(a: protocol::RequestId, b: u64, c:
    protocol::mutation::Effects, d: protocol::mutation::Outcome) -> protocol::mutation::Mutation);
traits!(protocol::mutation::Mutation: Auto, Default, Serde, Value, protocol::Parts, protocol::entry::Payload);
variants!(protocol::mutation::Outcome { Applied, NotFound, Mismatch { actual: protocol::Version }, Executed {
    path: protocol::transaction::Path, deleted: u32 }, Rejected { 0: protocol::Rejection } });
function!(protocol::mutation::Outcome::plain, const fn(a: protocol::mutation::Outcome) ->
    Option<protocol::entry::Outcome>);
traits!(protocol::mutation::Outcome: Auto, Copy, From<protocol::entry::Outcome>, Serde, Value);
fields!(protocol::range::KeyValue { key: Bytes, value: Bytes, version: protocol::Version, created:
    protocol::Version, count: u64, lease: Option<protocol::LeaseId> });
traits!(protocol::range::KeyValue: Auto, Serde, Value);
variants!(protocol::range::Order { Ascending, Descending });
traits!(protocol::range::Order: Auto, Copy, Default, Serde, Value);
variants!(protocol::range::Projection { Values, Keys, Count });
traits!(protocol::range::Projection: Auto, Copy, Default, Serde, Value);
fields!(protocol::range::RangeOptions { limit: u32, order: protocol::range::Order, projection:
    protocol::range::Projection });
traits!(protocol::range::RangeOptions: Auto, Copy, Default, Serde, Value);
fields!(protocol::range::RangePage { result: protocol::range::RangeResult, at: protocol::Version, snapshot:
    Option<u64> });
traits!(protocol::range::RangePage: Auto, Serde, Value);
fields!(protocol::range::RangeRequest { span: protocol::range::Span, options: protocol::range::RangeOptions,
    at: protocol::range::ReadPoint, continues: bool });
traits!(protocol::range::RangeRequest: Auto, Serde, Value);
fields!(protocol::range::RangeResult { items: Vec<protocol::range::KeyValue>, count: u64, more: bool });
traits!(protocol::range::RangeResult: Auto, Default, Serde, Value);
variants!(protocol::range::ReadPoint { Quorum, Local, Since { 0: protocol::Version }, At { 0:
    protocol::Version }, Snapshot { 0: u64 }; _ });
function!(protocol::range::ReadPoint::needs, const fn(a: protocol::range::ReadPoint) ->
    protocol::request::Needs);
traits!(protocol::range::ReadPoint: Auto, Copy, Default, Serde, Value);
variants!(protocol::range::Span { Key { 0: Bytes }, Range { from: Bytes, to: Option<Bytes> } });
constant!(protocol::range::Span::ALL, protocol::range::Span);
function!(protocol::range::Span::key, fn(a: impl Into<Bytes>) -> protocol::range::Span);
function!(protocol::range::Span::range, fn(a: impl Into<Bytes>, b: impl Into<Bytes>) ->
    protocol::range::Span);
function!(protocol::range::Span::prefix, fn(a: impl Into<Bytes>) -> protocol::range::Span);
function!(protocol::range::Span::start, const fn(a: &protocol::range::Span) -> &Bytes);
function!(protocol::range::Span::contains, fn(a: &protocol::range::Span, b: &[u8]) -> bool);
function!(protocol::range::Span::is_empty, fn(a: &protocol::range::Span) -> bool);
function!(protocol::range::Span::bounds, fn(a: &protocol::range::Span) -> (Bound<&[u8]>, Bound<&[u8]>));
function!(protocol::range::Span::after, fn(a: &protocol::range::Span, b: &[u8], c: protocol::range::Order) ->
    protocol::range::Span);
function!(protocol::range::Span::key_length, fn(a: &protocol::range::Span) -> usize);
function!(protocol::range::Span::bytes, fn(a: &protocol::range::Span) -> usize);
function!(protocol::range::Span::validate, fn(a: &protocol::range::Span) -> Result<(), protocol::Rejection>);
traits!(protocol::range::Span: Auto, Hash, Serde, Value);
alias!(protocol::range::Visitor<'a> ['a], &'a mut dyn FnMut(protocol::range::KeyValue) -> ControlFlow<()>);
function!(protocol::range::scan_layered, fn[E](a: protocol::range::Order, b: impl Iterator<Item = (Bytes,
    Option<protocol::range::KeyValue>)>, c: impl FnOnce(protocol::range::Visitor<'_>) -> Result<(), E>, d:
    protocol::range::Visitor<'_>) -> Result<(), E>);
variants!(protocol::transaction::Comparison { Equal, NotEqual, Less, Greater });
traits!(protocol::transaction::Comparison: Auto, Copy, Serde, Value);
variants!(protocol::transaction::LeaseUpdate { Keep, Set { 0: Option<protocol::LeaseId> } });
function!(protocol::transaction::LeaseUpdate::apply, const fn(a: protocol::transaction::LeaseUpdate, b:
    Option<protocol::LeaseId>) -> Option<protocol::LeaseId>);
traits!(protocol::transaction::LeaseUpdate: Auto, Copy, Serde, Value);
variants!(protocol::transaction::Operand { Version { 0: protocol::Version }, Created { 0: protocol::Version },
    Count { 0: u64 }, Lease { 0: Option<protocol::LeaseId> }, Value { 0: Bytes } });
traits!(protocol::transaction::Operand: Auto, Serde, Value);
fields!(protocol::transaction::Path { 0: u64 });
function!(protocol::transaction::Path::held, const fn(a: protocol::transaction::Path, b: u32) -> bool);
traits!(protocol::transaction::Path: Auto, Copy, Default, Serde, Value);
variants!(protocol::transaction::Step { If { tests: Vec<protocol::transaction::Test>, then: u32, otherwise:
    u32 }, Put { key: Bytes, value: Bytes, lease: Option<protocol::LeaseId> }, Delete { span:
    protocol::range::Span }, Get { span: protocol::range::Span, options: protocol::range::RangeOptions },
    Update { key: Bytes, value: Option<Bytes>, lease: protocol::transaction::LeaseUpdate }, RequireVersion {
    version: protocol::Version }; _ });
function!(protocol::transaction::Step::put_key, const fn(a: &protocol::transaction::Step) -> Option<&Bytes>);
traits!(protocol::transaction::Step: Auto, Serde, Value, protocol::access::Requires);
fields!(protocol::transaction::Test { span: protocol::range::Span, comparison:
    protocol::transaction::Comparison, operand: protocol::transaction::Operand });
function!(protocol::transaction::Test::projection, const fn(a: &protocol::transaction::Test) ->
    protocol::range::Projection);
function!(protocol::transaction::Test::holds_for, fn(a: &protocol::transaction::Test, b:
    Option<&protocol::range::KeyValue>) -> bool);
traits!(protocol::transaction::Test: Auto, Serde, Value);
fields!(protocol::transaction::Transaction { steps: Vec<protocol::transaction::Step> });
function!(protocol::transaction::Transaction::validate, fn(a: &protocol::transaction::Transaction) ->
    Result<(), protocol::Rejection>);
function!(protocol::transaction::Transaction::is_read_only, fn(a: &protocol::transaction::Transaction) ->
    bool);
function!(protocol::transaction::Transaction::has_gets, fn(a: &protocol::transaction::Transaction) -> bool);
function!(protocol::transaction::Transaction::tests, fn(a: &protocol::transaction::Transaction) -> impl
    Iterator<Item = &protocol::transaction::Test>);
function!(protocol::transaction::Transaction::resolve, fn['this, E](a: &'this
    protocol::transaction::Transaction, b: impl FnMut(&[protocol::transaction::Test]) -> Result<bool, E>) ->
    Result<(protocol::transaction::Path, Vec<&'this protocol::transaction::Step>), E>);
function!(protocol::transaction::Transaction::steps_on, fn(a: &protocol::transaction::Transaction, b:
    protocol::transaction::Path) -> Vec<&protocol::transaction::Step>);
function!(protocol::transaction::Transaction::lengths, fn(a: &protocol::transaction::Transaction) -> (usize,
    usize));
function!(protocol::transaction::Transaction::bytes, fn(a: &protocol::transaction::Transaction) -> usize);
traits!(protocol::transaction::Transaction: Auto, Default, Serde, Value, protocol::access::Requires);
fields!(protocol::transaction::TransactionResult { at: protocol::Version, path: protocol::transaction::Path,
    reads: Vec<protocol::range::RangeResult> });
traits!(protocol::transaction::TransactionResult: Auto, Serde, Value);
fields!(protocol::watch::Event { kind: protocol::watch::EventKind, item: protocol::range::KeyValue, previous:
    Option<Box<protocol::range::KeyValue>> });
function!(protocol::watch::Event::put, const fn(a: protocol::range::KeyValue) -> protocol::watch::Event);
function!(protocol::watch::Event::delete, const fn(a: Bytes, b: protocol::Version) -> protocol::watch::Event);
traits!(protocol::watch::Event: Auto, Serde, Value);
variants!(protocol::watch::EventKind { Put, Delete });
traits!(protocol::watch::EventKind: Auto, Copy, Serde, Value);
fields!(protocol::watch::WatchFilter { spans: Vec<protocol::range::Span>, previous: bool });
traits!(protocol::watch::WatchFilter: Auto, Hash, Serde, Value, protocol::access::Requires);
fields!(protocol::watch::WatchId { 0: u64 });
traits!(protocol::watch::WatchId: Auto, Copy, Hash, Ord, PartialOrd, Serde, Value);
variants!(protocol::watch::WatchRequest { Create { watch: protocol::watch::WatchId, filter:
    protocol::watch::WatchFilter, after: Option<protocol::Version> }, Cancel { watch: protocol::watch::WatchId
    }, Progress; _ });
traits!(protocol::watch::WatchRequest: Auto, Serde, Value);
variants!(protocol::watch::WatchResponse { Created { watch: protocol::watch::WatchId, after: protocol::Version
    }, Events { watches: Vec<protocol::watch::WatchId>, events: Vec<protocol::watch::Event>, upto:
    protocol::Version }, Progress { upto: protocol::Version, except: Vec<protocol::watch::WatchId> }, Ended {
    watch: protocol::watch::WatchId, reason: protocol::Rejection }; _ });
traits!(protocol::watch::WatchResponse: Auto, Serde, Value);
