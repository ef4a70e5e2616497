// Written by `.ci/released --pin 3e97cd1`: the API of `protocol` that no earlier release pins.

constant!(<This as protocol::Parts>::ANY, bool, [This: protocol::Parts]);
traits!(protocol::entry::Body<P> [P: protocol::Parts]: protocol::Parts);
traits!(protocol::entry::EvaluatedWrite: protocol::Parts);
variants!(protocol::client::Request { Write { 0: protocol::client::WriteRequest }, Get { key: Bytes,
    consistency: protocol::client::Consistency, evidence: bool }, Scan { prefix: Bytes, after: Option<Bytes>,
    limit: u32, consistency: protocol::client::Consistency }, Status, Stop { at_once: bool }, Members, Change
    { request: protocol::membership::ChangeRequest, dry_run: bool }, Drain { undo: bool }, ScanSnapshot {
    snapshot: Option<u64>, prefix: Bytes, after: Option<Bytes>, limit: u32 } });
function!(protocol::client::Request::routed, fn(a: protocol::client::Request) -> protocol::request::Routed);
function!(protocol::client::Request::needs, const fn(a: &protocol::client::Request) ->
    protocol::request::Needs);
function!(protocol::client::Request::since, const fn(a: &protocol::client::Request) -> u16);
function!(protocol::client::Request::operation, const fn(a: &protocol::client::Request) -> &'static str);
function!(protocol::client::Request::lengths, fn(a: &protocol::client::Request) -> (usize, usize));
traits!(protocol::client::Request: Auto, From<protocol::request::LeaderRequest>, Serde, Value);
variants!(protocol::client::Response { Written { 0: protocol::client::Written }, Got { 0:
    protocol::client::Got }, Scanned { 0: protocol::client::Scanned }, Status { 0:
    Box<protocol::client::NodeStatus> }, Stopping, Failed { 0: protocol::client::Failure }, Members { 0:
    Box<protocol::client::Members> }, Refused { 0: protocol::membership::Refusal }, Permitted, Draining,
    SnapshotScanned { 0: protocol::client::SnapshotPage }, SnapshotGone });
fields!(protocol::client::SnapshotPage { snapshot: u64, page: protocol::client::Scanned });
traits!(protocol::client::SnapshotPage: Auto, Serde, Value);
variants!(protocol::entry::Body<P> [P] { Open, Write { 0: P }, Configure { 0:
    Box<protocol::entry::Reconfiguration> } });
traits!(protocol::entry::Body<P> [P]: Send where P: Send);
traits!(protocol::entry::Body<P> [P]: Sync where P: Sync);
traits!(protocol::entry::Body<P> [P]: Unpin where P: Unpin);
traits!(protocol::entry::Body<P> [P: Clone]: Clone);
traits!(protocol::entry::Body<P> [P: PartialEq]: PartialEq);
traits!(protocol::entry::Body<P> [P: Eq]: Eq);
traits!(protocol::entry::Body<P> [P: Debug]: Debug);
traits!(protocol::entry::Body<P> [P]: Serialize where P: protocol::entry::Payload);
traits!(protocol::entry::Body<P> ['de, P]: Deserialize<'de> where P: protocol::entry::Payload);
alias!(protocol::entry::Body, protocol::entry::Body<protocol::entry::EvaluatedWrite>);
fields!(protocol::entry::Entry<P> [P] { id: protocol::EntryId, body:
    protocol::Encoded<protocol::entry::Body<P>> });
function!(protocol::entry::Entry::<P>::answered, fn[P: protocol::entry::Payload](a:
    &protocol::entry::Entry<P>) -> Option<protocol::entry::Answered>);
function!(protocol::entry::Entry::<P>::configuration, fn[P: protocol::entry::Payload](a:
    &protocol::entry::Entry<P>) -> Option<&protocol::membership::Configuration>);
function!(protocol::entry::Entry::<P>::is_applicable, fn[P: protocol::entry::Payload](a:
    &protocol::entry::Entry<P>) -> bool);
traits!(protocol::entry::Entry<P> [P]: Send where P: Send);
traits!(protocol::entry::Entry<P> [P]: Sync where P: Sync);
traits!(protocol::entry::Entry<P> [P]: Unpin where P: Unpin);
traits!(protocol::entry::Entry<P> [P: Clone]: Clone);
traits!(protocol::entry::Entry<P> [P: PartialEq]: PartialEq);
traits!(protocol::entry::Entry<P> [P: Eq]: Eq);
traits!(protocol::entry::Entry<P> [P: Debug]: Debug);
traits!(protocol::entry::Entry<P> [P]: Serialize where P: protocol::entry::Payload);
traits!(protocol::entry::Entry<P> ['de, P]: Deserialize<'de> where P: protocol::entry::Payload);
alias!(protocol::entry::Entry, protocol::entry::Entry<protocol::entry::EvaluatedWrite>);
traits!(protocol::entry::EvaluatedWrite: Auto, Serde, Value, protocol::Parts, protocol::entry::Payload);
function!(<This as protocol::entry::Payload>::is_sound, fn[This: protocol::entry::Payload](a: &This) -> bool);
function!(<This as protocol::entry::Payload>::answered, fn[This: protocol::entry::Payload](a: &This) ->
    Option<protocol::entry::Answered>);
implementable!(protocol::entry::Payload: [Clone + Eq + Debug + Serialize + DeserializeOwned + protocol::Parts
    + Send + Sync + 'static] () { fn is_sound(self: &Self) -> bool { loop {} } });
traits!(protocol::entry::EvaluatedWrite: protocol::entry::Payload);
constant!(protocol::frame::AT_WORK, [u8; 4]);
function!(protocol::frame::encode_head, fn[T: Serialize](a: &T, b: usize, c: &mut BytesMut));
function!(protocol::hello::Hello::in_all_versions, fn(a: protocol::hello::Hello) -> protocol::hello::Hello);
constant!(protocol::hello::KEEPS_SNAPSHOTS, u16);
constant!(protocol::hello::SAYS_AT_WORK, u16);
function!(protocol::membership::Change::relocate, fn(a: protocol::NodeId, b: impl Into<String>) ->
    protocol::membership::Change);
function!(protocol::part, fn['de, D: Deserializer<'de>](a: D) -> Result<Bytes, D::Error>);
fields!(protocol::peer::Append<P> [P] { epoch: protocol::Epoch, previous: protocol::EntryId, entries:
    Vec<Arc<protocol::entry::Entry<P>>>, committed: protocol::Version });
traits!(protocol::peer::Append<P> [P]: Send, Sync where P: Sync + Send);
traits!(protocol::peer::Append<P> [P]: Unpin);
traits!(protocol::peer::Append<P> [P: Clone]: Clone);
traits!(protocol::peer::Append<P> [P: PartialEq]: PartialEq);
traits!(protocol::peer::Append<P> [P: Eq]: Eq);
traits!(protocol::peer::Append<P> [P: Debug]: Debug);
traits!(protocol::peer::Append<P> [P]: Serialize where P: protocol::entry::Payload);
traits!(protocol::peer::Append<P> ['de, P]: Deserialize<'de> where P: protocol::entry::Payload);
alias!(protocol::peer::Append, protocol::peer::Append<protocol::entry::EvaluatedWrite>);
fields!(protocol::peer::PeerEnvelope<P> [P] { correlation: u64, body: protocol::peer::PeerMessage<P> });
traits!(protocol::peer::PeerEnvelope<P> [P]: Send, Sync where P: Sync + Send);
traits!(protocol::peer::PeerEnvelope<P> [P]: Unpin);
traits!(protocol::peer::PeerEnvelope<P> [P: Clone]: Clone);
traits!(protocol::peer::PeerEnvelope<P> [P: PartialEq]: PartialEq);
traits!(protocol::peer::PeerEnvelope<P> [P: Eq]: Eq);
traits!(protocol::peer::PeerEnvelope<P> [P: Debug]: Debug);
traits!(protocol::peer::PeerEnvelope<P> [P]: Serialize where P: protocol::entry::Payload);
traits!(protocol::peer::PeerEnvelope<P> ['de, P]: Deserialize<'de> where P: protocol::entry::Payload);
alias!(protocol::peer::PeerEnvelope, protocol::peer::PeerEnvelope<protocol::entry::EvaluatedWrite>);
variants!(protocol::peer::PeerMessage<P> [P] { Vote { 0: protocol::peer::Vote<P> }, VoteReply { 0:
    protocol::peer::VoteReply }, Propagate { 0: protocol::peer::Propagate<P> }, PropagateReply { 0:
    protocol::peer::PropagateReply<P> }, ReadSample { 0: protocol::peer::ReadSample }, ReadSampleReply { 0:
    protocol::peer::ReadSampleReply }, Heartbeat { 0: protocol::peer::Heartbeat }, HeartbeatReply { 0:
    protocol::peer::HeartbeatReply }, NotMember { since: protocol::EntryId, named: protocol::EntryId }, Doubt
    { epoch: protocol::Epoch }, Leaderless { promise: protocol::Epoch, last: protocol::EntryId } });
function!(protocol::peer::PeerMessage::<P>::is_reply, const fn[P](a: &protocol::peer::PeerMessage<P>) ->
    bool);
traits!(protocol::peer::PeerMessage<P> [P]: Send, Sync where P: Sync + Send);
traits!(protocol::peer::PeerMessage<P> [P]: From<protocol::peer::PropagateReply<P>>,
    From<protocol::peer::VoteReply>, Unpin);
traits!(protocol::peer::PeerMessage<P> [P: Clone]: Clone);
traits!(protocol::peer::PeerMessage<P> [P: PartialEq]: PartialEq);
traits!(protocol::peer::PeerMessage<P> [P: Eq]: Eq);
traits!(protocol::peer::PeerMessage<P> [P: Debug]: Debug);
traits!(protocol::peer::PeerMessage<P> [P]: Serialize where P: protocol::entry::Payload);
traits!(protocol::peer::PeerMessage<P> ['de, P]: Deserialize<'de> where P: protocol::entry::Payload);
alias!(protocol::peer::PeerMessage, protocol::peer::PeerMessage<protocol::entry::EvaluatedWrite>);
variants!(protocol::peer::Propagate<P> [P] { Committed { epoch: protocol::Epoch, committed: protocol::Version
    }, Entries { 0: protocol::peer::Append<P> }, Restore { epoch: protocol::Epoch }, Fetch { epoch:
    protocol::Epoch, after: protocol::EntryId, resume: Option<protocol::peer::SnapshotPosition>, whole: bool
    }, Differs { epoch: protocol::Epoch, round: u64, right: protocol::peer::Digest } });
traits!(protocol::peer::Propagate<P> [P]: Send, Sync where P: Sync + Send);
traits!(protocol::peer::Propagate<P> [P]: Unpin);
traits!(protocol::peer::Propagate<P> [P: Clone]: Clone);
traits!(protocol::peer::Propagate<P> [P: PartialEq]: PartialEq);
traits!(protocol::peer::Propagate<P> [P: Eq]: Eq);
traits!(protocol::peer::Propagate<P> [P: Debug]: Debug);
traits!(protocol::peer::Propagate<P> [P]: Serialize where P: protocol::entry::Payload);
traits!(protocol::peer::Propagate<P> ['de, P]: Deserialize<'de> where P: protocol::entry::Payload);
alias!(protocol::peer::Propagate, protocol::peer::Propagate<protocol::entry::EvaluatedWrite>);
variants!(protocol::peer::PropagateReply<P> [P] { Entries { 0: protocol::peer::AppendReply }, Fetched { epoch:
    protocol::Epoch, previous: protocol::EntryId, entries: Vec<Arc<protocol::entry::Entry<P>>> }, Chunk {
    epoch: protocol::Epoch, chunk: protocol::peer::SnapshotChunk }, Unavailable { epoch: protocol::Epoch },
    Refused { epoch: protocol::Epoch, promise: protocol::Epoch } });
traits!(protocol::peer::PropagateReply<P> [P]: Send, Sync where P: Sync + Send);
traits!(protocol::peer::PropagateReply<P> [P]: Unpin);
traits!(protocol::peer::PeerMessage<P> [P]: From<protocol::peer::PropagateReply<P>>);
traits!(protocol::peer::PropagateReply<P> [P: Clone]: Clone);
traits!(protocol::peer::PropagateReply<P> [P: PartialEq]: PartialEq);
traits!(protocol::peer::PropagateReply<P> [P: Eq]: Eq);
traits!(protocol::peer::PropagateReply<P> [P: Debug]: Debug);
traits!(protocol::peer::PropagateReply<P> [P]: Serialize where P: protocol::entry::Payload);
traits!(protocol::peer::PropagateReply<P> ['de, P]: Deserialize<'de> where P: protocol::entry::Payload);
alias!(protocol::peer::PropagateReply, protocol::peer::PropagateReply<protocol::entry::EvaluatedWrite>);
variants!(protocol::peer::Vote<P> [P] { Prepare { epoch: protocol::Epoch, configuration: protocol::EntryId },
    Write { 0: protocol::peer::Append<P> } });
traits!(protocol::peer::Vote<P> [P]: Send, Sync where P: Sync + Send);
traits!(protocol::peer::Vote<P> [P]: Unpin);
traits!(protocol::peer::Vote<P> [P: Clone]: Clone);
traits!(protocol::peer::Vote<P> [P: PartialEq]: PartialEq);
traits!(protocol::peer::Vote<P> [P: Eq]: Eq);
traits!(protocol::peer::Vote<P> [P: Debug]: Debug);
traits!(protocol::peer::Vote<P> [P]: Serialize where P: protocol::entry::Payload);
traits!(protocol::peer::Vote<P> ['de, P]: Deserialize<'de> where P: protocol::entry::Payload);
alias!(protocol::peer::Vote, protocol::peer::Vote<protocol::entry::EvaluatedWrite>);
traits!(protocol::peer::PeerMessage<P> [P]: From<protocol::peer::VoteReply>);
variants!(protocol::request::DataRequest { Get { key: Bytes, consistency: protocol::client::Consistency,
    evidence: bool }, Scan { prefix: Bytes, after: Option<Bytes>, limit: u32, consistency:
    protocol::client::Consistency }, ScanSnapshot { snapshot: Option<u64>, prefix: Bytes, after:
    Option<Bytes>, limit: u32 } });
traits!(protocol::request::DataRequest: Auto, Value);
variants!(protocol::request::LeaderRequest { Write { 0: protocol::client::WriteRequest }, Members, Change {
    request: protocol::membership::ChangeRequest, dry_run: bool } });
traits!(protocol::request::LeaderRequest: Auto, Value);
traits!(protocol::client::Request: From<protocol::request::LeaderRequest>);
variants!(protocol::request::Needs { Nobody, Leader, Majority });
traits!(protocol::request::Needs: Auto, Copy, Value);
variants!(protocol::request::NodeRequest { Status, Stop { at_once: bool }, Drain { undo: bool } });
traits!(protocol::request::NodeRequest: Auto, Copy, Value);
variants!(protocol::request::Routed { Leader { 0: protocol::request::LeaderRequest }, Data { 0:
    protocol::request::DataRequest }, Node { 0: protocol::request::NodeRequest } });
traits!(protocol::request::Routed: Auto, Value);
