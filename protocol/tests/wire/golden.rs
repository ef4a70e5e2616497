//! Golden bytes: the format on the wire and on disk cannot change by accident.
//!
//! `golden/*.txt` hold one line per variant of every enum that crosses the wire, and one per message around
//! them. A new variant does not compile until it is named here, and then fails until it has a sample. An old
//! line must never change within a protocol version; new lines are written by running this test with
//! `UPDATE_EXPECT=1`.

use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};

use bytes::BytesMut;
use expect_test::expect_file;
use quorumkv_protocol::access::{Proof, Record, SecurityMode};
use quorumkv_protocol::client::{Consistency, DamagedPart, NodeRole, Rule, Write, WriteOutcome};
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::frame::{self, FrameDecoder, PEER_FRAME_LIMIT};
use quorumkv_protocol::hello::{AUXILIARY, Hello, Role};
use quorumkv_protocol::membership::{Change, ChangeRequest, Configuration, Refusal};
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::peer::{
    AppendReply, KeyAnswer, PeerEnvelope, PeerMessage, Propagate, PropagateReply, ReadSample,
    ReadSampleReply, Vote, VoteReply,
};
use quorumkv_protocol::range::{Order, Projection};
use quorumkv_protocol::{ErrorCode, Request, RequestEnvelope, ResponseEnvelope};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::samples::{self, version4};

/// A type whose every variant must have a golden line.
trait Variants: Sized + 'static {
    /// The names of all variants.
    const NAMES: &'static [&'static str];
    /// The name of this one.
    fn name(&self) -> &'static str;
}

/// Names all variants of enums. The match has no wildcard, so a variant that is missing here does not
/// compile.
macro_rules! variants {
    ($($type:ty { $($variant:ident),+ $(,)? })+) => {$(
        impl Variants for $type {
            const NAMES: &'static [&'static str] = &[$(stringify!($variant)),+];
            fn name(&self) -> &'static str {
                match self {
                    $(Self::$variant { .. } => stringify!($variant)),+
                }
            }
        }
    )+};
}

variants! {
    Role { Client, Forwarder, Peer }
    ErrorCode {
        Malformed, UnsupportedVersion, WrongCluster, NotPermitted, TooLarge, Overloaded, NotReady, NotLeader,
        NoQuorum, OutcomeUnknown, Superseded, RequestExpired, Conflict, ReadTimedOut, Corruption, DiskFull,
        ShuttingDown, NotMember,
    }
    Write { Put, Delete, CompareAndSet }
    Consistency { Quorum, Local }
    Rule { KnownCommitted, Chosen }
    NodeRole { Forming, Follower, Contender, Leader, Learner, Outsider }
    Body<Mutation> { Open, Write, Configure }
    WriteOutcome { Applied, NotFound, Mismatch }
    Change { AddLearner, Promote, Remove, Replace }
    Refusal {
        ChangeInFlight, EpochNotCommitted, UnknownNode, AlreadyMember, LastVoter, TooFewLive, NotCaughtUp,
        AddressTaken, Unsound,
    }
    PeerMessage<Mutation> {
        Vote, VoteReply, Propagate, PropagateReply, ReadSample, ReadSampleReply, Heartbeat, HeartbeatReply,
        NotMember, Doubt, Leaderless, Rows, RowsReply, Ping, Pong,
    }
    Vote<Mutation> { Prepare, Write }
    VoteReply { Granted, Write, Refused }
    AppendReply { Accepted, Diverged }
    Propagate<Mutation> { Committed, Entries, Restore, Fetch, Differs }
    DamagedPart { State, Log }
    PropagateReply<Mutation> { Entries, Fetched, Chunk, Unavailable, Refused }
    KeyAnswer { Absent, Present }
}

/// The text of one golden file.
#[derive(Default)]
struct Golden(String);

impl Golden {
    /// A line for one message.
    fn line<T>(&mut self, name: &str, message: &T)
    where
        T: Serialize + DeserializeOwned + PartialEq + Debug,
    {
        writeln!(self.0, "{name}: {}", hex(&encoded(name, message))).unwrap();
    }

    /// A line for each sample of an enum; every variant must have one.
    fn all<T>(&mut self, type_name: &str, samples: Vec<T>)
    where
        T: Serialize + DeserializeOwned + PartialEq + Debug + Variants,
    {
        let covered: BTreeSet<_> = samples.iter().map(Variants::name).collect();
        let expected: BTreeSet<_> = T::NAMES.iter().copied().collect();
        assert_eq!(covered, expected, "each variant of {type_name} needs a sample");
        for sample in samples {
            self.line(&format!("{type_name}.{}", sample.name()), &sample);
        }
    }

    /// As [`all`](Self::all), for any enum whose variants are numbered without gaps. If a variant has no sample,
    /// its number decodes, or fails only for the lack of its fields.
    fn numbered<T>(&mut self, type_name: &str, samples: Vec<T>)
    where
        T: Serialize + DeserializeOwned + PartialEq + Debug,
    {
        self.numbered_after(&[], type_name, samples);
    }

    /// As [`numbered`](Self::numbered), for the variants whose tags begin with 127. The lines omit that byte.
    fn long_tagged<T>(&mut self, name: &str, samples: Vec<T>)
    where
        T: Serialize + DeserializeOwned + PartialEq + Debug,
    {
        self.numbered_after(&[LONG], name, samples);
    }

    fn numbered_after<T>(&mut self, prefix: &[u8], type_name: &str, samples: Vec<T>)
    where
        T: Serialize + DeserializeOwned + PartialEq + Debug,
    {
        let mut covered = BTreeSet::new();
        for sample in samples {
            let name = format!("{type_name}.{}", variant_name(&sample));
            let body = encoded(&name, &sample);
            let rest = body.strip_prefix(prefix).expect("the tag begins with the prefix");
            writeln!(self.0, "{name}: {}", hex(rest)).unwrap();
            covered.insert(rest[0]);
        }
        let decode = |number| frame::decode::<T>(&[prefix, &[number]].concat());
        for number in (0..LONG).filter(|number| !covered.contains(number)) {
            assert_eq!(decode(number), decode(LONG - 1), "variant {number} of {type_name} needs a sample");
        }
    }
}

/// The first byte of a tag that has two.
const LONG: u8 = 127;

/// The bytes of a message, which must decode to the same message.
fn encoded<T: Serialize + DeserializeOwned + PartialEq + Debug>(name: &str, message: &T) -> BytesMut {
    let mut body = BytesMut::new();
    frame::encode_body(message, &mut body);
    assert_eq!(frame::decode::<T>(&body).as_ref(), Ok(message), "{name} does not come back");
    body
}

/// The name of a variant of a non-exhaustive enum, which no match can name completely.
fn variant_name(value: &dyn Debug) -> String {
    format!("{value:?}").split([' ', '(']).next().unwrap().to_owned()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

fn anonymous_hello() -> Hello {
    Hello { versions: AUXILIARY, ..Hello::new(None, samples::roles().remove(0)) }
}

#[test]
fn the_handshake_keeps_its_bytes() {
    let mut golden = Golden::default();
    for role in samples::roles() {
        golden.line(&format!("Hello, {}", role.name()), &samples::hello(role));
    }
    golden.line("Hello, no cluster", &anonymous_hello());
    golden.all("Role", samples::roles());
    golden.numbered("HelloReply", samples::hello_replies());
    golden.all("ErrorCode", samples::error_codes());
    expect_file!["../golden/hello.txt"].assert_eq(&golden.0);
}

#[test]
fn a_login_keeps_its_bytes_and_shows_none_of_them() {
    let mut golden = Golden::default();
    golden.numbered("Credentials", samples::login::credentials());
    golden.long_tagged("LoginReply", samples::login::replies());
    golden.line("LoginProof", &samples::login::proof());
    golden.line("AnyHelloReply", &samples::login::replies().remove(1));
    let credentials = samples::login::credentials().remove(1);
    let hello = anonymous_hello().with_credentials(&credentials);
    golden.line("Hello, Scram", &hello);
    expect_file!["../golden/login.txt"].assert_eq(&golden.0);

    let shown =
        format!("{hello:?} {credentials:?} {:?}", (samples::login::replies(), samples::login::proof()));
    assert!(!shown.contains('='), "{shown}");
    assert_eq!(hello.decode_credentials(), Ok(Some(credentials)));
}

#[test]
fn client_messages_keep_their_bytes() {
    let mut golden = Golden::default();
    for body in samples::requests() {
        let name = format!("RequestEnvelope, {}", variant_name(&body));
        golden.line(&name, &RequestEnvelope { correlation: 300, timeout_ms: 10_000, body });
    }
    for body in samples::responses() {
        let name = format!("ResponseEnvelope, {}", variant_name(&body));
        golden.line(&name, &ResponseEnvelope { correlation: 300, body });
    }
    golden.numbered("Request", samples::requests());
    golden.all("Write", samples::writes());
    golden.all("Consistency", samples::consistencies());
    golden.numbered("Response", samples::responses());
    golden.all("Rule", samples::rules());
    golden.all("NodeRole", samples::node_roles());
    golden.all("DamagedPart", samples::damaged_parts());
    expect_file!["../golden/client.txt"].assert_eq(&golden.0);
}

#[test]
fn extensions_keep_their_bytes() {
    let mut golden = Golden::default();
    for body in samples::extension::requests() {
        let name = format!("AnyRequestEnvelope, {}", variant_name(&body));
        golden.line(&name, &RequestEnvelope { correlation: 300, timeout_ms: 10_000, body });
    }
    for body in samples::extension::responses() {
        let name = format!("AnyResponseEnvelope, {}", variant_name(&body));
        golden.line(&name, &ResponseEnvelope { correlation: 300, body });
    }
    expect_file!["../golden/extension.txt"].assert_eq(&golden.0);
}

#[test]
fn the_types_of_version_4_keep_their_bytes() {
    let mut golden = Golden::default();
    golden.long_tagged("ExtensionRequest", samples::extension::requests());
    golden.long_tagged("ExtensionResponse", samples::extension::responses());
    golden.numbered("Command", version4::commands());
    golden.numbered("Step", version4::steps());
    golden.numbered("Comparison", version4::tests().into_iter().map(|test| test.comparison).collect());
    golden.numbered("Operand", version4::tests().into_iter().map(|test| test.operand).collect());
    golden.numbered("Span", version4::spans());
    golden.numbered("ReadPoint", version4::read_points());
    golden.numbered("Order", vec![Order::Ascending, Order::Descending]);
    golden.numbered("Projection", vec![Projection::Values, Projection::Keys, Projection::Count]);
    golden.numbered("LeaseQuery", version4::lease_queries());
    golden.numbered("Rejection", version4::rejections());
    golden.numbered("Limit", version4::limits());
    golden.numbered("UserRequest", samples::access::user_requests());
    golden.numbered("Action", samples::access::change().edits.into_iter().map(|edit| edit.action).collect());
    golden.numbered("Proof", vec![Proof::Anonymous, Proof::Certificate, Proof::Password, Proof::Node]);
    golden.numbered("SecurityMode", vec![SecurityMode::Off, SecurityMode::Allow, SecurityMode::Require]);
    golden.numbered("WatchRequest", version4::watch_requests());
    golden.numbered("WatchResponse", version4::watch_responses());
    expect_file!["../golden/version4.txt"].assert_eq(&golden.0);
}

#[test]
fn mutations_keep_their_bytes() {
    let mut golden = Golden::default();
    for (name, mutation) in samples::mutation::extended() {
        golden.line(&format!("Mutation, {name}"), &mutation);
    }
    golden.numbered("Effect", samples::mutation::effects());
    golden.numbered("Outcome", samples::mutation::outcomes());
    golden
        .numbered("Control", [samples::mutation::controls(), samples::mutation::access_controls()].concat());
    golden.numbered("RowChange", samples::access::row_changes());
    golden.numbered("Record", samples::access::records());
    golden.numbered("RowKey", samples::access::records().iter().map(Record::key).collect());
    golden.numbered("Scope", samples::access::scopes());
    golden.numbered("LeasePhase", version4::leases().into_iter().map(|lease| lease.phase).collect());
    expect_file!["../golden/mutation.txt"].assert_eq(&golden.0);
}

#[test]
fn entries_keep_their_bytes() {
    let mut golden = Golden::default();
    for body in samples::bodies() {
        golden.line(
            &format!("Entry, {}", body.name()),
            &Entry { id: samples::entry_id(7, 42), body: body.into() },
        );
    }
    golden.all("Body", samples::bodies());
    for effect in samples::effects() {
        golden.line(&format!("Effect.{}", variant_name(&effect)), &effect);
    }
    golden.all("Outcome", samples::outcomes());
    golden.line::<Configuration>("Configuration", &samples::configuration());
    expect_file!["../golden/entry.txt"].assert_eq(&golden.0);
}

#[test]
fn membership_changes_keep_their_bytes() {
    let mut golden = Golden::default();
    for change in samples::changes() {
        let name = format!("ChangeRequest, {}", change.name());
        golden.line::<ChangeRequest>(&name, &samples::change_request(change));
    }
    golden.all("Change", samples::changes());
    golden.all("Refusal", samples::refusals());
    expect_file!["../golden/membership.txt"].assert_eq(&golden.0);
}

#[test]
fn peer_messages_keep_their_bytes() {
    let mut golden = Golden::default();
    for body in samples::peer_messages() {
        golden.line(&format!("PeerEnvelope, {}", body.name()), &PeerEnvelope { correlation: u64::MAX, body });
    }
    golden.all("PeerMessage", samples::peer_messages());
    golden.all("Vote", samples::votes());
    golden.all("VoteReply", samples::vote_replies());
    golden.all("AppendReply", samples::append_replies());
    golden.all("Propagate", samples::propagates());
    golden.all("PropagateReply", samples::propagate_replies());
    golden.all("KeyAnswer", samples::key_answers());
    golden.line::<ReadSample>("ReadSample, whole log", &samples::whole_log_sample());
    golden.line::<ReadSampleReply>("ReadSampleReply", &samples::read_sample_reply());
    expect_file!["../golden/peer.txt"].assert_eq(&golden.0);
}

#[test]
fn a_frame_is_a_big_endian_length_and_a_body() {
    let envelope = RequestEnvelope { correlation: 1, timeout_ms: 5, body: Request::Status };
    let mut stream = BytesMut::new();
    frame::encode(&envelope, &mut stream);
    assert_eq!(hex(&stream), "00000003010503");
    let body = FrameDecoder::new(PEER_FRAME_LIMIT).decode(&mut stream).unwrap().unwrap();
    assert_eq!(frame::decode::<RequestEnvelope>(&body), Ok(envelope));
}
