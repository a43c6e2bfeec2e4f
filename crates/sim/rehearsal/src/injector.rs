//! Decides each call's fault from the plan and the preceding calls.

use std::collections::{BTreeMap, BTreeSet};

use http::Method;

use crate::{CallFault, FaultPlan};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerKind {
    /// The load generator. It is not part of the app, so its calls always get a response.
    Load,
    /// A service of the app.
    Service,
    /// Synod itself, which retries a delivery that gets no response.
    Synod,
}

/// The maximum number of kills per target in one rehearsal, because restart backoff grows with each
/// kill.
const KILLS_MAX: u32 = 2;

/// A call that is about to be sent.
#[derive(Clone, Copy, Debug)]
pub struct PendingCall<'a> {
    pub caller: CallerKind,
    pub from: &'a str,
    pub to: &'a str,
    pub method: &'a Method,
    /// A hash of caller, callee, method, path, and idempotency key or body. A retry has the same
    /// hash.
    pub identity: u64,
    pub has_key: bool,
}

/// Applies a [`FaultPlan`], skipping faults that a correct app could not be expected to handle.
#[derive(Clone, Debug)]
pub struct FaultInjector {
    plan: FaultPlan,
    /// Services that are never killed.
    spared_services: BTreeSet<String>,
    /// Number of calls per caller and callee.
    call_counts: BTreeMap<(String, String), u32>,
    /// Identities of calls that were left without a response. Their retries always get one.
    dropped_calls: BTreeSet<u64>,
    /// Number of kills per target.
    kills: BTreeMap<String, u32>,
}

impl FaultInjector {
    #[must_use]
    pub fn new(plan: FaultPlan, spared_services: BTreeSet<String>) -> Self {
        let (call_counts, dropped_calls, kills) = Default::default();
        Self { plan, spared_services, call_counts, dropped_calls, kills }
    }

    /// Counts a call, and returns its 1-based position on its edge and its fault.
    pub fn next_fault(&mut self, request: &PendingCall<'_>) -> (u32, Option<CallFault>) {
        let count = self.call_counts.entry((request.from.into(), request.to.into())).or_default();
        *count += 1;
        let nth = *count;
        let fault = self.plan.fault(request.from, request.to, nth);
        (nth, fault.filter(|fault| self.admit_fault(*fault, request)))
    }

    /// Stops injecting faults. Calls are still counted.
    pub(crate) fn disable(&mut self) {
        self.plan = FaultPlan::new(0, &[]);
    }

    /// Returns whether `fault` may be injected into this call, and if so counts it against the
    /// limits.
    fn admit_fault(&mut self, fault: CallFault, request: &PendingCall<'_>) -> bool {
        let is_load = request.caller == CallerKind::Load;
        match fault {
            CallFault::Delay => true,
            CallFault::KillDaemon | CallFault::KillDataPlane | CallFault::KillMember => {
                self.admit_kill(fault.name())
            }
            CallFault::SendTwice if request.method.is_safe() => false,
            // Without an idempotency key or an idempotent method, a repeated request is a
            // legitimate second operation.
            CallFault::SendTwice => request.has_key || request.method.is_idempotent(),
            CallFault::Cut | CallFault::LoseResponse => {
                !is_load && self.dropped_calls.insert(request.identity)
            }
            // The load generator still gets its response, so the call does not count as dropped.
            CallFault::KillCalled if is_load => self.admit_kill(request.to),
            CallFault::KillCaller if request.caller != CallerKind::Service => false,
            _ if self.dropped_calls.contains(&request.identity) => false,
            CallFault::KillCalled | CallFault::KillCaller => {
                let is_callee = fault == CallFault::KillCalled;
                let is_allowed = self.admit_kill(if is_callee { request.to } else { request.from });
                is_allowed && self.dropped_calls.insert(request.identity)
            }
        }
    }

    fn admit_kill(&mut self, name: &str) -> bool {
        let kills = self.kills.entry(name.to_owned()).or_default();
        let is_allowed = *kills < KILLS_MAX && !self.spared_services.contains(name);
        *kills += u32::from(is_allowed);
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_injector(fault: CallFault) -> FaultInjector {
        FaultInjector::new(FaultPlan::new(1, &[fault]), BTreeSet::from(["stock".to_owned()]))
    }

    const LOAD: &str = "load";

    fn request<'a>(
        from: &'a str,
        to: &'a str,
        method: &'a Method,
        identity: u64,
    ) -> PendingCall<'a> {
        let caller = if from == LOAD { CallerKind::Load } else { CallerKind::Service };
        PendingCall { caller, from, to, method, identity, has_key: false }
    }

    /// Counts the faults injected into a hundred distinct calls.
    fn count_faults(fault: CallFault, from: &str, to: &str, method: &Method) -> usize {
        let mut injector = new_injector(fault);
        let calls =
            (0..100).map(|identity| injector.next_fault(&request(from, to, method, identity)).1);
        calls.flatten().count()
    }

    #[test]
    fn retry_gets_response() {
        let mut injector = new_injector(CallFault::LoseResponse);
        let retry = request("order", "payment", &Method::POST, 7);
        let lost = (0..100).filter(|_| injector.next_fault(&retry).1.is_some()).count();
        assert_eq!(lost, 1);
        assert!(count_faults(CallFault::LoseResponse, "order", "payment", &Method::POST) > 1);
    }

    #[test]
    fn never_cuts_load_or_repeats_unkeyed_post() {
        assert_eq!(count_faults(CallFault::Cut, LOAD, "order", &Method::GET), 0);
        assert_eq!(count_faults(CallFault::SendTwice, LOAD, "order", &Method::POST), 0);
        assert!(count_faults(CallFault::SendTwice, LOAD, "order", &Method::PUT) > 0);
        assert_eq!(count_faults(CallFault::SendTwice, "order", "payment", &Method::POST), 0);
        assert_eq!(count_faults(CallFault::SendTwice, "order", "payment", &Method::GET), 0);
        let mut injector = new_injector(CallFault::SendTwice);
        let keyed = |identity| PendingCall {
            has_key: true,
            ..request(LOAD, "order", &Method::POST, identity)
        };
        assert!((0..100).any(|identity| injector.next_fault(&keyed(identity)).1.is_some()));
    }

    #[test]
    fn limits_kills_and_skips_spared_services() {
        assert_eq!(
            count_faults(CallFault::KillCalled, "order", "payment", &Method::POST),
            KILLS_MAX as usize
        );
        assert_eq!(count_faults(CallFault::KillCalled, "order", "stock", &Method::POST), 0);
        assert_eq!(count_faults(CallFault::KillCaller, "stock", "order", &Method::POST), 0);
        assert_eq!(
            count_faults(CallFault::KillDaemon, "stock", "order", &Method::POST),
            KILLS_MAX as usize
        );
    }
}
