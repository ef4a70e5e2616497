//! Strategies for the messages and log entries of version 4.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use quorumkv_protocol::command::{Command, CommandRequest, CommandResult};
use quorumkv_protocol::history::{ClusterSettings, HistoryPage, HistoryRequest, Retention};
use quorumkv_protocol::lease::{Lease, LeaseAnswer, LeaseKeysRequest, LeasePhase, LeaseQuery, LeaseStatus};
use quorumkv_protocol::mutation::{Completion, Control, Effect, KeyMeta, Mutation, Outcome};
use quorumkv_protocol::range::{
    KeyValue, Order, Projection, RangeOptions, RangePage, RangeRequest, RangeResult, Span,
};
use quorumkv_protocol::transaction::{Path, Step, Test, Transaction, TransactionResult};
use quorumkv_protocol::watch::Event;
use quorumkv_protocol::{LeaseId, Request, Response};

use super::{bytes, number, outcome, request_id, text, version};
use crate::samples::version4 as samples;

fn lease_id() -> impl Strategy<Value = LeaseId> {
    number().prop_map(LeaseId::new)
}

fn span() -> impl Strategy<Value = Span> {
    prop_oneof![
        bytes().prop_map(Span::Key),
        (bytes(), option::of(bytes())).prop_map(|(from, to)| Span::Range { from, to }),
    ]
}

fn options() -> impl Strategy<Value = RangeOptions> {
    let order = select(vec![Order::Ascending, Order::Descending]);
    let projection = select(vec![Projection::Values, Projection::Keys, Projection::Count]);
    (any::<u32>(), order, projection).prop_map(|(limit, order, projection)| RangeOptions {
        limit,
        order,
        projection,
    })
}

/// Any list of steps, valid or not.
fn transaction() -> BoxedStrategy<Transaction> {
    let test = (span(), select(samples::tests())).prop_map(|(span, test)| Test { span, ..test });
    let step = prop_oneof![
        (vec(test, 0..3), any::<(u32, u32)>()).prop_map(|(tests, (then, otherwise))| Step::If {
            tests,
            then,
            otherwise
        }),
        (bytes(), bytes(), option::of(lease_id())).prop_map(|(key, value, lease)| Step::Put {
            key,
            value,
            lease
        }),
        span().prop_map(|span| Step::Delete { span }),
        (span(), options()).prop_map(|(span, options)| Step::Get { span, options }),
        select(samples::steps()),
    ];
    vec(step, 0..5).prop_map(|steps| Transaction { steps }).boxed()
}

fn retention() -> impl Strategy<Value = Option<Retention>> {
    option::of((number(), number()).prop_map(|(keep_ms, max_bytes)| Retention { keep_ms, max_bytes }))
}

fn command() -> BoxedStrategy<CommandRequest> {
    let command = prop_oneof![
        transaction().prop_map(Command::Transaction),
        (lease_id(), number()).prop_map(|(lease, ttl_ms)| Command::Grant { lease, ttl_ms }),
        lease_id().prop_map(|lease| Command::Revoke { lease }),
        retention().prop_map(Command::SetHistory),
        version().prop_map(|version| Command::Compact { version }),
    ];
    (request_id(), number(), version(), command)
        .prop_map(|(request, floor, since, command)| CommandRequest { request, floor, since, command })
        .boxed()
}

pub(super) fn request() -> BoxedStrategy<Request> {
    let at = || select(samples::read_points());
    prop_oneof![
        command().prop_map(Request::Command),
        (transaction(), at()).prop_map(|(transaction, at)| Request::Query { transaction, at }),
        (span(), options(), at(), any::<bool>()).prop_map(|(span, options, at, continues)| {
            Request::Range(RangeRequest { span, options, at, continues })
        }),
        vec(lease_id(), 0..5).prop_map(|leases| Request::Lease(LeaseQuery::Renew { leases })),
        (lease_id(), option::of(bytes()), any::<u32>()).prop_map(|(lease, after, limit)| {
            Request::LeaseKeys(LeaseKeysRequest { lease, after, limit })
        }),
        (bytes(), option::of(version()), any::<u32>())
            .prop_map(|(key, before, limit)| { Request::History(HistoryRequest { key, before, limit }) }),
        select(samples::requests()),
    ]
    .boxed()
}

fn item() -> impl Strategy<Value = KeyValue> {
    (bytes(), bytes(), version(), meta())
        .prop_map(|(key, value, version, meta)| meta.item(key, value, version))
}

fn range_result() -> BoxedStrategy<RangeResult> {
    (vec(item(), 0..3), number(), any::<bool>())
        .prop_map(|(items, count, more)| RangeResult { items, count, more })
        .boxed()
}

pub(super) fn response() -> BoxedStrategy<Response> {
    let result = || {
        (version(), number(), vec(range_result(), 0..3)).prop_map(|(at, path, reads)| TransactionResult {
            at,
            path: Path(path),
            reads,
        })
    };
    let status = (lease_id(), number(), number()).prop_map(|(id, ttl_ms, remaining_ms)| LeaseStatus {
        id,
        ttl_ms,
        remaining_ms,
    });
    prop_oneof![
        (select(samples::rejections()), text())
            .prop_map(|(reason, message)| Response::Rejected { reason, message }),
        (result(), any::<(u32, bool)>(), option::of(text())).prop_map(
            |(result, (deleted, reads_lost), leader)| {
                let TransactionResult { at: version, path, reads } = result;
                Response::Executed(CommandResult { version, path, deleted, reads, reads_lost, leader })
            }
        ),
        result().prop_map(Response::Queried),
        (range_result(), version(), option::of(number()))
            .prop_map(|(result, at, snapshot)| Response::Range(RangePage { result, at, snapshot })),
        (vec(status, 0..5), any::<bool>())
            .prop_map(|(leases, more)| Response::Lease(LeaseAnswer { leases, more })),
        (vec(item().prop_map(Event::put), 0..3), any::<bool>(), version(), version()).prop_map(
            |(events, more, compacted, at)| {
                Response::History(HistoryPage { events, more, compacted, at })
            }
        ),
        select(samples::responses()),
    ]
    .boxed()
}

fn meta() -> impl Strategy<Value = KeyMeta> {
    let any = (version(), number(), option::of(lease_id()));
    prop_oneof![
        Just(KeyMeta::default()),
        any.prop_map(|(created, updates, lease)| KeyMeta { created, updates, lease })
    ]
}

fn control() -> BoxedStrategy<Control> {
    let phase = prop_oneof![
        Just(LeasePhase::Fresh),
        number().prop_map(|remaining_ms| LeasePhase::Checkpointed { remaining_ms }),
        Just(LeasePhase::Ending),
    ];
    prop_oneof![
        (any::<u16>(), retention(), version()).prop_map(|(protocol, history, compacted)| Control::Settings(
            ClusterSettings { protocol, history, compacted }
        )),
        (lease_id(), number(), phase).prop_map(|(id, ttl_ms, phase)| Control::PutLease(Lease {
            id,
            ttl_ms,
            phase
        })),
        lease_id().prop_map(Control::RemoveLease),
    ]
    .boxed()
}

/// The content of an entry of kvd, plain or not.
pub(crate) fn mutation() -> BoxedStrategy<Mutation> {
    let outcome = prop_oneof![
        2 => outcome().prop_map(Outcome::from),
        1 => (number(), any::<u32>()).prop_map(|(path, deleted)| Outcome::Executed { path: Path(path), deleted }),
        1 => select(samples::rejections()).prop_map(Outcome::Rejected),
    ];
    let completion = (request_id(), number(), outcome).prop_map(|(request, floor, outcome)| Completion {
        request,
        floor,
        outcome,
    });
    let effect = prop_oneof![
        (bytes(), bytes(), meta()).prop_map(|(key, value, meta)| Effect::Put { key, value, meta }),
        bytes().prop_map(|key| Effect::Delete { key }),
    ];
    (option::weighted(0.8, completion), vec(effect, 0..4), vec(control(), 0..2), option::of(version()))
        .prop_map(|(completion, effects, controls, version)| Mutation {
            version,
            completion,
            effects: effects.into(),
            controls,
        })
        .boxed()
}
