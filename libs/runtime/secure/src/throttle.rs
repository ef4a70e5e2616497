//! Limits the guessing of passwords: five failures at once for a user and a source. Each further one delays the
//! next verdicts by a second more, up to three seconds. Only beyond a hundred failures in that time are attempts
//! refused, because clients with an outdated password often share their address with those that have the right one.
//!
//! A user is never locked as such, or a stranger could lock out everyone. The *verdicts* are delayed, right ones
//! too, so that neither parallel attempts nor the time of an answer get around the limit.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);

/// The debt that delays nothing, which makes five failures free.
const FREE_DEBT: Duration = Duration::from_secs(4);

/// Clients give up on a login that takes much longer.
const MAX_DELAY: Duration = Duration::from_secs(3);

/// The failures within one [`MAX_DELAY`] after which attempts are refused without a verdict.
const MAX_FAILURES: u32 = 100;

/// Accounts are hashed into this many, with a secret key, so that invented names need no more memory.
const MAX_ACCOUNTS: u64 = 1 << 16;

#[derive(Debug)]
struct Account {
    /// When its failures will have been paid off.
    paid_off: Instant,
    /// The end of the current period, and its failures.
    period: (Instant, u32),
}

/// The accounts with failures.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    hasher: RandomState,
    accounts: HashMap<u64, Account>,
}

impl Throttle {
    /// How long the verdict on an attempt has to wait; `None` if it is refused.
    pub(crate) fn delay(&self, user: &str, source: IpAddr, now: Instant) -> Option<Duration> {
        match self.accounts.get(&self.account(user, source)) {
            None => Some(Duration::ZERO),
            Some(Account { period: (end, MAX_FAILURES..), .. }) if now < *end => None,
            Some(account) => Some(account.paid_off.saturating_duration_since(now).saturating_sub(FREE_DEBT)),
        }
    }

    /// As [`Self::delay`], and charges the attempt unless it `is_free` or refused.
    pub(crate) fn admit(
        &mut self,
        user: &str,
        source: IpAddr,
        is_free: bool,
        now: Instant,
    ) -> Option<Duration> {
        let delay = self.delay(user, source, now)?;
        if !is_free {
            let new = Account { paid_off: now, period: (now, 0) };
            let Account { paid_off, period } = self.accounts.entry(self.account(user, source)).or_insert(new);
            *paid_off = (now.max(*paid_off) + INTERVAL).min(now + FREE_DEBT + MAX_DELAY);
            *period = if now < period.0 { (period.0, period.1 + 1) } else { (now + MAX_DELAY, 1) };
        }
        Some(delay)
    }

    /// A source is an IPv4 address, or an IPv6 network of 64 bits, which one machine may own entirely.
    fn account(&self, user: &str, source: IpAddr) -> u64 {
        let source = match source.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address => address,
        };
        self.hasher.hash_one((user, source)) % MAX_ACCOUNTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_failures_are_free_and_a_hundred_end_all_verdicts() {
        let (mut throttle, now, source) =
            (Throttle::default(), Instant::now(), "2001:db8::1".parse().unwrap());
        let delays: Vec<_> =
            (0..101).map(|_| throttle.admit("ann", source, false, now).map(|d| d.as_secs())).collect();
        assert_eq!(
            delays,
            [0, 0, 0, 0, 0, 1, 2].into_iter().chain([3; 93]).map(Some).chain([None]).collect::<Vec<_>>()
        );
        assert_eq!(throttle.admit("ann", source, true, now), None, "a right guess is not told apart");
        assert_eq!(throttle.delay("ann", "2001:db8::2".parse().unwrap(), now), None, "the same network");
        assert_eq!(throttle.admit("ann", source, true, now + 4 * INTERVAL), Some(Duration::ZERO));
        // Two accounts collide once in 65,536 runs; three do not.
        let is_free =
            |user, source: &str| throttle.delay(user, source.parse().unwrap(), now) == Some(Duration::ZERO);
        assert!(is_free("ann", "192.0.2.1") || is_free("ann", "192.0.2.2"));
        assert!(is_free("bob", "2001:db8::1") || is_free("eve", "2001:db8::1"));
    }

    #[test]
    fn clients_with_an_old_password_only_delay_the_right_one() {
        let (mut throttle, start, source) =
            (Throttle::default(), Instant::now(), "192.0.2.1".parse().unwrap());
        for now in (0..1000).map(|attempt| start + attempt * INTERVAL / 30) {
            throttle.admit("ann", source, false, now);
            assert!(throttle.admit("ann", source, true, now).is_some_and(|delay| delay <= MAX_DELAY));
        }
    }

    #[test]
    fn successes_are_never_delayed_by_each_other() {
        let (mut throttle, now, source) = (Throttle::default(), Instant::now(), "192.0.2.1".parse().unwrap());
        assert!((0..1000).all(|_| throttle.admit("ann", source, true, now) == Some(Duration::ZERO)));
    }
}
