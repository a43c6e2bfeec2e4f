//! Generates calls for two clients that reuse a few lease ids and race with lease expiry.
//!
//! The *holder* acquires a lease with a chosen id and attaches a key. The *revoker* revokes the
//! lease while the holder acquires the id again. If both requests are in the log when the leader's
//! expiry timer fires, the expiry of the old lease is applied after the grant of the new one, and
//! must not end the new one. That window is one commit long, so calls at random times would miss
//! it.

use synod_record::{ClientCall, ClientId, Key, Serial, StoreCall, Timed};

use super::SeedConfig;
use crate::rng::ScriptRng;

pub(super) const CLIENTS: u32 = 2;

/// Lease `id` uses the lock key `FIRST_LOCK + id`, which is distinct from other clients' locks.
const FIRST_LOCK: Key = 100;

/// Generates the calls of `holder` and of the revoker, `holder + 1`, sorted by time.
pub(super) fn calls(
    config: &SeedConfig,
    holder: ClientId,
    last_serial: &mut Serial,
    rng: &mut ScriptRng,
) -> Vec<Timed<ClientCall>> {
    let (id_count, retries) = (rng.uniform_u32(1, 4), rng.percent(50));
    let mut workload =
        LeaseWorkload { config, holder, id_count, retries, last_serial, calls: Vec::new() };
    for id in 1..=id_count {
        let mut at = config.election_timeout_us * 2 + rng.uniform(0, 1_000_000);
        while at < config.workload_end_us {
            at = workload.schedule_lease(id, at, rng);
        }
    }
    let mut calls = workload.calls;
    calls.retain(|call| call.at_us <= config.workload_end_us);
    calls.sort_by_key(|call| call.at_us);
    calls
}

struct LeaseWorkload<'a> {
    config: &'a SeedConfig,
    holder: ClientId,
    id_count: u32,
    retries: bool,
    last_serial: &'a mut Serial,
    calls: Vec<Timed<ClientCall>>,
}

impl LeaseWorkload<'_> {
    /// Schedules one lease from grant to end. Returns the time at which to claim the id again.
    fn schedule_lease(&mut self, id: u32, at: u64, rng: &mut ScriptRng) -> u64 {
        // The store's minimum TTL is one second.
        let ttl_ms = rng.uniform(1000, 1500);
        let (holder, ttl_us) = (self.holder, ttl_ms * 1000);
        self.push(at, holder, StoreCall::LeaseGrantWithId { id, ttl_ms });
        // Occasionally take over another lease's key.
        let key = FIRST_LOCK + if rng.percent(20) { rng.uniform_u32(1, self.id_count) } else { id };
        let serial = self.attach(at + rng.uniform(0, ttl_us / 2), key, id);
        if rng.percent(10) {
            self.push(at + ttl_us * 3 / 4, holder, StoreCall::LeaseGrantWithId { id, ttl_ms });
        }
        let end = at + ttl_us + self.commit_delay(rng);
        match rng.uniform(0, 9) {
            0..=5 => {
                self.push(end, holder + 1, StoreCall::LeaseRevokeIf { id, key, holder, serial });
                end + self.commit_delay(rng) / 4
            }
            6..=8 => {
                self.push(end, holder, StoreCall::LeaseKeepAlive { lease: id });
                end + rng.uniform(ttl_us / 2, ttl_us * 3 / 2)
            }
            _ => {
                self.attach(end + ttl_us / 8, key, id);
                end + ttl_us / 4
            }
        }
    }

    fn attach(&mut self, at: u64, key: Key, id: u32) -> Serial {
        *self.last_serial += 1;
        let serial = *self.last_serial;
        self.push(at, self.holder, StoreCall::PutWithLease { key, id, serial });
        serial
    }

    /// Samples a delay of about one commit.
    fn commit_delay(&self, rng: &mut ScriptRng) -> u64 {
        rng.log_uniform(100, self.config.election_timeout_us / 20)
    }

    fn push(&mut self, at_us: u64, client: ClientId, call: StoreCall) {
        self.calls.push(Timed { at_us, item: ClientCall { client, call, retries: self.retries } });
    }
}
