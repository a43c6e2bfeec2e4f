//! Checks leases with client-chosen ids, where successive leases share one id.
//!
//! A lease is [guaranteed to live](crate::leases) for its TTL, regardless of operations in flight
//! for an earlier lease with that id. During that time calls must find it, its keys must stay, and
//! its id must not be granted again. Only a conditional revocation may end it sooner, and only if
//! its condition names a value that was written after the lease was requested.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::{LeaseId, Revision, Time};
use synod_record::{CallOutcome, NO_LEASE, Observation, Serial, StoreCall, key_name};

use crate::calls::TrackedCall;
use crate::leases::earliest_expiry;
use crate::oracle::{Oracle, OracleContext, OracleError};
use crate::truth::RevisionChange;

#[derive(Debug, Default)]
pub(crate) struct LeaseIdOracle {
    /// The newest acknowledged lease for each id.
    claims: BTreeMap<LeaseId, ClaimedLease>,
    /// For each id, the serials that its conditional revocations expect.
    revoke_conditions: BTreeMap<LeaseId, Vec<Serial>>,
}

#[derive(Clone, Copy, Debug)]
struct ClaimedLease {
    /// The newest revision seen when the lease was requested. Its keys are written later.
    request_revision: Revision,
    /// The time of the response to the grant or latest renewal.
    confirmed_at: Time,
    alive_until: Time,
}

impl Oracle for LeaseIdOracle {
    const NAME: &'static str = "lease-ids";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        match *observation {
            Observation::Invoked { call: &StoreCall::LeaseRevokeIf { id, serial, .. }, .. } => {
                self.revoke_conditions.entry(LeaseId::new(id.into())).or_default().push(serial);
                Ok(())
            }
            Observation::Returned { client, op, outcome } => {
                let Some(op) = cx.calls.get(op) else { return Ok(()) };
                self.on_returned(cx, op, outcome)
                    .map_err(|message| OracleError::client(client, format!("c{client} {message}")))
            }
            _ => Ok(()),
        }
    }

    fn check_revision(
        &mut self,
        cx: &OracleContext<'_>,
        change: &RevisionChange,
    ) -> Result<(), OracleError> {
        let before = Revision::new(change.revision.get().saturating_sub(1));
        for event in change.events.iter().filter(|event| event.serial.is_none()) {
            let Some(id) = cx.truth.version(event.key, before).and_then(|(_, key)| key.lease)
            else {
                continue;
            };
            if let Some(until) = self.alive_until(cx, id, cx.now) {
                return Err(OracleError::global(format!(
                    "{} was deleted at {}, while its lease {} was alive until {until} at least",
                    key_name(event.key),
                    cx.now,
                    id.get(),
                )));
            }
        }
        Ok(())
    }
}

impl LeaseIdOracle {
    fn on_returned(
        &mut self,
        cx: &OracleContext<'_>,
        op: &TrackedCall,
        outcome: &CallOutcome,
    ) -> Result<(), String> {
        let expiry_for = |ttl_ms| earliest_expiry(cx, op.invoked_at, Duration::from_millis(ttl_ms));
        match (&op.call, outcome) {
            (StoreCall::LeaseGrantWithId { .. }, &CallOutcome::Lease { id, ttl_ms }) => {
                let id = LeaseId::new(id);
                self.check_ended(cx, op, id, "was granted again")?;
                let claim = ClaimedLease {
                    request_revision: op.min_revision,
                    confirmed_at: cx.now,
                    alive_until: expiry_for(ttl_ms),
                };
                self.claims.insert(id, claim);
            }
            (StoreCall::LeaseKeepAlive { .. }, &CallOutcome::Lease { id, ttl_ms }) => {
                if let Some(claim) = self.claims.get_mut(&LeaseId::new(id)) {
                    claim.confirmed_at = cx.now;
                    claim.alive_until = claim.alive_until.max(expiry_for(ttl_ms));
                }
            }
            (
                &StoreCall::PutWithLease { id, .. } | &StoreCall::LeaseRevokeIf { id, .. },
                CallOutcome::Failed(NO_LEASE),
            ) => {
                self.check_ended(cx, op, LeaseId::new(id.into()), "was not found")?;
            }
            _ => (),
        }
        Ok(())
    }

    /// Checks a response which implies that the lease has ended.
    fn check_ended(
        &self,
        cx: &OracleContext<'_>,
        op: &TrackedCall,
        id: LeaseId,
        reported: &str,
    ) -> Result<(), String> {
        let Some(until) = self.alive_until(cx, id, op.invoked_at) else { return Ok(()) };
        let (id, now) = (id.get(), cx.now);
        Err(format!(
            "got a response at {now} that lease {id} {reported}, but it lives until {until} at \
             least"
        ))
    }

    /// Returns the lease's earliest expiry, if it is guaranteed to have lived from `since` until
    /// now.
    fn alive_until(&self, cx: &OracleContext<'_>, id: LeaseId, since: Time) -> Option<Time> {
        let claim = self.claims.get(&id)?;
        let is_guaranteed = claim.confirmed_at <= since
            && cx.now < claim.alive_until
            && !self.may_be_revoked(cx, id, claim);
        is_guaranteed.then_some(claim.alive_until)
    }

    fn may_be_revoked(&self, cx: &OracleContext<'_>, id: LeaseId, claim: &ClaimedLease) -> bool {
        let may_match_claim = |serial: &Serial| match cx.truth.written_at(*serial) {
            Some(revision) => revision > claim.request_revision,
            None => cx.truth.has_gap_after(claim.request_revision),
        };
        self.revoke_conditions.get(&id).is_some_and(|serials| serials.iter().any(may_match_claim))
    }
}
