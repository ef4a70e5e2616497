//! Human-readable rendering of inputs, messages and effects.

mod controls;
mod notices;

use std::fmt::Write as _;

use bytes::Bytes;
use quorumkv_protocol::client::{Evidence, Rule, Write};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::membership::{Change, Configuration, MAX_MEMBERS, Member, Refusal, Replacement};
use quorumkv_protocol::mutation::{Body, Effect, Entry, Mutation, Outcome};
use quorumkv_protocol::peer::{
    Append, AppendReply, Compare, KeyAnswer, PeerMessage, Propagate, PropagateReply, SnapshotPosition,
    Standing, Vote, VoteReply,
};
use quorumkv_protocol::{EntryId, Epoch, NodeId, RequestId, Version, WriteId};
use quorumkv_replica::{Effects, Input, LogPurpose, LogRead, LogRecord, Proposal, Reply, Task};

pub(crate) use notices::notice;

/// A node by its number.
pub(crate) fn node(id: NodeId) -> String {
    id.get().to_string()
}

/// An epoch as `counter@node`.
pub(crate) fn epoch(epoch: Epoch) -> String {
    if epoch == Epoch::ZERO { "0".to_owned() } else { format!("{}@{}", epoch.counter(), node(epoch.node())) }
}

fn write_id(id: WriteId) -> String {
    format!("{} of {}", id.version, epoch(id.epoch))
}

/// An entry's id as `index of epoch`.
pub(crate) fn id(id: EntryId) -> String {
    if id == EntryId::ZERO { "nothing".to_owned() } else { format!("{} of {}", id.index, epoch(id.epoch)) }
}

fn request(request: RequestId) -> String {
    format!("request {}#{}", request.client.get(), request.sequence)
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn outcome(outcome: Outcome) -> String {
    match outcome {
        Outcome::Applied => "applied".to_owned(),
        Outcome::NotFound => "not found".to_owned(),
        Outcome::Mismatch { actual } => format!("mismatch, it is at {actual}"),
        Outcome::Executed { path, deleted } => format!("executed, path {:b}, deleted {deleted}", path.0),
        Outcome::Rejected(reason) => format!("rejected: {reason:?}"),
    }
}

/// A member, with its address if that is not the default.
fn member(member: &Member) -> String {
    if *member == super::member(member.node) {
        node(member.node)
    } else {
        format!("{} at {}", node(member.node), member.address)
    }
}

/// The voters, the learners, and the member that each learner is to replace.
pub(crate) fn configuration(configuration: &Configuration) -> String {
    let nodes = |members: &[Member]| members.iter().map(member).collect::<Vec<_>>().join(" ");
    let mut line = format!("voters {}", nodes(&configuration.voters));
    if !configuration.learners.is_empty() {
        line += &format!(", learners {}", nodes(&configuration.learners));
    }
    for Replacement { old, new } in &configuration.replacements {
        line += &format!(", {} replaces {}", node(*new), node(*old));
    }
    line
}

/// An entry's id and what it does.
pub(crate) fn entry(entry: &Entry) -> String {
    let mut line = id(entry.id);
    match &*entry.body {
        Body::Open => line.push_str(" open"),
        Body::Configure(change) => line += &format!(" {}", configuration(&change.configuration)),
        Body::Write(write) => {
            for effect in &write.effects {
                match effect {
                    Effect::Put { key, value, .. } => line += &format!(" {}={}", text(key), text(value)),
                    Effect::Delete { key } => line += &format!(" {}=gone", text(key)),
                }
            }
            for control in &write.controls {
                line += &format!(" <{}>", controls::control(control));
            }
            if let Some(completion) = write.completion.filter(|done| done.outcome != Outcome::Applied) {
                line += &format!(" ({})", outcome(completion.outcome));
            }
        }
    }
    line
}

fn append(append: &Append<Mutation>) -> String {
    let entries: Vec<String> = append.entries.iter().map(|one| entry(one)).collect();
    let after = id(append.previous);
    format!(
        "epoch {}: [{}] after {after}; committed {}",
        epoch(append.epoch),
        entries.join(", "),
        append.committed
    )
}

fn append_reply(reply: &AppendReply) -> String {
    match reply {
        AppendReply::Accepted { epoch: of, durable } => format!("epoch {}: durable to {durable}", epoch(*of)),
        AppendReply::Diverged { epoch: of, at, hint } => {
            format!("epoch {}: differs at {at}, may meet at {}", epoch(*of), id(*hint))
        }
    }
}

fn standing(standing: &Standing) -> String {
    let settled = if standing.is_settled() { "settled" } else { "promised" };
    format!(
        "log to {}, {settled} {}, committed {}",
        id(standing.last),
        epoch(standing.promise),
        standing.committed
    )
}

fn key_answer(answer: &KeyAnswer) -> String {
    match answer {
        KeyAnswer::Absent { deleted: None } => "absent".to_owned(),
        KeyAnswer::Absent { deleted: Some(by) } => format!("deleted by {}", write_id(by.id)),
        KeyAnswer::Present { write, value: Some(value), .. } => {
            format!("{} by {}", text(value), write_id(write.id))
        }
        KeyAnswer::Present { write, value: None, .. } => format!("the same by {}", write_id(write.id)),
    }
}

fn position(position: &SnapshotPosition) -> String {
    format!("snapshot {} at {:?}", id(position.snapshot), position.cursor)
}

/// A message between nodes.
pub(crate) fn message(message: &PeerMessage<Mutation>) -> String {
    match message {
        PeerMessage::Vote(Vote::Prepare { epoch: of, configuration }) => {
            format!("Lead {}{}", epoch(*of), by(*configuration))
        }
        PeerMessage::Vote(Vote::Write(write)) => format!("Write {}", append(write)),
        PeerMessage::VoteReply(VoteReply::Granted { epoch: of, last, committed }) => {
            format!("Granted {}: log to {}, committed {committed}", epoch(*of), id(*last))
        }
        PeerMessage::VoteReply(VoteReply::Write(reply)) => format!("Written {}", append_reply(reply)),
        PeerMessage::VoteReply(VoteReply::Refused { epoch: of, promise })
        | PeerMessage::PropagateReply(PropagateReply::Refused { epoch: of, promise }) => {
            format!("Refused {}: promised {}", epoch(*of), epoch(*promise))
        }
        PeerMessage::Propagate(propagated) => propagate(propagated),
        PeerMessage::PropagateReply(reply) => propagate_reply(reply),
        PeerMessage::ReadSample(sample) => {
            let keys: Vec<String> = sample.keys.iter().map(|probe| text(&probe.key)).collect();
            let pass = sample.pass.map_or(String::new(), |pass| format!(", when past {}", id(pass)));
            format!("Sample [{}]{pass}{}", keys.join(", "), by(sample.configuration))
        }
        PeerMessage::ReadSampleReply(reply) => {
            let keys: Vec<String> = reply.keys.iter().map(key_answer).collect();
            let by = by(reply.configuration);
            format!("Sampled {}: [{}]{by}", standing(&reply.standing), keys.join(", "))
        }
        PeerMessage::Heartbeat(beat) => {
            let asked = beat.compare.as_ref().map_or(String::new(), |asked| format!(", {}", compare(asked)));
            format!(
                "Heartbeat {}: committed {}, last {}{asked}",
                epoch(beat.epoch),
                beat.committed,
                beat.last
            )
        }
        PeerMessage::HeartbeatReply(reply) => format!(
            "Heard {}: promised {}, durable {}, applied {}{}{}{}{}",
            epoch(reply.epoch),
            epoch(reply.promise),
            id(reply.durable),
            reply.applied,
            if reply.restoring { ", restoring" } else { "" },
            if reply.disk_full { ", disk full" } else { "" },
            if reply.damaged { ", damaged" } else { "" },
            reply.compared.map_or(String::new(), |compared| format!(", digest {}", compared.round)),
        ),
        PeerMessage::NotMember { since, named } => {
            format!("NotMember by {} since {}", id(*named), id(*since))
        }
        PeerMessage::Doubt { epoch: of } => format!("Doubt {}", epoch(*of)),
        PeerMessage::Rows { at, .. } => format!("Rows after {}", id(*at)),
        PeerMessage::RowsReply { .. } => "RowsReply".to_owned(),
        PeerMessage::Ping => "Ping".to_owned(),
        PeerMessage::Pong => "Pong".to_owned(),
        PeerMessage::Leaderless { promise, last } => {
            format!("Leaderless, promised {}, last {}", epoch(*promise), id(*last))
        }
    }
}

fn compare(compare: &Compare) -> String {
    format!("compare {} after {} from {:?}", compare.round, compare.index, compare.begin)
}

/// The sender's configuration; empty for the initial one.
fn by(configuration: EntryId) -> String {
    if configuration == EntryId::ZERO { String::new() } else { format!(", members of {}", id(configuration)) }
}

fn propagate(message: &Propagate<Mutation>) -> String {
    match message {
        Propagate::Committed { epoch: of, committed } => format!("Committed {}: to {committed}", epoch(*of)),
        Propagate::Entries(entries) => format!("Entries {}", append(entries)),
        Propagate::Restore { epoch: of } => format!("Restore {}", epoch(*of)),
        Propagate::Fetch { epoch: of, after, resume, whole } => {
            let whole = if *whole { ", the whole state" } else { "" };
            let resume = resume.as_ref().map_or(String::new(), |at| format!(", {}", position(at)));
            format!("Fetch {}: after {}{whole}{resume}", epoch(*of), id(*after))
        }
        Propagate::Differs { epoch: of, round, .. } => format!("Differs {}: round {round}", epoch(*of)),
    }
}

fn propagate_reply(reply: &PropagateReply<Mutation>) -> String {
    match reply {
        PropagateReply::Entries(reply) => format!("Written {}", append_reply(reply)),
        PropagateReply::Fetched { epoch: of, previous, entries } => {
            let entries: Vec<String> = entries.iter().map(|one| entry(one)).collect();
            format!("Fetched {}: [{}] after {}", epoch(*of), entries.join(", "), id(*previous))
        }
        PropagateReply::Chunk { epoch: of, chunk } => {
            let next = chunk.next.as_ref().map_or("the end".to_owned(), |next| format!("{next:?}"));
            format!("Chunk {}: {} up to {next}", epoch(*of), position(&chunk.position))
        }
        PropagateReply::Unavailable { epoch: of } => format!("Unavailable {}", epoch(*of)),
        PropagateReply::Refused { epoch: of, promise } => {
            format!("Refused {}: promised {}", epoch(*of), epoch(*promise))
        }
    }
}

/// An answer to a client.
pub(crate) fn reply(reply: &Reply) -> String {
    let shown = |evidence: &Option<Evidence>| evidence.as_ref().map_or(String::new(), witnesses);
    match reply {
        Reply::Written { outcome: came_to, version } => {
            format!("written at {version}: {}", outcome(*came_to))
        }
        Reply::Read { value: Some(value), evidence } => {
            format!("{} at {}{}", text(&value.value), value.version, shown(evidence))
        }
        Reply::Read { value: None, evidence } => format!("absent{}", shown(evidence)),
        Reply::Ready => "ready".to_owned(),
        Reply::NotLeader { leader: Some(leader) } => format!("not the leader: that is {}", node(*leader)),
        Reply::NotLeader { leader: None } => "not the leader".to_owned(),
        Reply::Refused(reason) => format!("refused: {}", refusal(reason)),
        Reply::Lease(answer) => format!("{answer:?}"),
        Reply::NotUpgraded { members } => format!("not upgraded: {members:?}"),
        Reply::NotPermitted(denial) => format!("not permitted: {denial:?}"),
        Reply::Permitted => "permitted".to_owned(),
        Reply::Failed { code, differing: None, evidence } => format!("failed: {code:?}{}", shown(evidence)),
        Reply::Failed { code, differing: Some((one, other)), .. } => {
            format!("failed: {code:?} between {} and {}", node(*one), node(*other))
        }
    }
}

/// The evidence of a read: how it was decided, and the answer of each node.
fn witnesses(evidence: &Evidence) -> String {
    let rule = match evidence.rule {
        Some(Rule::KnownCommitted) => "known committed",
        Some(Rule::Chosen) => "chosen",
        None => "undecided",
    };
    let mut line = format!(" ({rule}; rounds {}, conflicts {}", evidence.rounds, evidence.conflicts);
    for witness in &evidence.witnesses {
        let touched =
            witness.touched.map_or("untouched".to_owned(), |by| format!("touched by {}", write_id(by)));
        let decided = if witness.decided { " decided" } else { "" };
        let _ = write!(line, "; {}{decided}: log to {}, {touched}", node(witness.node), id(witness.last));
    }
    line + ")"
}

fn record(record: &LogRecord) -> String {
    match record {
        LogRecord::Promise(promised) => format!("promise {}", epoch(*promised)),
        LogRecord::Entry(logged) => entry(logged),
        LogRecord::Base(base) => format!("base {}", id(*base)),
    }
}

fn log_read(read: &LogRead) -> String {
    let why = match read.purpose {
        LogPurpose::Stream { .. } => "to stream",
        LogPurpose::Fetch { .. } => "fetched",
    };
    format!("entries from {} for {}, {why}", read.from, node(read.to))
}

fn task(task: &Task) -> String {
    match task {
        Task::ReadLog(read) => format!("read {}", log_read(read)),
        Task::ReadChunk { to, resume } => {
            let from = resume.as_ref().map_or("a new snapshot".to_owned(), position);
            format!("serve {} {from}", node(*to))
        }
        Task::WriteChunk(chunk) => format!("store {}", position(&chunk.position)),
        Task::Install { snapshot } => format!("install snapshot {}", id(*snapshot)),
    }
}

/// Independent of the error texts that users see, so that rewording those does not change the trace hash.
fn refusal(refusal: &Refusal) -> String {
    match refusal {
        Refusal::ChangeInFlight { entry } => {
            format!("another change of the members is in flight: {entry} is not committed yet")
        }
        Refusal::EpochNotCommitted => {
            "the leader has only just been elected, and nothing of its epoch is committed yet".to_owned()
        }
        Refusal::UnknownNode(node) => format!("node {node} is not eligible for this change"),
        Refusal::AlreadyMember(node) => format!("node {node} is a member already"),
        Refusal::LastVoter(node) => format!("node {node} is the last voter"),
        Refusal::TooFewLive { live, needed } => {
            format!("of the voters that would be left {live} can be reached, and {needed} are needed")
        }
        Refusal::NotCaughtUp { node, behind } => {
            format!("node {node} has not caught up: it is {behind} entries behind")
        }
        Refusal::AddressTaken { by } => format!("member {by} has that address"),
        Refusal::Unsound => {
            format!("that makes no configuration: at most {MAX_MEMBERS} members, each with an address")
        }
    }
}

/// Renders an input of a replica.
pub(crate) fn input(input: &Input) -> String {
    match input {
        Input::Tick => "tick".to_owned(),
        Input::RequestsTaken(until) => format!("requests are taken up to {until:?}"),
        Input::Message { from, envelope } => format!("{} says: {}", node(*from), message(&envelope.body)),
        Input::PeerUp(peer) => format!("reaches {}", node(*peer)),
        Input::PeerProtocol { node: peer, protocol } => format!("{} speaks protocol {protocol}", node(*peer)),
        Input::Lease { token, query, .. } => format!("t{}: {query:?}", token.0),
        Input::PeerDown(peer) => format!("lost {}", node(*peer)),
        Input::PeerHeard(peer) => format!("a part of a long message comes from {}", node(*peer)),
        Input::PeerRefused(peer) => format!("is refused by {}", node(*peer)),
        Input::Persisted(batch) => format!("batch {} is durable", batch.0),
        Input::Applied(index) => format!("applied {index}"),
        Input::Trimmed(base) => format!("trimmed to {}", id(*base)),
        Input::Elected { counter } => format!("lead with counter {counter}"),
        Input::StepDown => "stand down".to_owned(),
        Input::OnlyCopies(_) => "all voters have older copies of their data".to_owned(),
        Input::DiskFull(true) => "the disk is nearly full".to_owned(),
        Input::DiskFull(false) => "the disk has room".to_owned(),
        Input::Dialing(silence) => format!("dials the leader: {silence:?}"),
        Input::Loading(progress) => format!("loads keys: {progress:?}"),
        Input::Write { token, request: Proposal { request: write, .. }, .. } => {
            let command = match &write.command {
                Command::Write(write) => wanted(write),
                command => format!("{command:?}"),
            };
            format!("t{}: {} {command}", token.0, request(write.request))
        }
        Input::Change { token, request: asked, .. } => {
            format!("t{}: {} {}", token.0, request(asked.request), change(&asked.change))
        }
        Input::Read { token, key, .. } => format!("t{}: read {}", token.0, text(key)),
        Input::Barrier { token, .. } => format!("t{}: barrier", token.0),
        Input::LogRead { read, entries } => format!("got {} {}", entries.len(), log_read(read)),
        Input::ChunkRead { to, .. } => format!("read a chunk for {}", node(*to)),
        Input::ChunkWritten { snapshot, next } => format!("stored snapshot {} up to {next:?}", id(*snapshot)),
        Input::ChunkRejected { snapshot } => format!("rejected snapshot {}", id(*snapshot)),
        Input::Installed { snapshot } => format!("installed snapshot {}", id(*snapshot)),
        Input::Digested { round, next, .. } => format!("digested round {round} up to {next:?}"),
        Input::StateDamaged => "its state is damaged".to_owned(),
        Input::StateChecked { is_intact: true } => "its state is intact".to_owned(),
        Input::StateChecked { is_intact: false } => "its state is usable despite damage".to_owned(),
    }
}

fn change(change: &Change) -> String {
    match change {
        Change::AddLearner(new) => format!("add {}", node(new.node)),
        Change::Promote(learner) => format!("promote {}", node(*learner)),
        Change::Remove(member) => format!("remove {}", node(*member)),
        Change::Replace { old, new } => format!("replace {} by {}", node(*old), node(new.node)),
    }
}

fn wanted(write: &Write) -> String {
    match write {
        Write::Put { key, value } => format!("{}={}", text(key), text(value)),
        Write::Delete { key } => format!("{}=gone", text(key)),
        Write::CompareAndSet { key, expected, value } => {
            format!("{}={} if at {}", text(key), text(value), version(*expected))
        }
    }
}

fn version(version: Version) -> String {
    version.to_string()
}

/// The whole list of effects, one to a line.
pub(crate) fn effects(effects: &Effects) -> Vec<String> {
    let mut lines = Vec::new();
    let batch = effects.persist.map_or(String::new(), |batch| format!(" in batch {}", batch.0));
    lines.extend(effects.log.iter().map(|logged| format!("logs {}{batch}", record(logged))));
    for sent in &effects.when_durable {
        lines.push(format!("when durable{batch} -> {}: {}", node(sent.to), message(&sent.envelope.body)));
    }
    for sent in &effects.sends {
        lines.push(format!("-> {}: {}", node(sent.to), message(&sent.envelope.body)));
    }
    lines.extend(effects.digest.iter().map(|task| format!("digests for {}", compare(&task.compare))));
    lines.extend(effects.apply.iter().map(|committed| format!("applies {}", entry(committed))));
    lines.extend(
        effects.replies.iter().map(|(token, answer)| format!("answers t{}: {}", token.0, reply(answer))),
    );
    lines.extend(effects.tasks.iter().map(task));
    lines.extend(effects.notices.iter().map(|noticed| format!("notes: {}", notice(noticed))));
    lines
}
