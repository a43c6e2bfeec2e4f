//! Checks that a lock has only one holder, by the simulator's clock, while its lease is guaranteed
//! to live.
//!
//! A client knows only when it sent a keep-alive, not when it arrived. The lease is therefore
//! guaranteed for its TTL from the send time, reduced by the drift of the fastest clock (Gray and
//! Cheriton, "Leases", 1989). During that time the lock's key must stay, unless the client releases
//! it. Afterward, only the *fencing token* protects the resource. The token is the lock's create
//! revision, and must increase.
//!
//! After healing, the keys of leases that are no longer renewed must be deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::{LeaseId, Revision, Time};
use synod_record::{
    CallOutcome, ClientId, EndState, FIRST_LOCK_KEY, Key, LeaseName, Observation, OpId, StoreCall,
    key_name,
};

use crate::calls::TrackedCall;
use crate::oracle::{Oracle, OracleContext, OracleError};
use crate::truth::RevisionChange;

/// The extra time allowed for proposing, committing and applying an expiry.
const EXPIRY_SLACK: Duration = Duration::from_secs(10);

/// Tracks leases and their locks.
#[derive(Debug, Default)]
pub(crate) struct LeaseOracle {
    leases: BTreeMap<LeaseId, TrackedLease>,
    ids_by_name: BTreeMap<(ClientId, LeaseName), LeaseId>,
    /// The clients that believe they hold each lock.
    holders: BTreeMap<Key, Vec<LockHolder>>,
    /// The highest token issued for each lock.
    tokens: BTreeMap<Key, Revision>,
    /// For each `Lock` call, the highest token at its invocation and its lease.
    lock_calls: BTreeMap<OpId, (Revision, Option<LeaseId>)>,
    /// For each client and lock, the highest token that the client may have released.
    released_tokens: BTreeMap<(ClientId, Key), Revision>,
    /// The time of the last leader change, which restarts every lease's TTL.
    leader_changed_at: Time,
}

/// A lease as its client knows it.
#[derive(Clone, Copy, Debug)]
struct TrackedLease {
    client: ClientId,
    /// The lease is guaranteed to live until this time.
    alive_until: Time,
    /// The last time that a renewal may have reached a member.
    renewed_at: Time,
    ttl: Duration,
    /// Whether its client has requested the revocation.
    is_revoked: bool,
}

#[derive(Clone, Copy, Debug)]
struct LockHolder {
    client: ClientId,
    lease: Option<LeaseId>,
    token: Revision,
}

impl Oracle for LeaseOracle {
    const NAME: &'static str = "locks";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        match observation {
            Observation::Invoked { client, op, call } => {
                self.on_invoked(cx, *client, *op, call);
                Ok(())
            }
            Observation::Returned { op: id, outcome, .. } => {
                let Some(op) = cx.calls.get(*id) else { return Ok(()) };
                self.on_returned(cx, *id, op, outcome)
            }
            _ => Ok(()),
        }
    }

    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &crate::cluster::MemberView<'_>,
    ) -> Result<(), OracleError> {
        if view.became_leader() {
            self.leader_changed_at = cx.now;
        }
        Ok(())
    }

    /// Checks that a lock's key is not deleted while its lease is guaranteed to live.
    fn check_revision(
        &mut self,
        cx: &OracleContext<'_>,
        change: &RevisionChange,
    ) -> Result<(), OracleError> {
        let before = Revision::new(change.revision.get().saturating_sub(1));
        for event in &change.events {
            if event.key < FIRST_LOCK_KEY || event.serial.is_some() {
                continue;
            }
            let Some((token, lock)) = cx.truth.version(event.key, before) else { continue };
            let Some(lease) = lock.lease.and_then(|id| self.leases.get(&id)) else { continue };
            let client = lease.client;
            let is_released = lease.is_revoked || self.has_released(client, event.key, token);
            if !is_released && lease.alive_until > cx.now {
                return Err(OracleError::client(
                    client,
                    format!(
                        "{} of c{client} was deleted at revision {}, at {}, while its lease was \
                         alive until {} at least",
                        key_name(event.key),
                        change.revision,
                        cx.now,
                        lease.alive_until,
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Checks that the locks of expired leases are gone.
    fn finish(&mut self, cx: &OracleContext<'_>, end: &EndState) -> Result<(), OracleError> {
        if !end.converged {
            return Ok(());
        }
        let newest = cx.truth.newest();
        for read in end.members.iter().flat_map(|member| &member.reads) {
            let Some((_, lock)) = cx.truth.version(read.key, newest) else { continue };
            let Some(lease) = lock.lease.and_then(|id| self.leases.get(&id)) else { continue };
            // The slowest clock lets a lease live longer.
            let lifetime_max = lease.ttl * 2 + EXPIRY_SLACK;
            if lease.renewed_at.max(self.leader_changed_at) + lifetime_max < cx.now {
                return Err(OracleError::client(
                    lease.client,
                    format!(
                        "{} still exists at {}, but its lease was last renewed at {}",
                        key_name(read.key),
                        cx.now,
                        lease.renewed_at
                    ),
                ));
            }
        }
        Ok(())
    }
}

impl LeaseOracle {
    fn on_invoked(&mut self, cx: &OracleContext<'_>, client: ClientId, id: OpId, call: &StoreCall) {
        match *call {
            StoreCall::LeaseRevoke { lease } => {
                if let Some(lease) = self.lease_mut(client, lease) {
                    lease.is_revoked = true;
                }
            }
            StoreCall::Lock { key, lease, .. } => {
                let token = self.tokens.get(&key).copied().unwrap_or_default();
                let lease = self.ids_by_name.get(&(client, lease)).copied();
                self.lock_calls.insert(id, (token, lease));
            }
            StoreCall::Unlock { key } => {
                if let Some(holders) = self.holders.get_mut(&key) {
                    holders.retain(|holder| holder.client != client);
                }
                // A delayed unlock may also release a later acquisition, so assume that it covers
                // every token until its response arrives.
                self.released_tokens
                    .insert((client, FIRST_LOCK_KEY + key), Revision::new(u64::MAX));
            }
            StoreCall::LeaseKeepAlive { lease } => {
                let now = cx.now;
                if let Some(lease) = self.lease_mut(client, lease) {
                    lease.renewed_at = lease.renewed_at.max(now);
                }
            }
            _ => (),
        }
    }

    fn on_returned(
        &mut self,
        cx: &OracleContext<'_>,
        id: OpId,
        op: &TrackedCall,
        outcome: &CallOutcome,
    ) -> Result<(), OracleError> {
        match (&op.call, outcome) {
            (StoreCall::LeaseGrant { lease: name, .. }, CallOutcome::Lease { id, ttl_ms }) => {
                let ttl = Duration::from_millis(*ttl_ms);
                let lease = TrackedLease {
                    client: op.client,
                    alive_until: earliest_expiry(cx, op.invoked_at, ttl),
                    renewed_at: cx.now,
                    ttl,
                    is_revoked: false,
                };
                self.ids_by_name.insert((op.client, *name), LeaseId::new(*id));
                self.leases.insert(LeaseId::new(*id), lease);
            }
            (StoreCall::LeaseKeepAlive { lease: name }, CallOutcome::Lease { id, ttl_ms }) => {
                let ttl = Duration::from_millis(*ttl_ms);
                let expiry = earliest_expiry(cx, op.invoked_at, ttl);
                let is_same_lease =
                    self.ids_by_name.get(&(op.client, *name)) == Some(&LeaseId::new(*id));
                if let Some(lease) =
                    self.leases.get_mut(&LeaseId::new(*id)).filter(|_| is_same_lease)
                {
                    lease.alive_until = lease.alive_until.max(expiry);
                    lease.renewed_at = lease.renewed_at.max(cx.now);
                }
            }
            (StoreCall::LeaseKeepAlive { lease }, _) => {
                // A retry may have arrived at any time until now.
                let now = cx.now;
                if let Some(lease) = self.lease_mut(op.client, *lease) {
                    lease.renewed_at = lease.renewed_at.max(now);
                }
            }
            (StoreCall::Unlock { key }, CallOutcome::Written { revision, .. }) => {
                self.released_tokens.insert((op.client, FIRST_LOCK_KEY + key), *revision);
            }
            (StoreCall::Unlock { key }, CallOutcome::Failed(_)) => {
                self.released_tokens.insert((op.client, FIRST_LOCK_KEY + key), cx.truth.newest());
            }
            (
                StoreCall::Lock { key, .. },
                CallOutcome::Written { revision, succeeded: true, .. },
            ) => {
                return self.on_lock_acquired(cx, id, op, *key, *revision);
            }
            _ => (),
        }
        Ok(())
    }

    fn on_lock_acquired(
        &mut self,
        cx: &OracleContext<'_>,
        id: OpId,
        op: &TrackedCall,
        key: Key,
        token: Revision,
    ) -> Result<(), OracleError> {
        let (previous_token, lease) = self.lock_calls.remove(&id).unwrap_or_default();
        let (client, name) = (op.client, key_name(FIRST_LOCK_KEY + key));
        if token <= previous_token {
            return Err(OracleError::client(
                client,
                format!(
                    "c{client} got {name} with token {token}, but {previous_token} was already \
                     issued"
                ),
            ));
        }
        let newest = self.tokens.entry(key).or_default();
        *newest = token.max(*newest);
        let leases = &self.leases;
        let has_live_lease = |holder: &LockHolder| {
            let lease = holder.lease.and_then(|id| leases.get(&id));
            lease.is_some_and(|lease| !lease.is_revoked && lease.alive_until > cx.now)
        };
        let new_holder = LockHolder { client, lease, token };
        let holders = self.holders.entry(key).or_default();
        holders.retain(|holder| has_live_lease(holder));
        let other = holders.iter().find(|holder| holder.client != client).copied();
        holders.retain(|holder| holder.client != client);
        holders.push(new_holder);
        match other.filter(|_| has_live_lease(&new_holder)) {
            None => Ok(()),
            Some(other) => Err(OracleError::client(
                client,
                format!(
                    "c{client} (token {token}) and c{} (token {}) both hold {name} at {}",
                    other.client, other.token, cx.now
                ),
            )),
        }
    }

    fn has_released(&self, client: ClientId, key: Key, token: Revision) -> bool {
        self.released_tokens
            .get(&(client, key))
            .is_some_and(|released_token| token <= *released_token)
    }

    fn lease_mut(&mut self, client: ClientId, name: LeaseName) -> Option<&mut TrackedLease> {
        let id = self.ids_by_name.get(&(client, name))?;
        self.leases.get_mut(id)
    }
}

/// Returns the earliest time at which a lease may expire if its renewal was sent at `sent_at`.
pub(crate) fn earliest_expiry(cx: &OracleContext<'_>, sent_at: Time, ttl: Duration) -> Time {
    let max_drift_ppm = cx.script.clock.rate_ppm.iter().copied().max().unwrap_or(0).max(0);
    let rate = 1_000_000 + u64::from(max_drift_ppm.unsigned_abs());
    let nanos = u128::from(u64::try_from(ttl.as_nanos()).unwrap_or(u64::MAX)) * 1_000_000;
    let nanos = u64::try_from(nanos / u128::from(rate)).unwrap_or(u64::MAX);
    // Timers count in whole milliseconds.
    sent_at + Duration::from_nanos(nanos.saturating_sub(1_000_000))
}
