//! Producers that exceed their quotas.

use super::*;
use crate::wire::access::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, QuotaAlteration, QuotaEntity, QuotaOperation,
};
use crate::wire::codec::Float;

impl Fixture {
    /// Sets a quota, or removes it, and returns the error code.
    fn set_quota(&mut self, kind: &str, name: Option<&str>, key: &str, rate: Option<f64>) -> i16 {
        let entity = vec![QuotaEntity { entity_type: kind.to_owned(), entity_name: name.map(str::to_owned) }];
        let value = Float::new(rate.unwrap_or_default());
        let ops = vec![QuotaOperation { key: key.to_owned(), value, remove: rate.is_none() }];
        let request =
            AlterClientQuotasRequest { entries: vec![QuotaAlteration { entity, ops }], validate_only: false };
        let Response::AlterClientQuotas(response) = self.call(1, Request::AlterClientQuotas(request)) else {
            panic!()
        };
        response.entries[0].error_code
    }

    fn set_rate(&mut self, client: Option<&str>, rate: Option<f64>) {
        assert_eq!(self.set_quota("client-id", client, "producer_byte_rate", rate), 0);
    }

    /// Produces the bytes of 12 s at 1,000 a second, and returns the throttle time.
    fn burst(&mut self) -> i32 {
        let id = self.produce(0, single(b"", &[0; 11_928], 0));
        self.commit_all();
        let Response::Produce(response) = self.response(id) else { panic!() };
        response.throttle_time_ms
    }
}

#[test]
fn a_producer_waits_for_its_throttle_time_also_under_the_next_leader() {
    let mut fixture = Fixture::new();
    fixture.set_rate(Some("other"), Some(1_000.0));
    assert_eq!(fixture.burst(), 0);
    fixture.set_rate(None, Some(1_000.0));
    fixture.fail_over();
    assert_eq!(fixture.burst(), 2_000);
    let ids = [fixture.produce(0, record()), fixture.produce(0, record())];
    fixture.pass(1_999);
    fixture.commit_all();
    assert_eq!(ids.map(|id| fixture.answer(id)), [None, None]);
    fixture.pass(1_000);
    fixture.commit_all();
    assert_eq!(ids.map(|id| fixture.produced(id)), [(0, 2), (0, 3)]);
}

#[test]
fn a_throttled_producer_is_released_with_its_quota_and_with_the_leader() {
    let mut fixture = Fixture::new();
    fixture.set_rate(Some("client"), Some(1_000.0));
    fixture.burst();
    let waiting = fixture.produce(0, record());
    fixture.set_rate(Some("client"), None);
    fixture.pass(1);
    fixture.commit_all();
    assert_eq!(fixture.produced(waiting), (0, 1));
    fixture.set_rate(Some("client"), Some(1_000.0));
    fixture.burst();
    let waiting = fixture.produce(0, record());
    fixture.core.handle(fixture.now, Input::SteppedDown);
    fixture.flush();
    assert_eq!(fixture.produced(waiting).0, ErrorCode::NotLeaderOrFollower.number());
}

#[test]
fn only_quotas_that_are_enforced_are_accepted_and_they_do_not_expire() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.set_quota("user", None, "producer_byte_rate", Some(1.0)), 42);
    assert_eq!(fixture.set_quota("client-id", None, "consumer_byte_rate", Some(1.0)), 42);
    for rate in [0.0, -1.0, 1.5, f64::NAN, f64::INFINITY] {
        assert_eq!(fixture.set_quota("client-id", None, "producer_byte_rate", Some(rate)), 42, "{rate}");
    }
    fixture.set_rate(Some("a"), Some(5.0));
    fixture.age(2 * RETENTION_MS);
    fixture.commit_all();
    let response = fixture.call(1, Request::DescribeClientQuotas(DescribeClientQuotasRequest::default()));
    let Response::DescribeClientQuotas(response) = response else { panic!() };
    let Some([quota]) = response.entries.as_deref() else { panic!("{response:?}") };
    assert_eq!((quota.entity[0].entity_name.as_deref(), quota.values[0].value), (Some("a"), Float::new(5.0)));
}

#[test]
fn throttled_requests_take_bounded_memory_and_are_not_appended_after_their_timeout() {
    let mut fixture = Fixture::new();
    fixture.set_rate(None, Some(100.0));
    let (batch, timed_out) = (single(b"", &vec![0; 1_000_000], 0), ErrorCode::RequestTimedOut.number());
    assert_eq!(fixture.burst(), 110_000);
    // The second round finds the memory free again.
    for _ in 0..2 {
        let waiting: Vec<_> = (0..67).map(|_| fixture.produce(0, batch.clone())).collect();
        let refused = fixture.produce(0, batch.clone());
        assert_eq!(fixture.produced(refused).0, timed_out);
        fixture.pass(4_999);
        assert!(waiting.iter().all(|id| fixture.answer(*id).is_none()));
        fixture.pass(1);
        assert!(waiting.iter().all(|id| fixture.produced(*id).0 == timed_out));
    }
    fixture.pass(100_000);
    let id = fixture.produce(0, record());
    fixture.commit_all();
    assert_eq!(fixture.produced(id), (0, 1));
}
