// Written by `.ci/released --pin 20af8ee`: the API of `client` that no earlier release pins.

function!(client::Changes::events, fn(a: &client::Changes) -> &[protocol::watch::Event]);
function!(client::Changes::versions, fn(a: &client::Changes) -> impl Iterator<Item = (protocol::Version,
    &[protocol::watch::Event])>);
function!(client::Changes::upto, const fn(a: &client::Changes) -> protocol::Version);
traits!(client::Changes: Auto, Value);
function!(client::Client::whoami, send async fn(a: &client::Client) -> Result<protocol::access::Whoami,
    client::ReadError>);
function!(client::Client::security_status, send async fn(a: &client::Client, b: &str) ->
    Result<protocol::access::SecurityStatus, client::NodeError>);
function!(client::Client::access, send async fn(a: &client::Client) -> Result<protocol::access::AccessTable,
    client::RequestError>);
function!(client::Client::change_access, send async fn(a: &client::Client, b: Vec<protocol::access::Edit>) ->
    Result<protocol::Version, client::RequestError>);
function!(client::Client::export, fn(a: &client::Client, b: impl Into<Bytes>) -> client::Export);
function!(client::Client::export_with_access, async fn(a: &client::Client, b: impl Into<Bytes>) ->
    Result<(protocol::access::AccessTable, client::Export), client::RequestError>);
function!(client::Client::export_with_access, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto) ->
    Result<(protocol::access::AccessTable, client::Export), client::RequestError>);
function!(client::Client::enable_history, send async fn(a: &client::Client, b: protocol::history::Retention)
    -> Result<protocol::Version, client::RequestError>);
function!(client::Client::disable_history, send async fn(a: &client::Client) -> Result<protocol::Version,
    client::RequestError>);
function!(client::Client::compact, send async fn(a: &client::Client, b: protocol::Version) ->
    Result<protocol::Version, client::RequestError>);
function!(client::Client::history_status, send async fn(a: &client::Client) ->
    Result<protocol::history::HistoryStatus, client::RequestError>);
function!(client::Client::key_history, async fn(a: &client::Client, b: impl Into<Bytes>, c:
    Option<protocol::Version>, d: u32) -> Result<protocol::history::HistoryPage, client::RequestError>);
function!(client::Client::key_history, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c:
    Option<protocol::Version>, d: u32) -> Result<protocol::history::HistoryPage, client::RequestError>);
function!(client::Client::scan_keys, async fn(a: &client::Client, b: impl Into<Bytes>, c: client::ScanOptions)
    -> Result<protocol::extension::KeyPage, client::ReadError>);
function!(client::Client::scan_keys, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c:
    client::ScanOptions) -> Result<protocol::extension::KeyPage, client::ReadError>);
function!(client::Client::count, async fn(a: &client::Client, b: impl Into<Bytes>, c:
    protocol::client::Consistency) -> Result<client::Count, client::SnapshotError>);
function!(client::Client::count, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c:
    protocol::client::Consistency) -> Result<client::Count, client::SnapshotError>);
function!(client::Client::grant, send async fn(a: &client::Client, b: Duration) -> Result<protocol::LeaseId,
    client::RequestError>);
function!(client::Client::grant_with_id, send async fn(a: &client::Client, b: protocol::LeaseId, c: Duration)
    -> Result<protocol::Version, client::RequestError>);
function!(client::Client::revoke, send async fn(a: &client::Client, b: protocol::LeaseId) ->
    Result<client::Revoked, client::RequestError>);
function!(client::Client::renew, send async fn(a: &client::Client, b: &[protocol::LeaseId]) ->
    Result<Vec<protocol::lease::LeaseStatus>, client::RequestError>);
function!(client::Client::time_to_live, send async fn(a: &client::Client, b: protocol::LeaseId) ->
    Result<Option<protocol::lease::LeaseStatus>, client::RequestError>);
function!(client::Client::leases, send async fn(a: &client::Client) ->
    Result<Vec<protocol::lease::LeaseStatus>, client::RequestError>);
function!(client::Client::lease_keys, send async fn(a: &client::Client, b: protocol::LeaseId) ->
    Result<Vec<protocol::extension::KeyItem>, client::RequestError>);
function!(client::Client::put_with_lease, async fn(a: &client::Client, b: impl Into<Bytes>, c: impl
    Into<Bytes>, d: protocol::LeaseId) -> Result<protocol::Version, client::RequestError>);
function!(client::Client::put_with_lease, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c:
    impl Into<Bytes> + Auto, d: protocol::LeaseId) -> Result<protocol::Version, client::RequestError>);
function!(client::Client::put_with_ttl, async fn(a: &client::Client, b: impl Into<Bytes>, c: impl Into<Bytes>,
    d: Duration) -> Result<(protocol::Version, protocol::LeaseId), client::RequestError>);
function!(client::Client::put_with_ttl, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c: impl
    Into<Bytes> + Auto, d: Duration) -> Result<(protocol::Version, protocol::LeaseId), client::RequestError>);
function!(client::Client::range, fn(a: &client::Client, b: impl client::IntoSpan) -> client::RangeQuery);
function!(client::Client::session, send async fn(a: &client::Client, b: Duration) -> Result<client::Session,
    client::RequestError>);
function!(client::Client::keep_alive, send async fn(a: &client::Client, b: protocol::LeaseId) ->
    Result<client::Session, client::RequestError>);
function!(client::Client::txn, async fn(a: &client::Client, b: impl Into<protocol::transaction::Transaction>)
    -> Result<client::TxnResponse, client::RequestError>);
function!(client::Client::txn, send async fn(a: &client::Client, b: impl
    Into<protocol::transaction::Transaction> + Auto) -> Result<client::TxnResponse, client::RequestError>);
function!(client::Client::query, async fn(a: &client::Client, b: impl
    Into<protocol::transaction::Transaction>, c: protocol::range::ReadPoint) -> Result<client::TxnResponse,
    client::RequestError>);
function!(client::Client::query, send async fn(a: &client::Client, b: impl
    Into<protocol::transaction::Transaction> + Auto, c: protocol::range::ReadPoint) ->
    Result<client::TxnResponse, client::RequestError>);
function!(client::Client::get_many, async fn(a: &client::Client, b: impl IntoIterator<Item = impl
    Into<Bytes>>, c: protocol::range::ReadPoint) -> Result<client::Values, client::RequestError>);
function!(client::Client::get_many, send async fn(a: &client::Client, b: impl IntoIterator<Item = impl
    Into<Bytes> + Auto> + Auto, c: protocol::range::ReadPoint) -> Result<client::Values,
    client::RequestError>);
function!(client::Client::get_at, async fn(a: &client::Client, b: impl Into<Bytes>, c:
    protocol::range::ReadPoint) -> Result<Option<protocol::range::KeyValue>, client::RequestError>);
function!(client::Client::get_at, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c:
    protocol::range::ReadPoint) -> Result<Option<protocol::range::KeyValue>, client::RequestError>);
function!(client::Client::seen_version, fn(a: &client::Client) -> protocol::Version);
function!(client::Client::read_your_writes, fn(a: &client::Client) -> protocol::range::ReadPoint);
function!(client::Client::watch, fn(a: &client::Client, b: impl client::IntoSpan) -> client::WatchBuilder);
function!(client::Client::watch_all, fn(a: &client::Client, b: impl IntoIterator<Item: client::IntoSpan>) ->
    client::WatchBuilder);
function!(client::ClientBuilder::tls, fn(a: client::ClientBuilder, b: client::ClientTls) ->
    client::ClientBuilder);
function!(client::ClientBuilder::login, fn(a: client::ClientBuilder, b: impl Into<String>, c: client::Secret)
    -> client::ClientBuilder);
function!(client::ClientTls::from_folder, fn(a: impl AsRef<Path>) -> Result<client::ClientTls,
    client::FileError>);
function!(client::ClientTls::new, fn(a: client::Trust, b: Option<(PathBuf, PathBuf)>) ->
    Result<client::ClientTls, client::FileError>);
function!(client::ClientTls::handshake, send async fn(a: &client::ClientTls, b: TcpStream, c: &str, d:
    internal::secure::Protocols) -> io::Result<internal::secure::Stream>);
traits!(client::ClientTls: Auto, Clone, Debug);
variants!(client::Compare {  });
function!(client::Compare::exists, fn(a: impl client::IntoSpan) -> protocol::transaction::Test);
function!(client::Compare::absent, fn(a: impl client::IntoSpan) -> protocol::transaction::Test);
function!(client::Compare::version, fn(a: impl client::IntoSpan) -> client::Field<protocol::Version>);
function!(client::Compare::created, fn(a: impl client::IntoSpan) -> client::Field<protocol::Version>);
function!(client::Compare::count, fn(a: impl client::IntoSpan) -> client::Field<u64>);
function!(client::Compare::lease, fn(a: impl client::IntoSpan) -> client::Field<Option<protocol::LeaseId>>);
function!(client::Compare::value, fn(a: impl client::IntoSpan) -> client::Field<Bytes>);
traits!(client::Compare: Auto, Clone, Copy, Debug);
function!(client::ConnectionFailure::tls_failure, fn(a: &client::ConnectionFailure) ->
    Option<&client::TlsFailure>);
function!(client::ConnectionFailure::is_untrusted, fn(a: &client::ConnectionFailure) -> bool);
fields!(client::Count { keys: u64, at: Option<protocol::Version>; .. });
traits!(client::Count: Auto, Copy, Value);
function!(client::Election::new, fn(a: &client::Client, b: impl Into<Bytes>) -> client::Election);
function!(client::Election::campaign, async fn(a: &client::Election, b: &client::Session, c: impl Into<Bytes>)
    -> Result<client::Leadership, client::LockError>);
function!(client::Election::campaign, send async fn(a: &client::Election, b: &client::Session, c: impl
    Into<Bytes> + Auto) -> Result<client::Leadership, client::LockError>);
function!(client::Election::leader, send async fn(a: &client::Election) -> Result<Option<client::Leader>,
    client::RequestError>);
function!(client::Election::observe, fn(a: &client::Election) -> client::Observer);
traits!(client::Election: Auto, Clone, Debug);
function!(client::Export::next, send async fn(a: &mut client::Export) ->
    Option<Result<protocol::export::ExportPage, client::SnapshotError>>);
traits!(client::Export: Auto, Debug);
variants!(client::FailureKind { NotTls, Untrusted, Rejected, Other });
traits!(client::FailureKind: Auto, Copy, Value);
function!(client::Field::<T>::equals, fn[T](a: client::Field<T>, b: impl Into<T>) ->
    protocol::transaction::Test);
function!(client::Field::<T>::differs_from, fn[T](a: client::Field<T>, b: impl Into<T>) ->
    protocol::transaction::Test);
function!(client::Field::<T>::less_than, fn[T](a: client::Field<T>, b: impl Into<T>) ->
    protocol::transaction::Test);
function!(client::Field::<T>::greater_than, fn[T](a: client::Field<T>, b: impl Into<T>) ->
    protocol::transaction::Test);
traits!(client::Field<T> [T]: Auto);
traits!(client::Field<T> [T: Clone]: Clone);
traits!(client::Field<T> [T: Debug]: Debug);
fields!(client::FileError { path: PathBuf, problem: String });
traits!(client::FileError: Auto, Debug, Display, error::Error);
traits!(internal::secure::CertsError: From<client::FileError>);
function!(<This as client::IntoSpan>::into_span, fn[This: client::IntoSpan](a: This) ->
    protocol::range::Span);
implementable!(client::IntoSpan: [] () { fn into_span(self: Self) -> protocol::range::Span { loop {} } });
traits!(protocol::range::Span: client::IntoSpan);
traits!(&K [K: AsRef<[u8]> + ?Sized]: client::IntoSpan);
traits!(Bytes: client::IntoSpan);
traits!(String: client::IntoSpan);
traits!(Vec<u8>: client::IntoSpan);
fields!(client::Leader { key: Bytes, value: Bytes, fencing_version: protocol::Version; .. });
traits!(client::Leader: Auto, Value);
function!(client::Leadership::key, fn(a: &client::Leadership) -> &Bytes);
function!(client::Leadership::fencing_version, fn(a: &client::Leadership) -> protocol::Version);
function!(client::Leadership::test, fn(a: &client::Leadership) -> protocol::transaction::Test);
function!(client::Leadership::proclaim, async fn(a: &client::Leadership, b: impl Into<Bytes>) -> Result<(),
    client::LockError>);
function!(client::Leadership::proclaim, send async fn(a: &client::Leadership, b: impl Into<Bytes> + Auto) ->
    Result<(), client::LockError>);
function!(client::Leadership::lost, send async fn(a: &client::Leadership) -> client::LockError);
function!(client::Leadership::resign, send async fn(a: client::Leadership) -> Result<(), client::LockError>);
traits!(client::Leadership: Auto, Debug);
variants!(client::LeaseLost { Ended, Unconfirmed; _ });
traits!(client::LeaseLost: Auto, Copy, Display, Value, error::Error);
traits!(client::LockError: From<client::LeaseLost>);
function!(client::Lock::acquire, async fn(a: &client::Session, b: impl Into<Bytes>) -> Result<client::Lock,
    client::LockError>);
function!(client::Lock::acquire, send async fn(a: &client::Session, b: impl Into<Bytes> + Auto) ->
    Result<client::Lock, client::LockError>);
function!(client::Lock::try_acquire, async fn(a: &client::Session, b: impl Into<Bytes>) ->
    Result<Option<client::Lock>, client::LockError>);
function!(client::Lock::try_acquire, send async fn(a: &client::Session, b: impl Into<Bytes> + Auto) ->
    Result<Option<client::Lock>, client::LockError>);
function!(client::Lock::key, fn(a: &client::Lock) -> &Bytes);
function!(client::Lock::fencing_version, fn(a: &client::Lock) -> protocol::Version);
function!(client::Lock::test, fn(a: &client::Lock) -> protocol::transaction::Test);
function!(client::Lock::lost, send async fn(a: &client::Lock) -> client::LockError);
function!(client::Lock::release, send async fn(a: client::Lock) -> Result<(), client::LockError>);
traits!(client::Lock: Auto, Debug);
variants!(client::LockError { LeaseLost { 0: client::LeaseLost }, KeyDeleted, Request { 0:
    client::RequestError }; _ });
traits!(client::LockError: Auto, Clone, Debug, Display, From<client::LeaseLost>, From<client::RequestError>,
    error::Error);
function!(client::Observer::next, send async fn(a: &mut client::Observer) -> Result<Option<client::Leader>,
    client::RequestError>);
traits!(client::Observer: Auto, Debug);
function!(client::Op::put, fn(a: impl Into<Bytes>, b: impl Into<Bytes>) -> client::Op);
function!(client::Op::put_with_lease, fn(a: impl Into<Bytes>, b: impl Into<Bytes>, c: protocol::LeaseId) ->
    client::Op);
function!(client::Op::delete, fn(a: impl client::IntoSpan) -> client::Op);
function!(client::Op::get, fn(a: impl client::IntoSpan) -> client::Op);
function!(client::Op::get_with, fn(a: impl client::IntoSpan, b: protocol::range::RangeOptions) -> client::Op);
traits!(client::Op: Auto, From<client::Txn>, From<protocol::transaction::Step>, Value);
function!(client::RangePages::next, send async fn(a: &mut client::RangePages) ->
    Option<Result<client::RangeResponse, client::RequestError>>);
traits!(client::RangePages: Auto, Debug);
function!(client::RangeQuery::limit, fn(a: client::RangeQuery, b: u64) -> client::RangeQuery);
function!(client::RangeQuery::page_size, const fn(a: client::RangeQuery, b: u32) -> client::RangeQuery);
function!(client::RangeQuery::reverse, const fn(a: client::RangeQuery) -> client::RangeQuery);
function!(client::RangeQuery::keys_only, const fn(a: client::RangeQuery) -> client::RangeQuery);
function!(client::RangeQuery::at, const fn(a: client::RangeQuery, b: protocol::range::ReadPoint) ->
    client::RangeQuery);
function!(client::RangeQuery::fetch, send async fn(a: client::RangeQuery) -> Result<client::RangeResponse,
    client::RequestError>);
function!(client::RangeQuery::count, send async fn(a: client::RangeQuery) -> Result<client::Count,
    client::RequestError>);
function!(client::RangeQuery::pages, const fn(a: client::RangeQuery) -> client::RangePages);
traits!(client::RangeQuery: Auto, Clone, Debug);
fields!(client::RangeResponse { at: protocol::Version, items: Vec<protocol::range::KeyValue>, more: bool; ..
    });
traits!(client::RangeResponse: Auto, Value);
traits!(client::RequestError: From<client::ReadError>);
variants!(client::RequestError { Rejected { reason: protocol::Rejection, message: String }, Unsupported {
    endpoint: client::Endpoint, protocol: u16 }, SnapshotGone { 0: client::Endpoint }, Read { 0:
    client::ReadError }, Write { 0: client::WriteError }; _ });
function!(client::RequestError::certainty, const fn(a: &client::RequestError) -> protocol::Certainty);
function!(client::RequestError::rejection, const fn(a: &client::RequestError) -> Option<protocol::Rejection>);
function!(client::RequestError::code, const fn(a: &client::RequestError) -> Option<protocol::ErrorCode>);
traits!(client::RequestError: Auto, Clone, Debug, Display, From<client::ReadError>, From<client::WriteError>,
    From<protocol::Rejection>, error::Error);
traits!(client::LockError: From<client::RequestError>);
fields!(client::Revoked { version: protocol::Version, deleted: u32; .. });
traits!(client::Revoked: Auto, Copy, Value);
function!(client::Secret::new, fn(a: impl Into<String>) -> client::Secret);
function!(client::Secret::generate, fn() -> client::Secret);
function!(client::Secret::read, fn(a: &Path) -> Result<client::Secret, client::FileError>);
function!(client::Secret::expose, fn(a: &client::Secret) -> &str);
function!(client::Secret::is_generated, fn(a: &client::Secret) -> bool);
traits!(client::Secret: Auto, Value);
function!(client::Session::lease, fn(a: &client::Session) -> protocol::LeaseId);
function!(client::Session::ttl, fn(a: &client::Session) -> Duration);
function!(client::Session::client, fn(a: &client::Session) -> &client::Client);
function!(client::Session::valid_until, fn(a: &client::Session) -> Result<Instant, client::LeaseLost>);
function!(client::Session::lost, send async fn(a: &client::Session) -> client::LeaseLost);
function!(client::Session::renewed, send async fn(a: &client::Session) -> Result<(), client::LeaseLost>);
function!(client::Session::close, send async fn(a: client::Session) -> Result<(), client::RequestError>);
traits!(client::Session: Auto, Clone, Debug);
fields!(client::TlsFailure { kind: client::FailureKind; .. });
function!(client::TlsFailure::of, fn(a: &io::Error) -> Option<&client::TlsFailure>);
traits!(client::TlsFailure: Auto, Clone, Debug, Display, error::Error);
variants!(client::Trust { Authority { 0: PathBuf }, System, AuthorityWithoutName { 0: PathBuf }, Anyone });
traits!(client::Trust: Auto, Value);
function!(client::Txn::new, fn() -> client::Txn);
function!(client::Txn::when, fn(a: client::Txn, b: impl IntoIterator<Item = protocol::transaction::Test>) ->
    client::Txn);
function!(client::Txn::then, fn(a: client::Txn, b: impl IntoIterator<Item = client::Op>) -> client::Txn);
function!(client::Txn::otherwise, fn(a: client::Txn, b: impl IntoIterator<Item = client::Op>) -> client::Txn);
traits!(client::Txn: Auto, Default, Value);
traits!(protocol::transaction::Transaction: From<client::Txn>);
traits!(client::Op: From<client::Txn>);
fields!(client::TxnResponse { version: protocol::Version, succeeded: bool, path: protocol::transaction::Path,
    deleted: u32, reads: Vec<protocol::range::RangeResult>, reads_lost: bool; .. });
traits!(client::TxnResponse: Auto, Value);
fields!(client::Values { at: protocol::Version, items: Vec<Option<protocol::range::KeyValue>>; .. });
traits!(client::Values: Auto, Value);
function!(client::Watch::next, send async fn(a: &mut client::Watch) -> Result<client::Changes,
    client::RequestError>);
function!(client::Watch::after, const fn(a: &client::Watch) -> protocol::Version);
function!(client::Watch::upto, fn(a: &client::Watch) -> protocol::Version);
function!(client::Watch::request_progress, fn(a: &client::Watch));
function!(client::Watch::endpoint, fn(a: &client::Watch) -> Option<client::Endpoint>);
traits!(client::Watch: Auto, Debug, Drop);
function!(client::WatchBuilder::after, const fn(a: client::WatchBuilder, b: protocol::Version) ->
    client::WatchBuilder);
function!(client::WatchBuilder::with_previous, const fn(a: client::WatchBuilder) -> client::WatchBuilder);
function!(client::WatchBuilder::with_progress, const fn(a: client::WatchBuilder) -> client::WatchBuilder);
function!(client::WatchBuilder::start, send async fn(a: client::WatchBuilder) -> Result<client::Watch,
    client::RequestError>);
traits!(client::WatchBuilder: Auto, Clone, Debug);
traits!(client::RequestError: From<client::WriteError>);
function!(client::access::verifier, fn(a: &client::Secret) -> protocol::access::Hidden);
function!(client::sequences::Sequences::new, fn(a: protocol::ClientId) -> Arc<client::sequences::Sequences>);
function!(client::sequences::Sequences::begin, fn(a: &Arc<client::sequences::Sequences>) ->
    client::sequences::Ticket);
function!(client::sequences::Sequences::floor, fn(a: &client::sequences::Sequences) -> u64);
traits!(client::sequences::Sequences: Auto, Debug);
function!(client::sequences::Ticket::id, fn(a: &client::sequences::Ticket) -> protocol::RequestId);
traits!(client::sequences::Ticket: Auto, Debug, Drop);
same!(client::LeaseId, protocol::LeaseId);
same!(client::Limit, protocol::Limit);
same!(client::Rejection, protocol::Rejection);
same!(client::access::AccessSettings, protocol::access::AccessSettings);
same!(client::access::AccessTable, protocol::access::AccessTable);
same!(client::access::Action, protocol::access::Action);
same!(client::access::Edit, protocol::access::Edit);
same!(client::access::Grant, protocol::access::Grant);
same!(client::access::Hidden, protocol::access::Hidden);
same!(client::access::Proof, protocol::access::Proof);
same!(client::access::ROOT_ROLE, protocol::access::ROOT_ROLE);
same!(client::access::Record, protocol::access::Record);
same!(client::access::Role, protocol::access::Role);
same!(client::access::Row, protocol::access::Row);
same!(client::access::RowKey, protocol::access::RowKey);
same!(client::access::Scope, protocol::access::Scope);
same!(client::access::SecurityMode, protocol::access::SecurityMode);
same!(client::access::SecurityStatus, protocol::access::SecurityStatus);
same!(client::access::User, protocol::access::User);
same!(client::access::Whoami, protocol::access::Whoami);
same!(client::access::is_name, protocol::access::is_name);
same!(client::ExportPage, protocol::export::ExportPage);
same!(client::KeyItem, protocol::extension::KeyItem);
same!(client::KeyPage, protocol::extension::KeyPage);
same!(client::ClusterSettings, protocol::history::ClusterSettings);
same!(client::HistoryPage, protocol::history::HistoryPage);
same!(client::HistoryStatus, protocol::history::HistoryStatus);
same!(client::Retention, protocol::history::Retention);
same!(client::Lease, protocol::lease::Lease);
same!(client::LeasePhase, protocol::lease::LeasePhase);
same!(client::LeaseStatus, protocol::lease::LeaseStatus);
same!(client::KeyValue, protocol::range::KeyValue);
same!(client::Order, protocol::range::Order);
same!(client::Projection, protocol::range::Projection);
same!(client::RangeOptions, protocol::range::RangeOptions);
same!(client::RangeResult, protocol::range::RangeResult);
same!(client::ReadPoint, protocol::range::ReadPoint);
same!(client::Span, protocol::range::Span);
same!(client::Comparison, protocol::transaction::Comparison);
same!(client::Operand, protocol::transaction::Operand);
same!(client::Path, protocol::transaction::Path);
same!(client::Step, protocol::transaction::Step);
same!(client::Test, protocol::transaction::Test);
same!(client::Transaction, protocol::transaction::Transaction);
same!(client::Event, protocol::watch::Event);
same!(client::EventKind, protocol::watch::EventKind);
