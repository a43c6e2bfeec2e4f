//! Makes the server's calls to the store and feeds its mirror, as `fronts/zookeeper` does.
//!
//! The store's responses reach the server after random delays, because the real driver's tasks run
//! in any order. The mirror may therefore be behind or ahead of a reply.

use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;
use std::time::Duration;

use synod_base::{ClientId, LeaseId, MemberId, Time, Xoshiro256};
use synod_keyspace::{Command, CommandOutcome, KeyRange, RangeRequest};
use synod_replica::{Error, MachineResponse};
use synod_znode::{TreeCommand, keys};
use synod_zookeeper::{CallToken, ServerOptions, StoreCall, StoreReply, TICK, ZooKeeperServer};

use super::PeerMessage;
use crate::keyed_rng::{RngDomain, exponential};
use crate::node::NodeSetup;
use crate::store::calls::KEYSPACE;
use crate::store::wire::{SimRequest, SimRequestBody, SimResponse, SimResponseBody};

const ENTRIES_MAX: usize = 2;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The time that a renewal may take to find the leader.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(7);
const WATCH_CREDIT: u32 = 8;
/// The probability that the watch fails instead of delivering a batch.
const WATCH_FAILURE_PPM: u32 = 3_000;
/// Each start of a member picks one as the mean delay of the store's responses.
const RESPONSE_DELAYS_US: [u64; 4] = [0, 100, 2_000, 20_000];

#[derive(Debug)]
pub(super) struct FrontDriver {
    pub(super) server: ZooKeeperServer,
    /// Messages to the leader, which the member sends at its next flush.
    pub(super) forwarded: Vec<(MemberId, PeerMessage)>,
    requests: Vec<SimRequest>,
    calls: BTreeMap<u64, PendingCall>,
    /// The commands for the next entry.
    commands: Vec<(CallToken, TreeCommand)>,
    timers: BTreeMap<(Time, u64), DriverEvent>,
    /// Unique across restarts, because a peer's reply may arrive late.
    last_id: u64,
    /// The call of the watch that feeds the mirror.
    watch: Option<u64>,
    /// The delivery time of the newest batch. Batches stay in order.
    last_batch_at: Time,
    delay_mean_us: u64,
    rng: Xoshiro256,
}

#[derive(Debug)]
enum PendingCall {
    Entry(Vec<CallToken>),
    Listing,
    Renewal {
        token: CallToken,
        lease: LeaseId,
        deadline: Time,
    },
    /// A lease grant, or a read of the revision.
    Single(CallToken),
    Watch,
}

#[derive(Debug)]
enum DriverEvent {
    List,
    Renew { call: u64 },
    Response(SimResponse),
    Tick,
}

impl FrontDriver {
    pub(super) fn new(setup: &NodeSetup<'_>, now: Time) -> Self {
        let mut rng = setup.rngs.rng(RngDomain::FrontDelay, setup.member.get(), setup.start_count);
        let options = ServerOptions { digest: |_| String::new(), super_digest: None };
        let mut driver = Self {
            server: ZooKeeperServer::new(options),
            forwarded: Vec::new(),
            requests: Vec::new(),
            calls: BTreeMap::new(),
            commands: Vec::new(),
            timers: BTreeMap::new(),
            last_id: setup.start_count << 32,
            watch: None,
            last_batch_at: now,
            delay_mean_us: RESPONSE_DELAYS_US[crate::storage_faults::random_index(&mut rng, 4)],
            rng,
        };
        driver.schedule(now, DriverEvent::List);
        driver.schedule(now + TICK, DriverEvent::Tick);
        driver
    }

    pub(super) fn next_timeout(&self) -> Option<Time> {
        let next_timer = self.timers.first_key_value().map(|((at, _), _)| *at);
        if self.server.has_calls() { Some(Time::ZERO) } else { next_timer }
    }

    /// Does all work that is due, and returns the requests for the local store.
    pub(super) fn run(&mut self, now: Time, wall: Time) -> Vec<SimRequest> {
        while let Some(timer) = self.timers.first_entry().filter(|timer| timer.key().0 <= now) {
            match timer.remove() {
                DriverEvent::List => self.start(PendingCall::Listing, read(KeyRange::all())),
                DriverEvent::Renew { call } => self.try_renewal(now, call),
                DriverEvent::Response(response) => self.on_response(now, response),
                DriverEvent::Tick => {
                    self.server.on_tick(now, wall.as_nanos() / 1_000_000);
                    self.schedule(now + TICK, DriverEvent::Tick);
                }
            }
        }
        for (token, call) in self.server.take_calls() {
            self.on_call(now, token, call);
        }
        let entries = self.calls.values().filter(|call| matches!(call, PendingCall::Entry(_)));
        if !self.commands.is_empty() && entries.count() < ENTRIES_MAX {
            let (tokens, commands) = self.commands.drain(..).unzip();
            let command = Command::Tree { keyspace: KEYSPACE, commands };
            self.start(PendingCall::Entry(tokens), propose(command));
        }
        mem::take(&mut self.requests)
    }

    pub(super) fn queue_response(&mut self, now: Time, response: SimResponse) {
        let mut at = now + Duration::from_micros(exponential(&mut self.rng, self.delay_mean_us));
        if !matches!(response.body, SimResponseBody::Result(_)) {
            at = at.max(self.last_batch_at);
            self.last_batch_at = at;
        }
        self.schedule(at, DriverEvent::Response(response));
    }

    pub(super) fn finish_renewal(&mut self, now: Time, call: u64, succeeded: bool) {
        if let Some(PendingCall::Renewal { token, lease, .. }) = self.calls.remove(&call) {
            let reply = if succeeded { StoreReply::Lease(lease) } else { StoreReply::Failed };
            self.server.on_reply(now, token, reply);
        }
    }

    fn on_call(&mut self, now: Time, token: CallToken, call: StoreCall) {
        match call {
            StoreCall::Apply { command, .. } => self.commands.push((token, command)),
            StoreCall::GrantLease(ttl) => {
                let command = Command::LeaseGrant { id: LeaseId::new(0), ttl };
                self.start(PendingCall::Single(token), propose(command));
            }
            StoreCall::ReadRevision => {
                self.start(PendingCall::Single(token), read(KeyRange::key(keys::SESSIONS)));
            }
            StoreCall::RenewLease(lease) => {
                let (call, deadline) = (self.next_id(), now + RENEWAL_TIMEOUT);
                self.calls.insert(call, PendingCall::Renewal { token, lease, deadline });
                self.try_renewal(now, call);
            }
        }
    }

    fn try_renewal(&mut self, now: Time, call: u64) {
        let Some(&PendingCall::Renewal { lease, deadline, .. }) = self.calls.get(&call) else {
            return;
        };
        if now >= deadline {
            return self.finish_renewal(now, call, false);
        }
        self.send(call, SimRequestBody::KeepAlive { lease });
        self.schedule(now + RETRY_INTERVAL, DriverEvent::Renew { call });
    }

    fn on_response(&mut self, now: Time, SimResponse { request_id: call, body }: SimResponse) {
        match body {
            SimResponseBody::Batch { batch_index, events, revision } => {
                if self.watch == Some(call) && self.rng.chance(WATCH_FAILURE_PPM) {
                    self.restart_watch(now + RETRY_INTERVAL);
                }
                if self.watch == Some(call) {
                    self.server.on_events(now, &events, revision);
                }
                let consumed = batch_index + 1;
                self.send(call, SimRequestBody::Credit { consumed, is_ping: false });
            }
            SimResponseBody::Ended { .. } if self.watch == Some(call) => self.restart_watch(now),
            SimResponseBody::Result(result) => self.on_result(now, call, *result),
            _ => {}
        }
    }

    fn restart_watch(&mut self, at: Time) {
        self.watch = None;
        self.schedule(at, DriverEvent::List);
    }

    fn on_result(&mut self, now: Time, call: u64, result: Result<MachineResponse, Error>) {
        if let Some(&PendingCall::Renewal { lease, .. }) = self.calls.get(&call) {
            if let Some(succeeded) = renewal_outcome(&result) {
                self.finish_renewal(now, call, succeeded);
            } else if let Err(Error::NotLeader { leader: Some(leader) }) = result {
                self.forwarded.push((leader, PeerMessage::Renew { call, lease }));
            }
            return;
        }
        match (self.calls.remove(&call), result) {
            (Some(PendingCall::Entry(tokens)), result) => {
                let mut results = match result.ok().and_then(command_outcome) {
                    Some(CommandOutcome::Tree(results)) => results.into_iter(),
                    _ => Vec::new().into_iter(),
                };
                for token in tokens {
                    let reply = results.next().map_or(StoreReply::Failed, StoreReply::Applied);
                    self.server.on_reply(now, token, reply);
                }
            }
            (Some(PendingCall::Listing), Ok(MachineResponse::Range(listing))) => {
                let from = listing.revision.next();
                self.server.on_snapshot(listing.kvs, listing.revision);
                let watch = SimRequestBody::Watch { from, credit: WATCH_CREDIT, span: None };
                self.start(PendingCall::Watch, watch);
                self.watch = Some(self.last_id);
            }
            (Some(PendingCall::Listing | PendingCall::Watch), Err(_)) => {
                self.restart_watch(now + RETRY_INTERVAL);
            }
            (Some(PendingCall::Single(token)), Ok(MachineResponse::Range(found))) => {
                self.server.on_reply(now, token, StoreReply::Revision(found.revision));
            }
            (Some(PendingCall::Single(token)), result) => {
                let reply = match result.ok().and_then(command_outcome) {
                    Some(CommandOutcome::LeaseGranted(lease)) => StoreReply::Lease(lease.id),
                    _ => StoreReply::Failed,
                };
                self.server.on_reply(now, token, reply);
            }
            _ => {}
        }
    }

    fn start(&mut self, call: PendingCall, body: SimRequestBody) {
        let id = self.next_id();
        self.calls.insert(id, call);
        self.send(id, body);
    }

    fn send(&mut self, request_id: u64, body: SimRequestBody) {
        self.requests.push(SimRequest { request_id, body });
    }

    fn schedule(&mut self, at: Time, event: DriverEvent) {
        let id = self.next_id();
        self.timers.insert((at, id), event);
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

/// Returns whether a renewal succeeded, or `None` if it must be retried.
pub(super) fn renewal_outcome(result: &Result<MachineResponse, Error>) -> Option<bool> {
    (!matches!(result, Err(Error::NotLeader { .. }))).then_some(result.is_ok())
}

fn command_outcome(response: MachineResponse) -> Option<CommandOutcome> {
    if let MachineResponse::Applied(effects) = response { Some(effects.outcome) } else { None }
}

fn propose(command: Command) -> SimRequestBody {
    SimRequestBody::Propose { session: ClientId::new(0), sequence: 0, command: Rc::new(command) }
}

fn read(range: KeyRange) -> SimRequestBody {
    let request = Box::new(RangeRequest::new(KEYSPACE, range));
    SimRequestBody::Read { request, is_linearizable: true }
}
