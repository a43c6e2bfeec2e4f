//! The linearizability checker: is there an order of the calls that explains all answers?
//!
//! A history is linearizable when its calls can be put in one order that keeps the order of calls
//! that did not overlap, and in which each answer is what a single register would have answered
//! (Herlihy and Wing, 1990). Finding the order is NP-complete. The search is Wing and Gong's (1993)
//! with Lowe's cache of visited configurations (2017), on the history of each key alone: a history
//! is linearizable only if every key's is (Horn and Kroening's P-compositionality, 2015). Calls on
//! several keys are projected to each of them; that their keys are seen *together* is what the
//! [serial](crate::serial) oracle checks.
//!
//! It looks at answers only, never at revisions, members or the truth. A call whose outcome nobody
//! knows may take effect at any time after it was asked, or never; a write that nobody ever saw is
//! left out, since leaving it out never hurts.

mod search;

use std::collections::{BTreeMap, BTreeSet};

use synod_record::{
    CallOutcome, ClientId, Key, LOCK_KEYS, Observation, OpId, Serial, StoreCall, key_name,
};

use crate::calls::deleted_by;
use crate::linearizability::search::{SearchOutcome, search};
use crate::oracle::{Oracle, OracleContext, OracleError};

/// A call on one key as the search sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegisterStep {
    pub client: ClientId,
    pub op: OpId,
    pub effect: RegisterEffect,
    /// Place of the invocation among all events.
    pub invoked: u64,
    /// Place of the answer; `u64::MAX` when nobody knows the outcome.
    pub returned: u64,
}

/// What a call does to a register that holds the serial of its last write, or nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterEffect {
    /// Writes `to` where `from` was found, whether or not it was.
    MaybeSwap { from: Option<Serial>, to: Serial },
    /// Saw this.
    Read(Option<Serial>),
    /// Saw something else than this, without telling what.
    ReadOther(Option<Serial>),
    /// Wrote `to` where `from` was found.
    Swap { from: Option<Serial>, to: Serial },
    /// Wrote this, or deleted.
    Write(Option<Serial>),
}

/// Looks for an order of the calls on one key that explains their answers, for histories that do not
/// come from the simulator. Each serial must be written at most once. Says whether one was found before
/// `visits_max` configurations were looked at.
///
/// # Errors
/// When there is none: the call whose answer stopped the search that came furthest.
pub fn check_linearizable(steps: &[RegisterStep], visits_max: u64) -> Result<bool, RegisterStep> {
    let steps = relevant_steps(steps);
    match search(&steps, visits_max) {
        SearchOutcome::Linearizable => Ok(true),
        SearchOutcome::Unknown => Ok(false),
        SearchOutcome::Violation { stuck } => Err(steps[stuck]),
    }
}

/// Collects the calls on each key, and judges them at the end.
#[derive(Debug)]
pub(crate) struct LinearizabilityOracle {
    /// Configurations that the search may visit per key before it gives up; zero for no check.
    visits_max: u64,
    keys: BTreeMap<Key, Vec<RegisterStep>>,
    open: BTreeMap<OpId, u64>,
    events: u64,
    /// Keys that were judged, and those among them that took too long.
    pub(crate) checked: u64,
    pub(crate) unknown: u64,
}

impl LinearizabilityOracle {
    pub(crate) fn new(visits_max: u64) -> Self {
        Self {
            visits_max,
            keys: BTreeMap::new(),
            open: BTreeMap::new(),
            events: 0,
            checked: 0,
            unknown: 0,
        }
    }

    fn add(&mut self, cx: &OracleContext<'_>, id: OpId, outcome: &CallOutcome) {
        let (Some(op), Some(invoked)) = (cx.calls.get(id), self.open.remove(&id)) else { return };
        self.events += 1;
        let is_known = !matches!(outcome, CallOutcome::Unknown);
        let returned = if is_known { self.events } else { u64::MAX };
        let mut push = |key: Key, effect: RegisterEffect| {
            let step = RegisterStep { client: op.client, op: id, effect, invoked, returned };
            self.keys.entry(key).or_default().push(step);
        };
        let expected = op.expected.map(|read| read.serial);
        match (&op.call, outcome) {
            (_, CallOutcome::Failed(_) | CallOutcome::Lease { .. }) => (),
            (StoreCall::Get { key, linearizable: true }, CallOutcome::Seen { reads, .. }) => {
                let found = reads.iter().find(|read| read.key == *key);
                push(*key, RegisterEffect::Read(found.map(|read| read.serial)));
            }
            (StoreCall::PutIfSpan { .. }, CallOutcome::Written { succeeded: false, .. }) => (),
            (StoreCall::Put { key, serial } | StoreCall::PutIfSpan { key, serial, .. }, _) => {
                push(*key, RegisterEffect::Write(Some(*serial)));
            }
            (StoreCall::PutBoth { first, second, serial }, _) => {
                push(*first, RegisterEffect::Write(Some(*serial)));
                if second != first {
                    push(*second, RegisterEffect::Write(Some(*serial)));
                }
            }
            (StoreCall::Delete { .. } | StoreCall::DeleteSpan { .. }, _) => {
                let found_none = matches!(outcome, CallOutcome::Written { succeeded: false, .. });
                let effect = if found_none {
                    RegisterEffect::Read(None)
                } else {
                    RegisterEffect::Write(None)
                };
                deleted_by(&op.call).for_each(|key| push(key, effect));
            }
            (StoreCall::CompareAndPut { key, serial }, CallOutcome::Unknown) => {
                push(*key, RegisterEffect::MaybeSwap { from: expected, to: *serial });
            }
            (
                StoreCall::CompareAndPut { key, serial },
                CallOutcome::Written { succeeded: true, .. },
            ) => {
                push(*key, RegisterEffect::Swap { from: expected, to: *serial });
            }
            (StoreCall::CompareAndPut { key, .. }, CallOutcome::Written { found, .. }) => {
                match found {
                    Some(read) => push(*key, RegisterEffect::Read(Some(read.serial))),
                    // Absent is what it was, unless absent was expected: then the answer is silent.
                    None if expected.is_some() => push(*key, RegisterEffect::Read(None)),
                    None => push(*key, RegisterEffect::ReadOther(None)),
                }
            }
            _ => (),
        }
    }

    /// A read of everything is a read of each key that it could have seen.
    fn add_read_of_all(
        &mut self,
        cx: &OracleContext<'_>,
        id: OpId,
        reads: &[synod_record::KeyRead],
    ) {
        let (Some(op), Some(invoked)) = (cx.calls.get(id), self.open.remove(&id)) else { return };
        self.events += 1;
        let (client, returned) = (op.client, self.events);
        let read_keys = reads.iter().map(|read| read.key);
        let keys: BTreeSet<Key> = self.keys.keys().copied().chain(read_keys).collect();
        for key in keys.into_iter().filter(|key| *key < LOCK_KEYS) {
            let found = reads.iter().find(|read| read.key == key).map(|read| read.serial);
            let step = RegisterStep {
                client,
                op: id,
                effect: RegisterEffect::Read(found),
                invoked,
                returned,
            };
            self.keys.entry(key).or_default().push(step);
        }
    }

    /// Judges every key. Calls that never ended are unknown.
    fn check_keys(&mut self, cx: &OracleContext<'_>) -> Result<(), OracleError> {
        for id in self.open.keys().copied().collect::<Vec<_>>() {
            self.add(cx, id, &CallOutcome::Unknown);
        }
        for (key, steps) in &self.keys {
            let steps = relevant_steps(steps);
            self.checked += 1;
            match search(&steps, self.visits_max) {
                SearchOutcome::Linearizable => (),
                SearchOutcome::Unknown => self.unknown += 1,
                SearchOutcome::Violation { stuck } => {
                    let step = steps[stuck];
                    return Err(OracleError::client(
                        step.client,
                        format!(
                            "no order of the {} calls on {} explains the answers; the search gets \
                             past all but call {} of c{} ({})",
                            steps.len(),
                            key_name(*key),
                            step.op.0,
                            step.client,
                            step.effect.describe(),
                        ),
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Oracle for LinearizabilityOracle {
    const NAME: &'static str = "linearizability";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        if self.visits_max == 0 {
            return Ok(());
        }
        match observation {
            Observation::Invoked { op, .. } => {
                self.events += 1;
                self.open.insert(*op, self.events);
            }
            Observation::Returned { op, outcome: CallOutcome::Seen { reads, .. }, .. }
                if is_read_of_all(cx, *op) =>
            {
                self.add_read_of_all(cx, *op, reads);
            }
            Observation::Returned { op, outcome, .. } => self.add(cx, *op, outcome),
            _ => (),
        }
        Ok(())
    }

    fn finish(
        &mut self,
        cx: &OracleContext<'_>,
        _: &synod_record::EndState,
    ) -> Result<(), OracleError> {
        if self.visits_max == 0 { Ok(()) } else { self.check_keys(cx) }
    }
}

fn is_read_of_all(cx: &OracleContext<'_>, id: OpId) -> bool {
    let call = cx.calls.get(id).map(|op| &op.call);
    matches!(call, Some(StoreCall::GetAll { linearizable: true }))
}

/// Without the writes of unknown outcome that nobody saw, and without unknown swaps that can't have
/// happened because what they expect was never there.
fn relevant_steps(steps: &[RegisterStep]) -> Vec<RegisterStep> {
    let observed: BTreeSet<Serial> =
        steps.iter().filter_map(|step| step.effect.observed_serial()).collect();
    let is_unobserved = |step: &&RegisterStep| match step.effect {
        RegisterEffect::Write(Some(serial)) | RegisterEffect::MaybeSwap { to: serial, .. } => {
            step.returned == u64::MAX && !observed.contains(&serial)
        }
        _ => false,
    };
    let mut steps: Vec<RegisterStep> =
        steps.iter().filter(|step| !is_unobserved(step)).copied().collect();
    steps.sort_unstable_by_key(|step| step.invoked);
    steps
}

impl RegisterEffect {
    /// The serial that must have been there.
    fn observed_serial(self) -> Option<Serial> {
        match self {
            Self::MaybeSwap { from, .. } | Self::Swap { from, .. } => from,
            Self::Read(found) => found,
            Self::ReadOther(_) | Self::Write(_) => None,
        }
    }

    /// The register after the call, or `None` if the call can't have been answered so.
    fn apply(self, register: Option<Serial>) -> Option<Option<Serial>> {
        match self {
            Self::MaybeSwap { from, to } => {
                Some(if register == from { Some(to) } else { register })
            }
            Self::Read(found) => (register == found).then_some(register),
            Self::ReadOther(other) => (register != other).then_some(register),
            Self::Swap { from, to } => (register == from).then_some(Some(to)),
            Self::Write(value) => Some(value),
        }
    }

    fn describe(self) -> String {
        let value = |serial: Option<Serial>| {
            serial.map_or_else(|| String::from("nothing"), |serial| format!("#{serial}"))
        };
        match self {
            Self::MaybeSwap { from, to } | Self::Swap { from, to } => {
                format!("writes #{to} over {}", value(from))
            }
            Self::Read(found) => format!("saw {}", value(found)),
            Self::ReadOther(other) => format!("saw other than {}", value(other)),
            Self::Write(None) => String::from("deletes"),
            Self::Write(serial) => format!("writes {}", value(serial)),
        }
    }
}

#[cfg(test)]
mod tests;
