//! One client: a session, one call at a time, and what it has learned.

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
    /// The last number given to a request of the session.
    pub(crate) sequence: u64,
    /// The last number given to something asked; also names timers.
    pub(crate) last_request_id: u64,
    /// The member that it takes for the leader.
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
    /// The number under which it was asked last, or waits for its turn.
    pub(crate) request_id: u64,
    /// Its number in the session, once it was sent.
    pub(crate) sequence: u64,
    pub(crate) phase: CallPhase,
    /// Asked so often in all: patience grows with it.
    pub(crate) attempts: u32,
    /// Asked so often without a word about what became of it.
    pub(crate) unresolved_attempts: u32,
    /// When a client that does not retry gives up.
    pub(crate) deadline: Time,
}

/// What a call waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallPhase {
    /// The answer to what was asked.
    AwaitingResponse,
    /// The answer to the opening of a session.
    OpeningSession,
    /// The next attempt.
    Backoff,
}

impl InFlightCall {
    /// Whether it is asked again under a session, which has it done once. Records with names need none, but then
    /// a second try is refused by who expects them to be new.
    pub(crate) fn needs_session(&self) -> bool {
        let is_idempotent = match self.call {
            StoreCall::Append { is_once, expect, .. } => {
                is_once && expect != ExpectedStreamState::New
            }
            _ => false,
        };
        self.retries && !is_idempotent
    }
}

impl SimClient {
    /// Learns from the outcome of a call.
    pub(crate) fn record_outcome(&mut self, call: &StoreCall, outcome: &CallOutcome) {
        self.knowledge.record(call, outcome);
        match (call, outcome) {
            (
                StoreCall::LeaseClaim { id: lease, .. } | StoreCall::LeaseGrant { lease, .. },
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
