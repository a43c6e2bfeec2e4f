//! Generates client calls.
//!
//! There are few keys, so that calls conflict. Values are unique serial numbers, so that each read
//! identifies the write it saw.

use synod_record::{ClientCall, ClientId, ExpectedStreamState, KeySpan, StoreCall, Timed};

use super::{SeedConfig, lease_ids, zookeeper};
use crate::Profile;
use crate::rng::ScriptRng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OpKind {
    Append,
    CompareAndPut,
    Compact,
    Delete,
    DeleteSpan,
    Get,
    GetAll,
    GetSpan,
    Lock,
    Put,
    PutBoth,
    PutIfSpan,
    ReadBackward,
    ReadNext,
    ReadStream,
    Watch,
    WatchSpan,
}

pub(super) fn calls(
    config: &SeedConfig,
    operations: Option<u32>,
    rng: &mut ScriptRng,
) -> Vec<Timed<ClientCall>> {
    let sampled_operations = match config.profile {
        Profile::Liveness | Profile::MultiPaxos => rng.log_uniform_u32(20, 200),
        Profile::Byzantine | Profile::ByzantineStore | Profile::Paxos => rng.log_uniform_u32(2, 60),
        Profile::Copies
        | Profile::Disk
        | Profile::Keyspace
        | Profile::Membership
        | Profile::Safety
        | Profile::Snapshots
        | Profile::Storage
        | Profile::Strangers
        | Profile::Streams => rng.log_uniform_u32(50, 1200),
        Profile::ZooKeeper => rng.log_uniform_u32(50, 800),
    };
    let operations = operations.unwrap_or(sampled_operations);
    if config.profile == Profile::ZooKeeper {
        return zookeeper::calls(config, operations, rng);
    }
    let key_count = rng.uniform_u32(1, 8);
    let retry_percent = *rng.pick(&[0, 50, 100, 100]);
    let is_bursty = rng.percent(30);
    let mut last_serial = 0;
    let (clients, mut calls) = dedicated_clients(config, &mut last_serial, rng);
    calls.truncate(operations as usize / 2);
    let operations = operations - u32::try_from(calls.len()).expect("at most half of `operations`");
    for client in 0..clients {
        let call_count = operations / clients + u32::from(client < operations % clients);
        let mut workload = ClientWorkload {
            config,
            client,
            key_count,
            weights: op_weights(config, rng),
            retries: rng.percent(retry_percent),
            lease_count: 0,
            holds_lock: false,
            last_serial: &mut last_serial,
        };
        workload.generate(call_count, is_bursty, &mut calls, rng);
    }
    calls.sort_by_key(|call: &Timed<ClientCall>| call.at_us);
    calls
}

/// Generates calls for the last clients, which have a dedicated role in some profiles. Returns the
/// number of remaining clients, and the calls.
fn dedicated_clients(
    config: &SeedConfig,
    last_serial: &mut u64,
    rng: &mut ScriptRng,
) -> (u32, Vec<Timed<ClientCall>>) {
    match config.profile {
        Profile::Keyspace if config.clients > lease_ids::CLIENTS => {
            let regular_clients = config.clients - lease_ids::CLIENTS;
            (regular_clients, lease_ids::calls(config, regular_clients, last_serial, rng))
        }
        Profile::Snapshots => {
            // Each client keeps one watch open, so it is still connected when its member falls
            // behind and installs a snapshot.
            let regular_clients = config.clients.div_ceil(2);
            let watch = |client| {
                let call = StoreCall::Watch { credit: rng.uniform_u32(1, 16), span: None };
                Timed {
                    at_us: config.election_timeout_us,
                    item: ClientCall { client, call, retries: true },
                }
            };
            (regular_clients, (regular_clients..config.clients).map(watch).collect())
        }
        _ => (config.clients, Vec::new()),
    }
}

/// Samples one client's weight for each kind of call. Many clients use only a few kinds.
fn op_weights(config: &SeedConfig, rng: &mut ScriptRng) -> Vec<(OpKind, u32)> {
    let profile = config.profile;
    if profile.is_paxos() {
        return vec![(OpKind::Put, 1)];
    }
    if rng.percent(8) {
        // A watch-only client.
        return vec![(OpKind::Watch, 1)];
    }
    let all = [
        (OpKind::CompareAndPut, 6),
        (OpKind::Delete, 4),
        (OpKind::Get, 10),
        (OpKind::GetAll, 4),
        (OpKind::Lock, 3),
        (OpKind::Put, 10),
        (OpKind::PutBoth, 3),
    ];
    let mut kinds: Vec<(OpKind, u32)> =
        all.into_iter().map(|(kind, weight)| (kind, weight * rng.uniform_u32(0, 3))).collect();
    kinds.push((OpKind::Compact, u32::from(rng.percent(25))));
    kinds.push((OpKind::Watch, *rng.pick(&[0, 0, 1, 4])));
    kinds.push((OpKind::Put, 1));
    if profile == Profile::Keyspace {
        kinds.push((OpKind::Compact, rng.uniform_u32(0, 2)));
        kinds.push((OpKind::DeleteSpan, rng.uniform_u32(0, 3)));
        kinds.push((OpKind::GetSpan, 10 * rng.uniform_u32(0, 3)));
        kinds.push((OpKind::PutIfSpan, 6 * rng.uniform_u32(0, 3)));
        kinds.push((OpKind::WatchSpan, *rng.pick(&[0, 1, 4])));
    }
    if config.has_streams {
        kinds.push((OpKind::Append, 20 * rng.uniform_u32(1, 5)));
        kinds.push((OpKind::ReadBackward, 5 * rng.uniform_u32(0, 3)));
        kinds.push((OpKind::ReadNext, 10 * rng.uniform_u32(0, 3)));
        kinds.push((OpKind::ReadStream, 10 * rng.uniform_u32(0, 3)));
    }
    kinds
}

/// Generates one client's calls.
struct ClientWorkload<'a> {
    config: &'a SeedConfig,
    client: ClientId,
    key_count: u32,
    weights: Vec<(OpKind, u32)>,
    retries: bool,
    /// Number of leases requested so far.
    lease_count: u32,
    /// Whether the client expects to hold a lock under its newest lease.
    holds_lock: bool,
    last_serial: &'a mut u64,
}

impl ClientWorkload<'_> {
    fn generate(
        &mut self,
        count: u32,
        is_bursty: bool,
        calls: &mut Vec<Timed<ClientCall>>,
        rng: &mut ScriptRng,
    ) {
        let end = self.config.workload_end_us;
        let is_paxos = self.config.profile == Profile::Paxos;
        let start_max = self.config.election_timeout_us * if is_paxos { 1 } else { 2 };
        let start = rng.uniform(0, start_max);
        let mut mean_gap_us = (end - start) / u64::from(count + 1);
        if is_paxos {
            // Paxos decides only one value, and later calls test nothing, so issue them early.
            mean_gap_us /= 8;
        }
        let mut at = start;
        let mut burst_remaining = 0;
        for _ in 0..count {
            if burst_remaining > 0 {
                burst_remaining -= 1;
            } else if is_bursty {
                burst_remaining = rng.uniform(1, 12);
                at += rng.exponential(mean_gap_us * (burst_remaining + 1));
            } else {
                at += rng.exponential(mean_gap_us);
            }
            let call = self.next_call(rng);
            let client_call = ClientCall { client: self.client, call, retries: self.retries };
            calls.push(Timed { at_us: at.min(end), item: client_call });
        }
    }

    fn next_call(&mut self, rng: &mut ScriptRng) -> StoreCall {
        let key = rng.uniform_u32(0, self.key_count - 1);
        // The other reads are serializable: they may be stale, and a separate oracle checks them.
        let linearizable = rng.percent(80);
        match rng.weighted(&self.weights).expect("every client puts") {
            OpKind::Append => self.append(key, rng),
            OpKind::CompareAndPut => StoreCall::CompareAndPut { key, serial: self.next_serial() },
            OpKind::Compact => StoreCall::Compact { keep: rng.log_uniform(1, 200) },
            OpKind::Delete => StoreCall::Delete { key },
            OpKind::DeleteSpan => StoreCall::DeleteSpan { span: self.sample_span(rng) },
            OpKind::Get => StoreCall::Get { key, linearizable },
            OpKind::GetAll => StoreCall::GetAll { linearizable },
            OpKind::GetSpan => self.read_span(linearizable, rng),
            OpKind::Lock => self.next_lock_call(rng),
            OpKind::Put => StoreCall::Put { key, serial: self.next_serial() },
            OpKind::PutBoth if self.key_count > 1 => {
                let second = (key + rng.uniform_u32(1, self.key_count - 1)) % self.key_count;
                StoreCall::PutBoth { first: key, second, serial: self.next_serial() }
            }
            OpKind::PutBoth => StoreCall::Put { key, serial: self.next_serial() },
            OpKind::PutIfSpan => StoreCall::PutIfSpanUnchanged {
                span: self.sample_span(rng),
                key,
                serial: self.next_serial(),
            },
            OpKind::ReadBackward => StoreCall::ReadStreamBackward {
                stream: key,
                bytes_max: rng.log_uniform_u32(1, 4 << 10),
                linearizable,
            },
            OpKind::ReadNext => StoreCall::ReadAllStreams {
                bytes_max: rng.log_uniform_u32(1, 16 << 10),
                linearizable,
            },
            OpKind::ReadStream => StoreCall::ReadStream {
                stream: key,
                bytes_max: rng.log_uniform_u32(1, 4 << 10),
                linearizable,
            },
            OpKind::Watch => StoreCall::Watch { credit: rng.uniform_u32(1, 16), span: None },
            OpKind::WatchSpan => StoreCall::Watch {
                credit: rng.uniform_u32(1, 16),
                span: Some(self.sample_span(rng)),
            },
        }
    }

    /// Samples a key span. Most end at a key that clients write; some are empty or inverted.
    fn sample_span(&self, rng: &mut ScriptRng) -> KeySpan {
        let start = rng.uniform_u32(0, self.key_count - 1);
        let end_min = if rng.percent(90) { start + 1 } else { 0 };
        KeySpan { start, end: rng.uniform_u32(end_min, self.key_count) }
    }

    /// Generates a range read. Some read at a compacted revision, and a few at a future one.
    fn read_span(&self, linearizable: bool, rng: &mut ScriptRng) -> StoreCall {
        let offset = match rng.uniform(0, 9) {
            0..=3 => None,
            4 => Some(i64::from(rng.uniform_u32(0, 3))),
            _ => Some(-i64::from(rng.log_uniform_u32(1, 256))),
        };
        let limit = rng.percent(25).then(|| rng.uniform_u32(1, 3) as usize);
        StoreCall::GetSpan { span: self.sample_span(rng), offset, limit, linearizable }
    }

    fn append(&mut self, stream: u32, rng: &mut ScriptRng) -> StoreCall {
        let expect = *rng.pick(&[
            ExpectedStreamState::Anything,
            ExpectedStreamState::Anything,
            ExpectedStreamState::New,
            ExpectedStreamState::NoUnreadOfSameKind,
            ExpectedStreamState::NoUnreadOfSameKind,
            ExpectedStreamState::Revision,
            ExpectedStreamState::Revision,
        ]);
        let count = if rng.percent(70) { 1 } else { rng.uniform_u32(0, 5) };
        let is_once = rng.percent(50) || expect == ExpectedStreamState::New;
        StoreCall::Append {
            stream,
            serial: self.next_serial(),
            count,
            expect,
            has_dedup_key: is_once,
            duplicate_at: (self.config.profile == Profile::Streams && rng.percent(25))
                .then(|| rng.uniform_u32(0, count)),
        }
    }

    /// Generates the next call of a lock's lifecycle: grant, lock, renew, unlock or revoke.
    fn next_lock_call(&mut self, rng: &mut ScriptRng) -> StoreCall {
        // Each client has its own range of lease names.
        let lease = self.client * 1000 + self.lease_count;
        let key = rng.uniform_u32(0, 1);
        match rng.uniform(0, 9) {
            _ if self.lease_count == 0 => self.grant_lease(rng),
            0 => self.grant_lease(rng),
            1 => {
                self.holds_lock = false;
                StoreCall::LeaseRevoke { lease }
            }
            2..=4 if self.holds_lock => StoreCall::LeaseKeepAlive { lease },
            5 | 6 if self.holds_lock => {
                self.holds_lock = false;
                StoreCall::Unlock { key }
            }
            _ => {
                self.holds_lock = true;
                StoreCall::Lock { key, lease, serial: self.next_serial() }
            }
        }
    }

    fn grant_lease(&mut self, rng: &mut ScriptRng) -> StoreCall {
        self.lease_count += 1;
        self.holds_lock = false;
        let ttl_ms = rng.log_uniform(1, 20) * self.config.election_timeout_us / 1000;
        StoreCall::LeaseGrant {
            lease: self.client * 1000 + self.lease_count,
            ttl_ms: ttl_ms.max(1),
        }
    }

    fn next_serial(&mut self) -> u64 {
        *self.last_serial += 1;
        *self.last_serial
    }
}
