//! A keyed rate limiter with bounded memory, using the generic cell rate algorithm (GCRA).
//!
//! Each key stores the time at which its burst is fully restored. A full table forgets the half of
//! its keys that are furthest from their limit. New keys are therefore always admitted, and do not
//! displace keys that are being refused.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use synod_spec::RateLimit;

const KEYS_MAX: usize = 1 << 16;

#[derive(Debug)]
pub struct RateLimiter {
    /// The time that restores one request.
    interval_ns: u64,
    /// The time that restores the whole burst.
    burst_ns: u64,
    keys: BTreeMap<u64, KeyUsage>,
}

/// Ordered by the importance of remembering the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct KeyUsage {
    was_refused: bool,
    restored_at_ns: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateDecision {
    pub is_allowed: bool,
    /// The number of further requests that may arrive at once.
    pub remaining: u64,
    /// The seconds until the burst is restored or, if none of it remains, until the next request
    /// is allowed.
    pub reset_secs: u64,
}

impl RateLimiter {
    #[must_use]
    pub fn new(rate: &RateLimit) -> Self {
        let interval_ns = nanos(rate.period).div_ceil(rate.limit.max(1).into()).max(1);
        let burst_ns = interval_ns.saturating_mul(rate.burst.into()).min(u64::MAX / 2);
        Self { interval_ns, burst_ns, keys: BTreeMap::new() }
    }

    /// Counts a request if it is allowed. `key` is a hash that clients cannot predict, and `now`
    /// never decreases.
    pub fn acquire(&mut self, key: u64, now: Duration) -> RateDecision {
        let now = nanos(now);
        if self.keys.len() >= KEYS_MAX {
            self.evict(now);
        }
        let usage = self.keys.entry(key).or_default();
        let mut used = usage.restored_at_ns.saturating_sub(now);
        let is_allowed = used + self.interval_ns <= self.burst_ns;
        usage.was_refused = !is_allowed || usage.was_refused && used > 0;
        if is_allowed {
            used += self.interval_ns;
            usage.restored_at_ns = now + used;
        }
        let remaining = self.burst_ns.saturating_sub(used) / self.interval_ns;
        let reset = if remaining == 0 { used + self.interval_ns - self.burst_ns } else { used };
        RateDecision { is_allowed, remaining, reset_secs: reset.div_ceil(1_000_000_000) }
    }

    /// Takes back an allowed request that another limit has refused.
    pub fn refund(&mut self, key: u64) {
        if let Some(usage) = self.keys.get_mut(&key) {
            usage.restored_at_ns = usage.restored_at_ns.saturating_sub(self.interval_ns);
        }
    }

    #[cold]
    fn evict(&mut self, now: u64) {
        let keys = std::mem::take(&mut self.keys).into_iter();
        let mut active: Vec<_> = keys.filter(|(_, usage)| usage.restored_at_ns > now).collect();
        if active.len() > KEYS_MAX / 2 {
            active.select_nth_unstable_by(KEYS_MAX / 2, |a, b| b.1.cmp(&a.1));
            active.truncate(KEYS_MAX / 2);
        }
        self.keys = active.into_iter().collect();
    }
}

/// Returns the address that identifies a client. One IPv6 client usually controls a whole /64.
#[must_use]
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use synod_spec::RateKey;

    use super::*;

    fn per_minute(limit: u32, burst: u32) -> RateLimiter {
        let period = Duration::from_secs(60);
        RateLimiter::new(&RateLimit { limit, period, burst, by: RateKey::Address })
    }

    proptest! {
        #[test]
        fn agrees_with_a_token_bucket(burst in 1..6u32, gaps in prop::collection::vec(0..15u64, 0..99)) {
            // The bucket gains one token per second, and a request costs ten.
            let mut limiter = per_minute(6, burst);
            let capacity = u64::from(burst) * 10;
            let (mut now, mut tokens) = (0, capacity);
            for gap in gaps {
                now += gap;
                tokens = capacity.min(tokens + gap);
                let is_allowed = tokens >= 10;
                tokens -= if is_allowed { 10 } else { 0 };
                let reset_secs = if tokens < 10 { 10 - tokens } else { capacity - tokens };
                let expected = RateDecision { is_allowed, remaining: tokens / 10, reset_secs };
                prop_assert_eq!(limiter.acquire(1, Duration::from_secs(now)), expected);
            }
        }
    }

    #[test]
    fn a_million_keys_are_admitted_in_bounded_memory_and_reset_no_refused_key() {
        // With a burst of one, every later key is as exhausted as the refused one.
        let mut limiter = per_minute(1, 1);
        while limiter.acquire(0, Duration::ZERO).is_allowed {}
        for key in 1..=1_000_000 {
            assert!(limiter.acquire(key, Duration::from_micros(key)).is_allowed);
            assert!(limiter.keys.len() <= KEYS_MAX);
        }
        assert!(!limiter.acquire(0, Duration::from_secs(2)).is_allowed);
    }
}
