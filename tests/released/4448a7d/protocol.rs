// Written by `.ci/released --pin 4448a7d`: the API of `protocol` that no earlier release pins.

variants!(protocol::Certainty { NotApplied, Unknown });
traits!(protocol::Certainty: Auto, Copy, Value);
function!(protocol::ClientId::new, const fn(a: u64) -> protocol::ClientId);
function!(protocol::ClientId::get, const fn(a: protocol::ClientId) -> u64);
traits!(protocol::ClientId: Auto, Copy, Display, FromStr<Err = ParseIntError>, Hash, Ord, PartialOrd, Serde,
    Value);
function!(protocol::ClusterId::new, const fn(a: u64) -> protocol::ClusterId);
function!(protocol::ClusterId::get, const fn(a: protocol::ClusterId) -> u64);
traits!(protocol::ClusterId: Auto, Copy, Display, FromStr<Err = ParseIntError>, Hash, Ord, PartialOrd, Serde,
    Value);
function!(protocol::Encoded::<T>::bytes, const fn[T](a: &protocol::Encoded<T>) -> &Bytes);
function!(protocol::Encoded::<T>::new, fn[T: Serialize + protocol::Parts](a: T, b: &mut BytesMut) ->
    protocol::Encoded<T>);
function!(protocol::Encoded::<T>::decode, fn[T: Serialize + DeserializeOwned](a: Bytes) ->
    Result<protocol::Encoded<T>, protocol::frame::FrameError>);
traits!(protocol::Encoded<T> [T]: Send where T: Send);
traits!(protocol::Encoded<T> [T]: Sync where T: Sync);
traits!(protocol::Encoded<T> [T]: Unpin where T: Unpin);
traits!(protocol::Encoded<T> [T: Clone]: Clone);
traits!(protocol::Encoded<T> [T: PartialEq]: PartialEq);
traits!(protocol::Encoded<T> [T: Eq]: Eq);
traits!(protocol::Encoded<T> [T: Serialize + protocol::Parts]: From<T>);
traits!(protocol::Encoded<T> [T]: Deref<Target = T>, Serialize);
traits!(protocol::Encoded<T> [T: Debug]: Debug);
traits!(protocol::Encoded<T> ['de, T: Serialize + DeserializeOwned]: Deserialize<'de>);
fields!(protocol::EntryId { epoch: protocol::Epoch, version: protocol::Version });
constant!(protocol::EntryId::ZERO, protocol::EntryId);
function!(protocol::EntryId::new, const fn(a: protocol::Epoch, b: protocol::Version) -> protocol::EntryId);
traits!(protocol::EntryId: Auto, Copy, Display, Hash, Ord, PartialOrd, Serde, Value);
constant!(protocol::Epoch::ZERO, protocol::Epoch);
function!(protocol::Epoch::new, const fn(a: u64, b: protocol::NodeId) -> protocol::Epoch);
function!(protocol::Epoch::counter, const fn(a: protocol::Epoch) -> u64);
function!(protocol::Epoch::node, const fn(a: protocol::Epoch) -> protocol::NodeId);
function!(protocol::Epoch::is_plausible_after, const fn(a: protocol::Epoch, b: protocol::Epoch) -> bool);
traits!(protocol::Epoch: Auto, Copy, Display, Hash, Ord, PartialOrd, Serde, Value);
variants!(protocol::ErrorCode { Malformed, UnsupportedVersion, WrongCluster, NotPermitted, TooLarge,
    Overloaded, NotReady, NotLeader, NoQuorum, OutcomeUnknown, Superseded, RequestExpired, Conflict,
    ReadTimedOut, Corruption, DiskFull, ShuttingDown, NotMember });
function!(protocol::ErrorCode::certainty, const fn(a: protocol::ErrorCode) -> protocol::Certainty);
function!(protocol::ErrorCode::is_worth_retrying, const fn(a: protocol::ErrorCode) -> bool);
function!(protocol::ErrorCode::name, const fn(a: protocol::ErrorCode) -> &'static str);
traits!(protocol::ErrorCode: Auto, Copy, Display, Hash, Serde, Value);
function!(protocol::NodeId::new, const fn(a: u64) -> protocol::NodeId);
function!(protocol::NodeId::get, const fn(a: protocol::NodeId) -> u64);
traits!(protocol::NodeId: Auto, Copy, Display, FromStr<Err = ParseIntError>, Hash, Ord, PartialOrd, Serde,
    Value);
function!(<This as protocol::Parts>::each_part, fn[This: protocol::Parts](a: &mut This, b: impl FnMut(&mut
    Bytes)));
implementable!(protocol::Parts: [] () { fn each_part(self: &mut Self, with: impl FnMut(&mut Bytes)) { loop {}
    } });
traits!(protocol::entry::Body: protocol::Parts);
fields!(protocol::RequestId { client: protocol::ClientId, sequence: u64 });
traits!(protocol::RequestId: Auto, Copy, Display, Hash, Ord, PartialOrd, Serde, Value);
constant!(protocol::Version::ZERO, protocol::Version);
function!(protocol::Version::new, const fn(a: u64) -> protocol::Version);
function!(protocol::Version::get, const fn(a: protocol::Version) -> u64);
function!(protocol::Version::next, const fn(a: protocol::Version) -> protocol::Version);
function!(protocol::Version::previous, const fn(a: protocol::Version) -> protocol::Version);
function!(protocol::Version::since, const fn(a: protocol::Version, b: protocol::Version) -> u64);
traits!(protocol::Version: Auto, Copy, Default, Display, Hash, Ord, PartialOrd, Serde, Value);
variants!(protocol::client::Consistency { Quorum, Local });
traits!(protocol::client::Consistency: Auto, Copy, Default, Serde, Value);
fields!(protocol::client::DamageFound { part: protocol::client::DamagedPart, what: String, ago_s: u64,
    repaired_s: Option<u64> });
traits!(protocol::client::DamageFound: Auto, Serde, Value);
variants!(protocol::client::DamagedPart { State, Log });
function!(protocol::client::DamagedPart::name, const fn(a: protocol::client::DamagedPart) -> &'static str);
traits!(protocol::client::DamagedPart: Auto, Copy, Serde, Value);
fields!(protocol::client::Evidence { witnesses: Vec<protocol::client::Witness>, quorum: u32, rounds: u32,
    conflicts: u32, elapsed_us: u64, rule: Option<protocol::client::Rule> });
traits!(protocol::client::Evidence: Auto, Serde, Value);
fields!(protocol::client::Failure { code: protocol::ErrorCode, message: String, leader: Option<String>,
    evidence: Option<protocol::client::Evidence> });
traits!(protocol::client::Failure: Auto, Serde, Value);
fields!(protocol::client::GaveUp { epoch: protocol::Epoch, why: String, ago_s: u64 });
traits!(protocol::client::GaveUp: Auto, Serde, Value);
fields!(protocol::client::Got { value: Option<protocol::client::Versioned>, age_ms: Option<u64>, evidence:
    Option<protocol::client::Evidence> });
traits!(protocol::client::Got: Auto, Serde, Value);
fields!(protocol::client::Item { key: Bytes, value: protocol::client::Versioned });
traits!(protocol::client::Item: Auto, Serde, Value);
constant!(protocol::client::MAX_SCAN_ITEMS, usize);
fields!(protocol::client::MemberStatus { member: protocol::membership::Member, votes: bool, replaces:
    Option<protocol::NodeId>, live: bool, caught_up: bool, behind: u64, snapshot:
    Option<protocol::client::SnapshotProgress> });
traits!(protocol::client::MemberStatus: Auto, Serde, Value);
fields!(protocol::client::Members { cluster: protocol::ClusterId, leader: protocol::NodeId, epoch:
    protocol::Epoch, configuration: protocol::EntryId, committed: bool, last: protocol::Version, members:
    Vec<protocol::client::MemberStatus> });
traits!(protocol::client::Members: Auto, Serde, Value);
variants!(protocol::client::NodeRole { Forming, Follower, Contender, Leader, Learner, Outsider });
function!(protocol::client::NodeRole::name, const fn(a: protocol::client::NodeRole) -> &'static str);
traits!(protocol::client::NodeRole: Auto, Copy, Serde, Value);
fields!(protocol::client::NodeStatus { node: protocol::NodeId, address: String, cluster:
    Option<protocol::ClusterId>, role: protocol::client::NodeRole, epoch: protocol::Epoch, leader:
    Option<protocol::NodeId>, leader_address: Option<String>, last: protocol::Version, committed:
    protocol::Version, applied: protocol::Version, lag: u64, sync_p99_us: u64, zookeeper: String, ready: bool,
    remarks: String, software: String, uptime_s: u64, members: Vec<protocol::membership::Member>, takeover:
    Option<protocol::client::Takeover>, gave_up: Option<protocol::client::GaveUp>, damage:
    Option<protocol::client::DamageFound> });
traits!(protocol::client::NodeStatus: Auto, Serde, Value);
traits!(protocol::client::Request: Auto, Serde, Value);
fields!(protocol::client::RequestEnvelope { correlation: u64, timeout_ms: u32, body: protocol::client::Request
    });
traits!(protocol::client::RequestEnvelope: Auto, Serde, Value);
traits!(protocol::client::Response: Auto, Serde, Value);
fields!(protocol::client::ResponseEnvelope { correlation: u64, body: protocol::client::Response });
traits!(protocol::client::ResponseEnvelope: Auto, Serde, Value);
variants!(protocol::client::Rule { KnownCommitted, Chosen });
traits!(protocol::client::Rule: Auto, Copy, Serde, Value);
fields!(protocol::client::Scanned { items: Vec<protocol::client::Item>, more: bool, at: protocol::Version });
traits!(protocol::client::Scanned: Auto, Serde, Value);
fields!(protocol::client::SnapshotProgress { sent: u64, total: u64 });
traits!(protocol::client::SnapshotProgress: Auto, Copy, Serde, Value);
fields!(protocol::client::Takeover { epoch: protocol::Epoch, elected_us: u64, promised_us: u64, caught_up_us:
    u64, established_us: u64 });
traits!(protocol::client::Takeover: Auto, Copy, Serde, Value);
fields!(protocol::client::Versioned { version: protocol::Version, value: Bytes });
traits!(protocol::client::Versioned: Auto, Serde, Value);
fields!(protocol::client::Witness { node: protocol::NodeId, round: u32, last: protocol::EntryId, promise:
    protocol::Epoch, committed: protocol::Version, touched: Option<protocol::EntryId>, decided: bool });
traits!(protocol::client::Witness: Auto, Serde, Value);
variants!(protocol::client::Write { Put { key: Bytes, value: Bytes }, Delete { key: Bytes }, CompareAndSet {
    key: Bytes, expected: protocol::Version, value: Bytes } });
function!(protocol::client::Write::key, const fn(a: &protocol::client::Write) -> &Bytes);
function!(protocol::client::Write::value, const fn(a: &protocol::client::Write) -> Option<&Bytes>);
traits!(protocol::client::Write: Auto, Serde, Value);
fields!(protocol::client::WriteRequest { request: protocol::RequestId, floor: u64, since: protocol::Version,
    write: protocol::client::Write });
function!(protocol::client::WriteRequest::detached, fn(a: protocol::client::WriteRequest) ->
    protocol::client::WriteRequest);
traits!(protocol::client::WriteRequest: Auto, Serde, Value);
fields!(protocol::client::Written { outcome: protocol::entry::Outcome, version: protocol::Version, leader:
    Option<String> });
traits!(protocol::client::Written: Auto, Serde, Value);
fields!(protocol::entry::Answered { request: protocol::RequestId, floor: u64, outcome:
    protocol::entry::Outcome });
traits!(protocol::entry::Answered: Auto, Copy, Value);
fields!(protocol::entry::Asked { request: protocol::RequestId, floor: u64 });
traits!(protocol::entry::Asked: Auto, Copy, Serde, Value);
variants!(protocol::entry::Body { Open, Write { 0: protocol::entry::EvaluatedWrite }, Configure { 0:
    Box<protocol::entry::Reconfiguration> } });
traits!(protocol::entry::Body: Auto, Serde, Value, protocol::Parts);
variants!(protocol::entry::Effect { Put { key: Bytes, value: Bytes }, Delete { key: Bytes } });
function!(protocol::entry::Effect::key, const fn(a: &protocol::entry::Effect) -> &Bytes);
function!(protocol::entry::Effect::value, const fn(a: &protocol::entry::Effect) -> Option<&Bytes>);
traits!(protocol::entry::Effect: Auto, Serde, Value);
alias!(protocol::entry::Effects, SmallVec<[protocol::entry::Effect; 1]>);
fields!(protocol::entry::Entry { id: protocol::EntryId, body: protocol::Encoded<protocol::entry::Body> });
function!(protocol::entry::Entry::effects, fn(a: &protocol::entry::Entry) -> &[protocol::entry::Effect]);
function!(protocol::entry::Entry::answered, fn(a: &protocol::entry::Entry) ->
    Option<protocol::entry::Answered>);
function!(protocol::entry::Entry::configuration, fn(a: &protocol::entry::Entry) ->
    Option<&protocol::membership::Configuration>);
function!(protocol::entry::Entry::is_applicable, fn(a: &protocol::entry::Entry) -> bool);
traits!(protocol::entry::Entry: Auto, Serde, Value);
fields!(protocol::entry::EvaluatedWrite { request: protocol::RequestId, floor: u64, effects:
    protocol::entry::Effects, outcome: protocol::entry::Outcome });
traits!(protocol::entry::EvaluatedWrite: Auto, Serde, Value);
constant!(protocol::entry::MAX_EFFECTS, usize);
constant!(protocol::entry::MAX_ENTRY_BYTES, usize);
constant!(protocol::entry::MAX_KEY_LENGTH, usize);
variants!(protocol::entry::Outcome { Applied, NotFound, Mismatch { actual: protocol::Version } });
traits!(protocol::entry::Outcome: Auto, Copy, Serde, Value);
fields!(protocol::entry::Reconfiguration { asked: Option<protocol::entry::Asked>, configuration:
    protocol::membership::Configuration });
traits!(protocol::entry::Reconfiguration: Auto, Serde, Value);
function!(protocol::entry::is_key, const fn(a: &[u8]) -> bool);
constant!(protocol::frame::CLIENT_FRAME_LIMIT, u32);
function!(protocol::frame::FrameDecoder::new, const fn(a: u32) -> protocol::frame::FrameDecoder);
function!(protocol::frame::FrameDecoder::set_limit, const fn(a: &mut protocol::frame::FrameDecoder, b: u32));
function!(protocol::frame::FrameDecoder::announced, fn(a: &protocol::frame::FrameDecoder, b: &[u8]) ->
    Result<Option<u32>, protocol::frame::FrameError>);
function!(protocol::frame::FrameDecoder::decode, fn(a: &protocol::frame::FrameDecoder, b: &mut BytesMut) ->
    Result<Option<Bytes>, protocol::frame::FrameError>);
traits!(protocol::frame::FrameDecoder: Auto, Clone, Copy, Debug);
variants!(protocol::frame::FrameError { TooLong { length: u32, limit: u32 }, Malformed { 0: postcard::Error },
    NotCanonical { length: usize, canonical: usize } });
traits!(protocol::frame::FrameError: Auto, Display, Value, error::Error);
constant!(protocol::frame::HEADER_LENGTH, usize);
constant!(protocol::frame::HELLO_FRAME_LIMIT, u32);
constant!(protocol::frame::PEER_FRAME_LIMIT, u32);
function!(protocol::frame::decode, fn[T: Serialize + DeserializeOwned](a: &[u8]) -> Result<T,
    protocol::frame::FrameError>);
function!(protocol::frame::decode_shared, fn[T: Serialize + DeserializeOwned](a: &Bytes) -> Result<T,
    protocol::frame::FrameError>);
function!(protocol::frame::encode, fn[T: Serialize](a: &T, b: &mut BytesMut));
function!(protocol::frame::encode_before, fn[T: Serialize](a: &T, b: &[u8], c: &mut BytesMut));
function!(protocol::frame::encode_body, fn[T: Serialize](a: &T, b: &mut BytesMut));
function!(protocol::frame::encoded_length, fn[T: Serialize](a: &T) -> usize);
function!(protocol::frame::rewind, fn(a: &mut BytesMut));
fields!(protocol::hello::Hello { magic: [u8; 4], versions: protocol::hello::VersionRange, cluster:
    Option<protocol::ClusterId>, role: protocol::hello::Role, credentials: Bytes });
function!(protocol::hello::Hello::new, const fn(a: Option<protocol::ClusterId>, b: protocol::hello::Role) ->
    protocol::hello::Hello);
traits!(protocol::hello::Hello: Auto, Serde, Value);
variants!(protocol::hello::HelloError { Magic, Version { theirs: protocol::hello::VersionRange }, Cluster {
    ours: protocol::ClusterId, theirs: protocol::ClusterId } });
function!(protocol::hello::HelloError::code, const fn(a: protocol::hello::HelloError) -> protocol::ErrorCode);
traits!(protocol::hello::HelloError: Auto, Copy, Display, Value, error::Error);
variants!(protocol::hello::HelloReply { Welcome { 0: protocol::hello::Welcome }, Refused { code:
    protocol::ErrorCode, message: String } });
traits!(protocol::hello::HelloReply: Auto, Serde, Value);
fields!(protocol::hello::Limits { key: u32, value: u32, frame: u32, in_flight: u32 });
constant!(protocol::hello::Limits::DEFAULT, protocol::hello::Limits);
traits!(protocol::hello::Limits: Auto, Copy, Serde, Value);
constant!(protocol::hello::MAGIC, [u8; 4]);
variants!(protocol::hello::Role { Client { name: String }, Forwarder { node: protocol::NodeId }, Peer { node:
    protocol::NodeId } });
traits!(protocol::hello::Role: Auto, Serde, Value);
constant!(protocol::hello::VERSIONS, protocol::hello::VersionRange);
fields!(protocol::hello::VersionRange { lowest: u16, highest: u16 });
function!(protocol::hello::VersionRange::highest_common, fn(a: protocol::hello::VersionRange, b:
    protocol::hello::VersionRange) -> Option<u16>);
traits!(protocol::hello::VersionRange: Auto, Copy, Serde, Value);
fields!(protocol::hello::Welcome { version: u16, cluster: Option<protocol::ClusterId>, node: protocol::NodeId,
    committed: protocol::Version, limits: protocol::hello::Limits });
traits!(protocol::hello::Welcome: Auto, Serde, Value);
function!(protocol::hello::negotiate, fn(a: &protocol::hello::Hello, b: Option<protocol::ClusterId>) ->
    Result<u16, protocol::hello::HelloError>);
variants!(protocol::membership::Change { AddLearner { 0: protocol::membership::Member }, Promote { 0:
    protocol::NodeId }, Remove { 0: protocol::NodeId }, Replace { old: protocol::NodeId, new:
    protocol::membership::Member } });
function!(protocol::membership::Change::new_member, const fn(a: &protocol::membership::Change) ->
    Option<&protocol::membership::Member>);
traits!(protocol::membership::Change: Auto, Serde, Value);
fields!(protocol::membership::ChangeRequest { request: protocol::RequestId, floor: u64, since:
    protocol::Version, change: protocol::membership::Change, force: bool });
traits!(protocol::membership::ChangeRequest: Auto, Serde, Value);
fields!(protocol::membership::Configuration { id: protocol::EntryId, voters:
    Vec<protocol::membership::Member>, learners: Vec<protocol::membership::Member>, replacements:
    Vec<protocol::membership::Replacement> });
constant!(protocol::membership::Configuration::UNKNOWN, protocol::membership::Configuration);
function!(protocol::membership::Configuration::first, fn(a: Vec<protocol::membership::Member>) ->
    protocol::membership::Configuration);
function!(protocol::membership::Configuration::quorum, const fn(a: &protocol::membership::Configuration) ->
    usize);
function!(protocol::membership::Configuration::is_quorum, fn(a: &protocol::membership::Configuration, b: impl
    Fn(protocol::NodeId) -> bool) -> bool);
function!(protocol::membership::Configuration::count, fn(a: &protocol::membership::Configuration, b: impl
    Fn(protocol::NodeId) -> bool) -> usize);
function!(protocol::membership::Configuration::members, fn(a: &protocol::membership::Configuration) -> impl
    Iterator<Item = &protocol::membership::Member>);
function!(protocol::membership::Configuration::member, fn(a: &protocol::membership::Configuration, b:
    protocol::NodeId) -> Option<&protocol::membership::Member>);
function!(protocol::membership::Configuration::is_voter, fn(a: &protocol::membership::Configuration, b:
    protocol::NodeId) -> bool);
function!(protocol::membership::Configuration::is_learner, fn(a: &protocol::membership::Configuration, b:
    protocol::NodeId) -> bool);
function!(protocol::membership::Configuration::is_sound, fn(a: &protocol::membership::Configuration) -> bool);
traits!(protocol::membership::Configuration: Auto, Serde, Value);
constant!(protocol::membership::MAX_ADDRESS_LENGTH, usize);
constant!(protocol::membership::MAX_MEMBERS, usize);
fields!(protocol::membership::Member { node: protocol::NodeId, address: String });
traits!(protocol::membership::Member: Auto, Serde, Value);
variants!(protocol::membership::Refusal { ChangeInFlight { entry: protocol::EntryId }, EpochNotCommitted,
    UnknownNode { 0: protocol::NodeId }, AlreadyMember { 0: protocol::NodeId }, LastVoter { 0:
    protocol::NodeId }, TooFewLive { live: u32, needed: u32 }, NotCaughtUp { node: protocol::NodeId, behind:
    u64 }, AddressTaken { by: protocol::NodeId }, Unsound });
traits!(protocol::membership::Refusal: Auto, Display, Serde, Value, error::Error);
fields!(protocol::membership::Replacement { old: protocol::NodeId, new: protocol::NodeId });
traits!(protocol::membership::Replacement: Auto, Copy, Serde, Value);
fields!(protocol::peer::Append { epoch: protocol::Epoch, previous: protocol::EntryId, entries:
    Vec<Arc<protocol::entry::Entry>>, committed: protocol::Version });
traits!(protocol::peer::Append: Auto, Serde, Value);
variants!(protocol::peer::AppendReply { Accepted { epoch: protocol::Epoch, durable: protocol::Version },
    Diverged { epoch: protocol::Epoch, at: protocol::Version, hint: protocol::EntryId } });
traits!(protocol::peer::AppendReply: Auto, Serde, Value);
fields!(protocol::peer::Compare { round: u64, version: protocol::Version, begin: Bytes, bytes: u32 });
traits!(protocol::peer::Compare: Auto, Serde, Value);
fields!(protocol::peer::Compared { round: u64, digest: protocol::peer::Digest });
traits!(protocol::peer::Compared: Auto, Copy, Serde, Value);
fields!(protocol::peer::Digest { 0: u128 });
traits!(protocol::peer::Digest: Auto, Copy, Ord, PartialOrd, Serde, Value);
fields!(protocol::peer::Heartbeat { epoch: protocol::Epoch, committed: protocol::Version, last:
    protocol::Version, compare: Option<protocol::peer::Compare> });
traits!(protocol::peer::Heartbeat: Auto, Serde, Value);
fields!(protocol::peer::HeartbeatReply { epoch: protocol::Epoch, promise: protocol::Epoch, durable:
    protocol::EntryId, applied: protocol::Version, restoring: bool, disk_full: bool, damaged: bool, compared:
    Option<protocol::peer::Compared> });
traits!(protocol::peer::HeartbeatReply: Auto, Copy, Serde, Value);
variants!(protocol::peer::KeyAnswer { Absent { deleted: Option<protocol::EntryId> }, Present { id:
    protocol::EntryId, checksum: u32, value: Option<Bytes> } });
function!(protocol::peer::KeyAnswer::id, const fn(a: &protocol::peer::KeyAnswer) ->
    Option<protocol::EntryId>);
traits!(protocol::peer::KeyAnswer: Auto, Serde, Value);
fields!(protocol::peer::KeyProbe { key: Bytes, held: Option<protocol::EntryId> });
traits!(protocol::peer::KeyProbe: Auto, Serde, Value);
constant!(protocol::peer::MAX_COMPARED_BYTES, u32);
constant!(protocol::peer::MAX_ENTRIES, usize);
constant!(protocol::peer::MAX_KEYS, usize);
fields!(protocol::peer::PeerEnvelope { correlation: u64, body: protocol::peer::PeerMessage });
traits!(protocol::peer::PeerEnvelope: Auto, Serde, Value);
function!(protocol::peer::PeerMessage::is_reply, const fn(a: &protocol::peer::PeerMessage) -> bool);
traits!(protocol::peer::PeerMessage: Auto, From<protocol::peer::PropagateReply>,
    From<protocol::peer::VoteReply>, Serde, Value);
variants!(protocol::peer::Propagate { Committed { epoch: protocol::Epoch, committed: protocol::Version },
    Entries { 0: protocol::peer::Append }, Restore { epoch: protocol::Epoch }, Fetch { epoch: protocol::Epoch,
    after: protocol::EntryId, resume: Option<protocol::peer::SnapshotPosition>, whole: bool }, Differs {
    epoch: protocol::Epoch, round: u64, right: protocol::peer::Digest } });
traits!(protocol::peer::Propagate: Auto, Serde, Value);
variants!(protocol::peer::PropagateReply { Entries { 0: protocol::peer::AppendReply }, Fetched { epoch:
    protocol::Epoch, previous: protocol::EntryId, entries: Vec<Arc<protocol::entry::Entry>> }, Chunk { epoch:
    protocol::Epoch, chunk: protocol::peer::SnapshotChunk }, Unavailable { epoch: protocol::Epoch }, Refused {
    epoch: protocol::Epoch, promise: protocol::Epoch } });
traits!(protocol::peer::PropagateReply: Auto, Serde, Value);
traits!(protocol::peer::PeerMessage: From<protocol::peer::PropagateReply>);
fields!(protocol::peer::ReadSample { configuration: protocol::EntryId, pass: Option<protocol::EntryId>, keys:
    Vec<protocol::peer::KeyProbe> });
traits!(protocol::peer::ReadSample: Auto, Serde, Value);
fields!(protocol::peer::ReadSampleReply { configuration: protocol::EntryId, standing:
    protocol::peer::Standing, keys: Vec<protocol::peer::KeyAnswer> });
traits!(protocol::peer::ReadSampleReply: Auto, Serde, Value);
fields!(protocol::peer::SnapshotChunk { position: protocol::peer::SnapshotPosition, next: Option<Bytes>, data:
    Bytes, checksum: u32 });
traits!(protocol::peer::SnapshotChunk: Auto, Serde, Value);
fields!(protocol::peer::SnapshotPosition { snapshot: protocol::EntryId, cursor: Bytes });
traits!(protocol::peer::SnapshotPosition: Auto, Serde, Value);
fields!(protocol::peer::Standing { last: protocol::EntryId, promise: protocol::Epoch, committed:
    protocol::Version });
function!(protocol::peer::Standing::is_settled, fn(a: &protocol::peer::Standing) -> bool);
traits!(protocol::peer::Standing: Auto, Copy, Serde, Value);
traits!(protocol::peer::Vote: Auto, Serde, Value);
variants!(protocol::peer::VoteReply { Granted { epoch: protocol::Epoch, last: protocol::EntryId, committed:
    protocol::Version }, Write { 0: protocol::peer::AppendReply }, Refused { epoch: protocol::Epoch, promise:
    protocol::Epoch } });
traits!(protocol::peer::VoteReply: Auto, Serde, Value);
traits!(protocol::peer::PeerMessage: From<protocol::peer::VoteReply>);
