//! Quotas on the bytes that producers send, by client id.
//!
//! As in Kafka, a client that exceeds its rate gets an immediate response with a throttle time, and its next
//! batches wait until that has passed. Quotas that this broker cannot enforce are refused.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::admin::refused;
use super::{Answer, ApiError, ClientRequest, Core, RequestId};
use crate::core::state::{Group, QUOTAS, State};
use crate::wire::access::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribedQuota, QuotaAlteration, QuotaAlterationResult, QuotaEntity,
    QuotaValue,
};
use crate::wire::codec::Float;
use crate::wire::records::ProduceRequest;
use crate::wire::{ErrorCode, Request, Response};

/// Kafka's names of the one kind of entity, and of its one quota.
const CLIENT_ID: &str = "client-id";
const PRODUCER_RATE: &str = "producer_byte_rate";

/// How a filter matches the name of an entity.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// Maximum number of quotas, and maximum length of a client id. All quotas must fit into one entry.
const MAX_QUOTAS: usize = 1_000;
const MAX_CLIENT_ID: usize = 255;

/// The permitted burst, in microseconds at the client's rate. Kafka measures over a window of this length.
const BURST_US: u64 = 10_000_000;

/// Maximum throttle time of one request, in microseconds.
const MAX_THROTTLE_US: u64 = 600_000_000;

/// Memory limit for all throttled requests. Each counts its records and a fixed overhead.
const MAX_WAITING_BYTES: usize = 64 << 20;
const REQUEST_OVERHEAD: usize = 1 << 10;
const PARTITION_OVERHEAD: usize = 128;

/// Rates in bytes per second, as JSON in a note. The names of the fields are stable.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct Rates {
    /// For client ids without their own rate.
    default: Option<u32>,
    clients: BTreeMap<String, u32>,
}

/// The leader's quotas, and their use.
#[derive(Debug, Default)]
pub(super) struct Quotas {
    /// The rates, including pending proposals.
    rates: Rates,
    usage: BTreeMap<Arc<str>, Usage>,
    /// The throttle times for requests that are still pending, in milliseconds.
    throttled: BTreeMap<RequestId, i32>,
    waiting_bytes: usize,
}

#[derive(Debug, Default)]
struct Usage {
    /// When the client would have sent its bytes at exactly its rate, in microseconds.
    due_us: u64,
    /// Its throttled requests, in order.
    waiting: VecDeque<Throttled>,
}

/// A request that waits for its client's throttle time to pass.
#[derive(Debug)]
struct Throttled {
    incoming: ClientRequest,
    bytes: usize,
    /// When the client times out and retries. With `acks=0` it never does.
    deadline_ms: u64,
}

impl Throttled {
    fn new(incoming: ClientRequest, now_ms: u64) -> Self {
        let (mut bytes, mut deadline_ms) = (REQUEST_OVERHEAD, u64::MAX);
        if let Request::Produce(request) = &incoming.request {
            for topic in &request.topic_data {
                bytes += topic.name.len() + (1 + topic.partition_data.len()) * PARTITION_OVERHEAD;
            }
            bytes += record_bytes(request);
            if request.acks != 0 && request.timeout_ms > 0 {
                deadline_ms = now_ms + u64::from(request.timeout_ms.unsigned_abs());
            }
        }
        Self { incoming, bytes, deadline_ms }
    }
}

fn record_bytes(request: &ProduceRequest) -> usize {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    partitions.filter_map(|it| it.records.as_ref()).map(bytes::Bytes::len).sum()
}

impl Rates {
    fn of(state: &State) -> Self {
        serde_json::from_str(state.groups.get(QUOTAS).map_or("", Group::note)).unwrap_or_default()
    }

    fn alter(&mut self, alteration: &QuotaAlteration) -> Result<(), ApiError> {
        let name = match alteration.entity.as_slice() {
            [entity] if entity.entity_type == CLIENT_ID => entity.entity_name.as_ref(),
            _ => return refused(ErrorCode::InvalidRequest, "only a client-id can have a quota"),
        };
        let rate = match alteration.ops.as_slice() {
            [] => return Ok(()),
            [operation] if operation.key == PRODUCER_RATE && operation.remove => None,
            [operation] if operation.key == PRODUCER_RATE => Some(whole_rate(operation.value)?),
            _ => return refused(ErrorCode::InvalidRequest, "the only quota is producer_byte_rate"),
        };
        match (name, rate) {
            (None, rate) => self.default = rate,
            (Some(name), None) => {
                self.clients.remove(name);
            }
            (Some(name), Some(rate)) => {
                let is_full = self.clients.len() >= MAX_QUOTAS && !self.clients.contains_key(name);
                if is_full || name.len() > MAX_CLIENT_ID {
                    let message =
                        format!("{MAX_QUOTAS} client ids of up to {MAX_CLIENT_ID} bytes can have quotas");
                    return refused(ErrorCode::InvalidRequest, message);
                }
                self.clients.insert(name.clone(), rate);
            }
        }
        Ok(())
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the value is checked")]
fn whole_rate(value: Float) -> Result<u32, ApiError> {
    let value = value.get();
    if value >= 1.0 && value.fract() == 0.0 {
        // The cast saturates at a rate that no client reaches.
        Ok(value as u32)
    } else {
        refused(ErrorCode::InvalidRequest, "producer_byte_rate must be a positive integer")
    }
}

impl Quotas {
    /// Loads the quotas after an election.
    pub(super) fn restore(state: &State) -> Self {
        Self { rates: Rates::of(state), ..Default::default() }
    }

    /// Takes a client's oldest request if the throttle time or its deadline has passed.
    fn take_due(&mut self, client: &str, now_ms: u64) -> Option<Throttled> {
        let usage = self.usage.get_mut(client)?;
        let is_within = usage.due_us <= now_ms * 1_000 + BURST_US;
        let next = usage.waiting.pop_front_if(|next| is_within || now_ms >= next.deadline_ms)?;
        self.waiting_bytes -= next.bytes;
        Some(next)
    }

    /// Puts the throttle times into the responses.
    pub(super) fn annotate(&mut self, answers: &mut [(RequestId, Answer)]) {
        for (id, answer) in answers {
            if let (Some(throttle_ms), Answer::Message(Response::Produce(response))) =
                (self.throttled.remove(id), answer)
            {
                response.throttle_time_ms = throttle_ms;
            }
        }
    }
}

impl Core {
    /// Produces now, or when the client is within its quota again.
    pub(super) fn produce_within_quota(&mut self, incoming: ClientRequest) {
        let now_us = self.now.monotonic_ms * 1_000;
        match self.quotas.usage.get_mut(&incoming.client) {
            Some(usage) if usage.due_us > now_us + BURST_US || !usage.waiting.is_empty() => {
                let throttled = Throttled::new(incoming, self.now.monotonic_ms);
                if self.quotas.waiting_bytes + throttled.bytes > MAX_WAITING_BYTES {
                    return self.time_out(throttled.incoming);
                }
                self.quotas.waiting_bytes += throttled.bytes;
                usage.waiting.push_back(throttled);
            }
            _ => self.charge_and_produce(incoming),
        }
    }

    fn time_out(&mut self, incoming: ClientRequest) {
        let message = "the client exceeds its producer_byte_rate".to_owned();
        self.produce_or_refuse(incoming, Some((ErrorCode::RequestTimedOut, message)));
    }

    fn charge_and_produce(&mut self, incoming: ClientRequest) {
        let Quotas { rates, usage, throttled, .. } = &mut self.quotas;
        let rate = rates.clients.get(&*incoming.client).copied().or(rates.default);
        if let (Some(rate), Request::Produce(request)) = (rate, &incoming.request) {
            let now_us = self.now.monotonic_ms * 1_000;
            let usage = usage.entry(Arc::clone(&incoming.client)).or_default();
            let cost_us = record_bytes(request) as u64 * 1_000_000 / u64::from(rate.max(1));
            usage.due_us = (usage.due_us.max(now_us) + cost_us).min(now_us + BURST_US + MAX_THROTTLE_US);
            let throttle_ms = usage.due_us.saturating_sub(now_us + BURST_US) / 1_000;
            if throttle_ms > 0 {
                throttled.insert(incoming.id, i32::try_from(throttle_ms).unwrap_or(i32::MAX));
            }
        }
        self.produce(incoming);
    }

    /// Resumes the clients whose throttle time has passed.
    pub(super) fn tick_quotas(&mut self) {
        let now_us = self.now.monotonic_ms * 1_000;
        self.quotas.usage.retain(|_, usage| usage.due_us > now_us || !usage.waiting.is_empty());
        let waiting = self.quotas.usage.iter().filter(|(_, usage)| !usage.waiting.is_empty());
        let clients: Vec<Arc<str>> = waiting.map(|(client, _)| Arc::clone(client)).collect();
        for client in clients {
            while let Some(next) = self.quotas.take_due(&client, self.now.monotonic_ms) {
                if self.now.monotonic_ms >= next.deadline_ms {
                    self.time_out(next.incoming);
                } else {
                    self.charge_and_produce(next.incoming);
                }
            }
        }
    }

    /// Redirects the throttled producers after stepping down.
    pub(super) fn end_quotas(&mut self) {
        let waiting = std::mem::take(&mut self.quotas).usage.into_values().flat_map(|usage| usage.waiting);
        waiting.for_each(|throttled| self.produce(throttled.incoming));
    }

    pub(super) fn alter_quotas(&mut self, id: RequestId, request: &AlterClientQuotasRequest) {
        let mut rates = self.quotas.rates.clone();
        let entries = request.entries.iter().map(|alteration| {
            let mut result =
                QuotaAlterationResult { entity: alteration.entity.clone(), ..Default::default() };
            if let Err((code, message)) = rates.alter(alteration) {
                (result.error_code, result.error_message) = (code.number(), Some(message));
            }
            result
        });
        let response = AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() };
        if !request.validate_only && rates != self.quotas.rates {
            let note = serde_json::to_string(&rates).unwrap_or_default();
            self.propose(Group::noted(QUOTAS, note, self.now.wall_ms));
            self.quotas.rates = rates;
            // Bytes that were charged at the old rates must not hold up clients under the new ones.
            self.quotas.usage.values_mut().for_each(|usage| usage.due_us = 0);
        }
        self.answer_after(id, Answer::Message(Response::AlterClientQuotas(response)));
    }

    pub(super) fn describe_quotas(
        &self,
        request: &DescribeClientQuotasRequest,
    ) -> DescribeClientQuotasResponse {
        if request.components.iter().any(|filter| !(EXACT..=ANY).contains(&filter.match_type)) {
            return DescribeClientQuotasResponse {
                error_code: ErrorCode::InvalidRequest.number(),
                error_message: Some("the match type is unknown".to_owned()),
                ..Default::default()
            };
        }
        let matches = |name: &Option<String>| match request.components.as_slice() {
            [] => !request.strict,
            [filter] if filter.entity_type == CLIENT_ID => match filter.match_type {
                EXACT => name.is_some() && *name == filter.entity_name,
                DEFAULT => name.is_none(),
                _ => true,
            },
            _ => false,
        };
        let Rates { default, clients } = Rates::of(&self.state);
        let named = clients.into_iter().map(|(name, rate)| (Some(name), rate));
        let all = default.map(|rate| (None, rate)).into_iter().chain(named);
        let entries = all.filter(|(name, _)| matches(name)).map(|(entity_name, rate)| DescribedQuota {
            entity: vec![QuotaEntity { entity_type: CLIENT_ID.to_owned(), entity_name }],
            values: vec![QuotaValue { key: PRODUCER_RATE.to_owned(), value: Float::new(f64::from(rate)) }],
        });
        DescribeClientQuotasResponse { entries: Some(entries.collect()), ..Default::default() }
    }
}
