//! The promises of leases in real time. The replay checks that keys go with their lease.

use std::collections::BTreeMap;

use super::Tolerance;
use super::anomaly::{Anomaly, Evidence, Guarantee};
use super::clock::CommitClock;
use super::record::{Call, History, Period, Reply, Request};
use super::replay::Replayed;
use crate::text::milliseconds;

/// What the clients know about one granted lease.
struct Lifetime<'a> {
    lease: u64,
    ttl: u64,
    /// The answered grant or renewal that was called last.
    promise: &'a Request,
    /// The last moment at which a grant or renewal was called or answered.
    last_renewed: u64,
    /// When a revocation was first called.
    revoked: Option<u64>,
    /// The first moment at which a client knew that it had ended, and the proof.
    ended: Option<(u64, Vec<Evidence<'a>>)>,
    /// The request that was called last among those that found it alive.
    last_alive: &'a Request,
}

/// Returns the number of leases that were seen to expire.
pub(super) fn check<'a>(
    history: &'a History,
    replayed: &Replayed<'a>,
    clock: &CommitClock<'a>,
    tolerance: Tolerance,
) -> Result<u64, Box<Anomaly>> {
    let mut expiries = 0;
    for mut lifetime in lifetimes(history).into_values() {
        if let Some(trace) = replayed.leases.get(&lifetime.lease) {
            if let Some(request) = trace.last_alive {
                lifetime.found_alive(request);
            }
            if let Some(end) = trace.end
                && let Some(tick) = clock.reached(end.version)
            {
                lifetime.found_ended(tick.time, vec![end.seen, tick.source]);
            }
        }
        lifetime.check_end(tolerance)?;
        lifetime.check_expiry(&history.healthy, tolerance)?;
        expiries += u64::from(lifetime.ended.is_some() && lifetime.revoked.is_none());
    }
    Ok(expiries)
}

fn lifetimes(history: &History) -> BTreeMap<u64, Lifetime<'_>> {
    let mut lifetimes = BTreeMap::new();
    for grant in &history.requests {
        if let (&Call::Grant { lease, ttl }, Reply::Done { .. }) = (&grant.call, &grant.reply) {
            let last_renewed = grant.returned.unwrap_or(grant.called);
            let (promise, last_alive) = (grant, grant);
            lifetimes.insert(
                lease,
                Lifetime { lease, ttl, promise, last_renewed, revoked: None, ended: None, last_alive },
            );
        }
    }
    for request in &history.requests {
        let ((Call::Renew { lease } | Call::Revoke { lease }, _) | (_, Reply::LeaseNotFound { lease })) =
            (&request.call, &request.reply)
        else {
            continue;
        };
        if let Some(lifetime) = lifetimes.get_mut(lease) {
            lifetime.add(request);
        }
    }
    lifetimes
}

impl<'a> Lifetime<'a> {
    fn add(&mut self, request: &'a Request) {
        let returned = request.returned.unwrap_or(request.called);
        match (&request.call, &request.reply) {
            (_, Reply::LeaseNotFound { .. }) => self.found_ended(returned, vec![Evidence::Request(request)]),
            (Call::Renew { .. }, reply) => {
                // A renewal that failed may have reached the leader all the same.
                self.last_renewed = self.last_renewed.max(returned);
                if *reply == Reply::Renewed && self.promise.called < request.called {
                    self.promise = request;
                    self.found_alive(request);
                }
            }
            (Call::Revoke { .. }, Reply::Done { .. } | Reply::Unknown) => {
                self.revoked = Some(self.revoked.map_or(request.called, |first| first.min(request.called)));
            }
            _ => {}
        }
    }

    fn found_alive(&mut self, request: &'a Request) {
        if self.last_alive.called < request.called {
            self.last_alive = request;
        }
    }

    fn found_ended(&mut self, time: u64, proof: Vec<Evidence<'a>>) {
        if self.ended.as_ref().is_none_or(|(first, _)| time < *first) {
            self.ended = Some((time, proof));
        }
    }

    /// It ends for good, and not early unless it was revoked.
    fn check_end(&self, tolerance: Tolerance) -> Result<(), Box<Anomaly>> {
        let (Some((ended, proof)), lease) = (&self.ended, self.lease) else { return Ok(()) };
        let with = |request| proof.iter().copied().chain([Evidence::Request(request)]);
        if *ended < self.last_alive.called {
            let reason =
                format!("Lease {lease:x} was seen to have ended, but a later request found it alive.");
            return Guarantee::LeaseFinality.violated(reason, with(self.last_alive));
        }
        let lasted = ended.saturating_sub(self.promise.called);
        let is_early =
            u128::from(lasted) * u128::from(100 + tolerance.clock_drift_percent) < u128::from(self.ttl) * 100;
        if is_early && self.revoked.is_none_or(|revoked| *ended < revoked) {
            let reason = format!(
                "Lease {lease:x} has a TTL of {} ms, but had ended {} ms after an answered grant or renewal was sent.",
                milliseconds(self.ttl),
                milliseconds(lasted)
            );
            return Guarantee::LeaseDuration.violated(reason, with(self.promise));
        }
        Ok(())
    }

    /// It does not survive a healthy period without renewals. A new leader counts the whole TTL again.
    fn check_expiry(&self, healthy: &[Period], tolerance: Tolerance) -> Result<(), Box<Anomaly>> {
        let unrenewed = |period: &Period| {
            period.to.min(self.last_alive.called).saturating_sub(period.from.max(self.last_renewed))
        };
        let longest = healthy.iter().map(unrenewed).max().unwrap_or(0);
        if longest <= self.ttl.saturating_add(tolerance.expiry_delay) {
            return Ok(());
        }
        let reason = format!(
            "Lease {:x} has a TTL of {} ms, but survived {} ms without a renewal in a healthy cluster.",
            self.lease,
            milliseconds(self.ttl),
            milliseconds(longest)
        );
        Guarantee::LeaseExpiry.violated(reason, [self.promise, self.last_alive].map(Evidence::Request))
    }
}
