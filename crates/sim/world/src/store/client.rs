//! The state of one simulated client, which makes one call at a time.

use std::collections::BTreeMap;

use synod_base::{ClientId, LeaseId, Revision, Time};
use synod_record::{
    CallOutcome, ClientKnowledge, ExpectedStreamState, Key, LeaseName, OpId, StoreCall,
};

use super::calls::RequestPlan;
use super::watch::SimWatch;

#[derive(Debug, Default)]
pub(crate) struct SimClient {
    pub(crate) in_flight: Option<InFlightCall>,
    pub(crate) session: Option<ClientId>,
    /// The last sequence number used in the session.
    pub(crate) sequence: u64,
    /// The last request id used. Also identifies timers.
    pub(crate) last_request_id: u64,
    /// The presumed leader; zero if unknown.
    pub(crate) leader: u32,
    pub(crate) knowledge: ClientKnowledge,
    pub(crate) leases: BTreeMap<LeaseName, LeaseId>,
    pub(crate) locks: BTreeMap<Key, Revision>,
    pub(crate) watch: Option<SimWatch>,
}

#[derive(Debug)]
pub(crate) struct InFlightCall {
    pub(crate) op: OpId,
    pub(crate) call: StoreCall,
    pub(crate) retries: bool,
    pub(crate) plan: RequestPlan,
    /// The id of the latest attempt, or of the backoff timer.
    pub(crate) request_id: u64,
    /// The sequence number in the session; zero until first sent.
    pub(crate) sequence: u64,
    pub(crate) phase: CallPhase,
    /// The number of attempts so far. The timeout grows with it.
    pub(crate) attempts: u32,
    /// The number of attempts whose outcome is unknown.
    pub(crate) unresolved_attempts: u32,
    /// The time at which a call without retries gives up.
    pub(crate) deadline: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallPhase {
    AwaitingResponse,
    OpeningSession,
    /// Waiting for the next attempt.
    Backoff,
}

impl InFlightCall {
    /// Returns whether retries need a session for deduplication. Records with dedup keys need none,
    /// unless the append expects them to be new, which would reject the retry.
    pub(crate) fn needs_session(&self) -> bool {
        let is_idempotent = match self.call {
            StoreCall::Append { has_dedup_key, expect, .. } => {
                has_dedup_key && expect != ExpectedStreamState::New
            }
            _ => false,
        };
        self.retries && !is_idempotent
    }
}

impl SimClient {
    pub(crate) fn record_outcome(&mut self, call: &StoreCall, outcome: &CallOutcome) {
        self.knowledge.record(call, outcome);
        match (call, outcome) {
            (
                StoreCall::LeaseGrantWithId { id: lease, .. } | StoreCall::LeaseGrant { lease, .. },
                CallOutcome::Lease { id, .. },
            ) => {
                self.leases.insert(*lease, LeaseId::new(*id));
            }
            (
                StoreCall::Lock { key, .. },
                CallOutcome::Written { revision, succeeded: true, .. },
            ) => {
                self.locks.insert(*key, *revision);
            }
            (StoreCall::Unlock { key }, CallOutcome::Written { .. }) => {
                self.locks.remove(key);
            }
            _ => {}
        }
    }
}
