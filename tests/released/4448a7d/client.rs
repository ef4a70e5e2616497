// Written by `.ci/released --pin 4448a7d`: the API of `client` that no earlier release pins.

variants!(client::Cause { Refused { 0: client::Refusal }, TooLarge { 0: client::TooLarge }, Connection { 0:
    client::ConnectionError }, TimedOut, UnexpectedAnswer { 0: client::Endpoint } });
function!(client::Cause::code, const fn(a: &client::Cause) -> Option<protocol::ErrorCode>);
traits!(client::Cause: Auto, Clone, Debug, Display, error::Error);
variants!(client::ChangeError { Refused { 0: protocol::membership::Refusal }, Write { 0: client::WriteError }
    });
traits!(client::ChangeError: Auto, Clone, Debug, Display, From<client::WriteError>, error::Error);
function!(client::Client::builder, fn[E: AsRef<str>](a: impl IntoIterator<Item = E>) ->
    client::ClientBuilder);
function!(client::Client::endpoints, fn(a: &client::Client) -> &[client::Endpoint]);
function!(client::Client::with_timeout, fn(a: &client::Client, b: Duration) -> client::Client);
function!(client::Client::ready, send async fn(a: &client::Client) -> Result<(), client::ReadError>);
function!(client::Client::put, async fn(a: &client::Client, b: impl Into<Bytes>, c: impl Into<Bytes>) ->
    Result<protocol::client::Written, client::WriteError>);
function!(client::Client::put, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c: impl
    Into<Bytes> + Auto) -> Result<protocol::client::Written, client::WriteError>);
function!(client::Client::delete, async fn(a: &client::Client, b: impl Into<Bytes>) ->
    Result<protocol::client::Written, client::WriteError>);
function!(client::Client::delete, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto) ->
    Result<protocol::client::Written, client::WriteError>);
function!(client::Client::compare_and_set, async fn(a: &client::Client, b: impl Into<Bytes>, c:
    protocol::Version, d: impl Into<Bytes>) -> Result<protocol::client::Written, client::WriteError>);
function!(client::Client::compare_and_set, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c:
    protocol::Version, d: impl Into<Bytes> + Auto) -> Result<protocol::client::Written, client::WriteError>);
function!(client::Client::write, send async fn(a: &client::Client, b: protocol::client::Write) ->
    Result<protocol::client::Written, client::WriteError>);
function!(client::Client::change, send async fn(a: &client::Client, b: protocol::membership::Change, c: bool)
    -> Result<protocol::client::Written, client::ChangeError>);
function!(client::Client::may_change, send async fn(a: &client::Client, b: protocol::membership::Change, c:
    bool) -> Result<(), client::ChangeError>);
function!(client::Client::members, send async fn(a: &client::Client) -> Result<protocol::client::Members,
    client::ReadError>);
function!(client::Client::get, async fn(a: &client::Client, b: impl Into<Bytes>) ->
    Result<protocol::client::Got, client::ReadError>);
function!(client::Client::get, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto) ->
    Result<protocol::client::Got, client::ReadError>);
function!(client::Client::get_with, async fn(a: &client::Client, b: impl Into<Bytes>, c: client::GetOptions)
    -> Result<protocol::client::Got, client::ReadError>);
function!(client::Client::get_with, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c:
    client::GetOptions) -> Result<protocol::client::Got, client::ReadError>);
function!(client::Client::scan, async fn(a: &client::Client, b: impl Into<Bytes>, c: client::ScanOptions) ->
    Result<protocol::client::Scanned, client::ReadError>);
function!(client::Client::scan, send async fn(a: &client::Client, b: impl Into<Bytes> + Auto, c:
    client::ScanOptions) -> Result<protocol::client::Scanned, client::ReadError>);
function!(client::Client::pages, fn(a: &client::Client, b: impl Into<Bytes>, c: client::ScanOptions) ->
    client::Pages);
function!(client::Client::status, send async fn(a: &client::Client, b: &str) ->
    Result<protocol::client::NodeStatus, client::NodeError>);
function!(client::Client::stop, send async fn(a: &client::Client, b: &str) -> Result<(), client::NodeError>);
function!(client::Client::kill, send async fn(a: &client::Client, b: &str) -> Result<(), client::NodeError>);
function!(client::Client::drain, send async fn(a: &client::Client, b: &str, c: bool) -> Result<(),
    client::NodeError>);
function!(client::Client::close, send async fn(a: &client::Client));
traits!(client::Client: Auto, Clone, Debug);
function!(client::ClientBuilder::spread_writes, const fn(a: client::ClientBuilder, b: bool) ->
    client::ClientBuilder);
function!(client::ClientBuilder::timeout, const fn(a: client::ClientBuilder, b: Duration) ->
    client::ClientBuilder);
function!(client::ClientBuilder::connections, const fn(a: client::ClientBuilder, b: usize) ->
    client::ClientBuilder);
function!(client::ClientBuilder::name, fn(a: client::ClientBuilder, b: impl Into<String>) ->
    client::ClientBuilder);
function!(client::ClientBuilder::cluster, const fn(a: client::ClientBuilder, b: protocol::ClusterId) ->
    client::ClientBuilder);
function!(client::ClientBuilder::connect_timeout, const fn(a: client::ClientBuilder, b: Duration) ->
    client::ClientBuilder);
function!(client::ClientBuilder::silence_timeout, fn(a: client::ClientBuilder, b: Duration) ->
    client::ClientBuilder);
function!(client::ClientBuilder::connect, fn(a: client::ClientBuilder) -> Result<client::Client,
    client::ConnectError>);
traits!(client::ClientBuilder: Auto, Clone, Debug);
variants!(client::ConnectError { NoEndpoints, Endpoint { 0: client::EndpointError }, NameTooLong { length:
    usize, limit: usize } });
traits!(client::ConnectError: Auto, Display, From<client::EndpointError>, Value, error::Error);
fields!(client::ConnectionError { endpoint: client::Endpoint, failure: client::ConnectionFailure });
traits!(client::ConnectionError: Auto, Clone, Debug, Display, error::Error);
variants!(client::ConnectionFailure { Connect { 0: Arc<io::Error> }, HelloTimedOut { 0: Duration }, Refused {
    code: protocol::ErrorCode, message: String }, Version { 0: u16 }, Cluster { expected: protocol::ClusterId,
    actual: protocol::ClusterId }, Frame { 0: protocol::frame::FrameError }, Correlation { 0: u64 }, Ended,
    Broken { 0: Arc<io::Error> }, Silent { 0: Duration }, Closed });
function!(client::ConnectionFailure::code, const fn(a: &client::ConnectionFailure) ->
    Option<protocol::ErrorCode>);
traits!(client::ConnectionFailure: Auto, Clone, Debug, Display, From<protocol::frame::FrameError>,
    error::Error);
function!(client::Endpoint::as_str, fn(a: &client::Endpoint) -> &str);
traits!(client::Endpoint: Auto, Display, FromStr<Err = client::EndpointError>, Hash, Ord, PartialOrd, Value);
fields!(client::EndpointError { text: String, problem: &'static str });
traits!(client::EndpointError: Auto, Display, Value, error::Error);
traits!(client::ConnectError: From<client::EndpointError>);
traits!(client::NodeError: From<client::EndpointError>);
fields!(client::GetOptions { consistency: protocol::client::Consistency, evidence: bool });
traits!(client::GetOptions: Auto, Copy, Default, Value);
variants!(client::Limited { Key, Value, Frame });
function!(client::Limited::name, const fn(a: client::Limited) -> &'static str);
traits!(client::Limited: Auto, Copy, Value);
variants!(client::NodeError { Endpoint { 0: client::EndpointError }, Unreachable { 0: client::ConnectionError
    }, Lost { 0: client::ConnectionError }, TimedOut { 0: client::Endpoint }, Refused { 0: client::Refusal },
    UnexpectedAnswer { 0: client::Endpoint } });
traits!(client::NodeError: Auto, Clone, Debug, Display, From<client::EndpointError>, error::Error);
function!(client::Pages::next, send async fn(a: &mut client::Pages) ->
    Option<Result<protocol::client::Scanned, client::ReadError>>);
traits!(client::Pages: Auto, Debug);
variants!(client::ReadError { Conflict { 0: client::Refusal }, TimedOut { cause: client::Cause }, Unreachable
    { 0: client::ConnectionError }, Refused { 0: client::Refusal }, TooLarge { 0: client::TooLarge },
    UnexpectedAnswer { 0: client::Endpoint } });
function!(client::ReadError::code, const fn(a: &client::ReadError) -> Option<protocol::ErrorCode>);
function!(client::ReadError::evidence, fn(a: &client::ReadError) -> Option<&protocol::client::Evidence>);
traits!(client::ReadError: Auto, Clone, Debug, Display, error::Error);
fields!(client::Refusal { endpoint: client::Endpoint, code: protocol::ErrorCode, message: String, evidence:
    Option<Box<protocol::client::Evidence>> });
traits!(client::Refusal: Auto, Clone, Debug, Display, error::Error);
fields!(client::ScanOptions { after: Option<Bytes>, limit: u32, consistency: protocol::client::Consistency });
traits!(client::ScanOptions: Auto, Default, Value);
fields!(client::TooLarge { endpoint: client::Endpoint, what: client::Limited, size: usize, limit: u32 });
traits!(client::TooLarge: Auto, Clone, Debug, Display, error::Error);
variants!(client::WriteError { NotApplied { cause: client::Cause }, Unknown { cause: client::Cause },
    Unreachable { 0: client::ConnectionError } });
function!(client::WriteError::certainty, const fn(a: &client::WriteError) -> protocol::Certainty);
function!(client::WriteError::code, const fn(a: &client::WriteError) -> Option<protocol::ErrorCode>);
traits!(client::WriteError: Auto, Clone, Debug, Display, error::Error);
traits!(client::ChangeError: From<client::WriteError>);
same!(client::Certainty, protocol::Certainty);
same!(client::ClusterId, protocol::ClusterId);
same!(client::Epoch, protocol::Epoch);
same!(client::ErrorCode, protocol::ErrorCode);
same!(client::NodeId, protocol::NodeId);
same!(client::Version, protocol::Version);
same!(client::Consistency, protocol::client::Consistency);
same!(client::DamageFound, protocol::client::DamageFound);
same!(client::DamagedPart, protocol::client::DamagedPart);
same!(client::Evidence, protocol::client::Evidence);
same!(client::GaveUp, protocol::client::GaveUp);
same!(client::Got, protocol::client::Got);
same!(client::Item, protocol::client::Item);
same!(client::MemberStatus, protocol::client::MemberStatus);
same!(client::Members, protocol::client::Members);
same!(client::NodeRole, protocol::client::NodeRole);
same!(client::NodeStatus, protocol::client::NodeStatus);
same!(client::Rule, protocol::client::Rule);
same!(client::Scanned, protocol::client::Scanned);
same!(client::SnapshotProgress, protocol::client::SnapshotProgress);
same!(client::Takeover, protocol::client::Takeover);
same!(client::Versioned, protocol::client::Versioned);
same!(client::Witness, protocol::client::Witness);
same!(client::Write, protocol::client::Write);
same!(client::Written, protocol::client::Written);
same!(client::Outcome, protocol::entry::Outcome);
same!(client::Change, protocol::membership::Change);
same!(client::Member, protocol::membership::Member);
same!(client::ChangeRefusal, protocol::membership::Refusal);
