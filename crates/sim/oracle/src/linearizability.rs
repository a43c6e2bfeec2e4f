//! The linearizability checker.
//!
//! A history is linearizable if its calls have a total order that preserves the order of
//! non-overlapping calls, and in which each response matches that of a single register (Herlihy and
//! Wing, 1990). Finding the order is NP-complete. The search is Wing and Gong's (1993) with Lowe's
//! cache of visited configurations (2017). It checks each key separately, because a history is
//! linearizable only if every key's is (Horn and Kroening's P-compositionality, 2015). Multi-key
//! calls are projected onto each key, and the [serial](crate::serial) oracle checks their
//! atomicity.
//!
//! The checker uses only responses, never revisions, member state or the ground truth. A call with
//! an unknown outcome may take effect at any time after its invocation, or never. Such a write can
//! safely be omitted if no call observed it.

mod search;

use std::collections::{BTreeMap, BTreeSet};

use synod_record::{
    CallOutcome, ClientId, FIRST_LOCK_KEY, Key, Observation, OpId, Serial, StoreCall, key_name,
};

use crate::calls::deleted_keys;
use crate::linearizability::search::{SearchOutcome, search};
use crate::oracle::{Oracle, OracleContext, OracleError};

/// A call projected onto one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegisterStep {
    pub client: ClientId,
    pub op: OpId,
    pub effect: RegisterEffect,
    /// The index of the invocation among all events.
    pub invoked: u64,
    /// The index of the response; `u64::MAX` if the outcome is unknown.
    pub returned: u64,
}

/// A call's effect on a register, which is empty or holds the serial of its last write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterEffect {
    /// A compare-and-swap with an unknown outcome.
    MaybeSwap { from: Option<Serial>, to: Serial },
    /// Read this value.
    Read(Option<Serial>),
    /// Read an unknown value that differs from this one.
    ReadOther(Option<Serial>),
    /// A successful compare-and-swap.
    Swap { from: Option<Serial>, to: Serial },
    /// Wrote this value; `None` is a delete.
    Write(Option<Serial>),
}

/// Checks one key's history from outside the simulator. Each serial must be written at most once.
/// Returns `false` if the search is inconclusive after `visits_max` configurations.
///
/// # Errors
/// Fails if the history is not linearizable, with the call that blocked the longest partial order.
pub fn check_linearizable(steps: &[RegisterStep], visits_max: u64) -> Result<bool, RegisterStep> {
    let steps = relevant_steps(steps);
    match search(&steps, visits_max) {
        SearchOutcome::Linearizable => Ok(true),
        SearchOutcome::Unknown => Ok(false),
        SearchOutcome::Violation { blocking_step } => Err(steps[blocking_step]),
    }
}

/// Collects the calls on each key and checks them at the end of the run.
#[derive(Debug)]
pub(crate) struct LinearizabilityOracle {
    /// Configurations that the search may visit per key before it gives up; zero for no check.
    visits_max: u64,
    keys: BTreeMap<Key, Vec<RegisterStep>>,
    in_flight: BTreeMap<OpId, u64>,
    event_count: u64,
    /// The number of keys checked, including the inconclusive ones.
    pub(crate) checked_keys: u64,
    pub(crate) inconclusive_keys: u64,
}

impl LinearizabilityOracle {
    pub(crate) fn new(visits_max: u64) -> Self {
        Self {
            visits_max,
            keys: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            event_count: 0,
            checked_keys: 0,
            inconclusive_keys: 0,
        }
    }

    fn record_call(&mut self, cx: &OracleContext<'_>, id: OpId, outcome: &CallOutcome) {
        let (Some(op), Some(invoked)) = (cx.calls.get(id), self.in_flight.remove(&id)) else {
            return;
        };
        self.event_count += 1;
        let is_known = !matches!(outcome, CallOutcome::Unknown);
        let returned = if is_known { self.event_count } else { u64::MAX };
        let mut push = |key: Key, effect: RegisterEffect| {
            let step = RegisterStep { client: op.client, op: id, effect, invoked, returned };
            self.keys.entry(key).or_default().push(step);
        };
        let expected = op.expected.map(|read| read.serial);
        match (&op.call, outcome) {
            (_, CallOutcome::Failed(_) | CallOutcome::Lease { .. }) => (),
            (StoreCall::Get { key, linearizable: true }, CallOutcome::Keys { reads, .. }) => {
                let found = reads.iter().find(|read| read.key == *key);
                push(*key, RegisterEffect::Read(found.map(|read| read.serial)));
            }
            (
                StoreCall::PutIfSpanUnchanged { .. },
                CallOutcome::Written { succeeded: false, .. },
            ) => (),
            (
                StoreCall::Put { key, serial } | StoreCall::PutIfSpanUnchanged { key, serial, .. },
                _,
            ) => {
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
                deleted_keys(&op.call).for_each(|key| push(key, effect));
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
                    // The key was absent, unless absence was expected. In that case the response does
                    // not reveal the value.
                    None if expected.is_some() => push(*key, RegisterEffect::Read(None)),
                    None => push(*key, RegisterEffect::ReadOther(None)),
                }
            }
            _ => (),
        }
    }

    /// Records a `GetAll` as a read of every key that it could have seen.
    fn record_get_all(
        &mut self,
        cx: &OracleContext<'_>,
        id: OpId,
        reads: &[synod_record::KeyRead],
    ) {
        let (Some(op), Some(invoked)) = (cx.calls.get(id), self.in_flight.remove(&id)) else {
            return;
        };
        self.event_count += 1;
        let (client, returned) = (op.client, self.event_count);
        let read_keys = reads.iter().map(|read| read.key);
        let keys: BTreeSet<Key> = self.keys.keys().copied().chain(read_keys).collect();
        for key in keys.into_iter().filter(|key| *key < FIRST_LOCK_KEY) {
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

    /// Checks every key. Unfinished calls count as unknown.
    fn check_keys(&mut self, cx: &OracleContext<'_>) -> Result<(), OracleError> {
        for id in self.in_flight.keys().copied().collect::<Vec<_>>() {
            self.record_call(cx, id, &CallOutcome::Unknown);
        }
        for (key, steps) in &self.keys {
            let steps = relevant_steps(steps);
            self.checked_keys += 1;
            match search(&steps, self.visits_max) {
                SearchOutcome::Linearizable => (),
                SearchOutcome::Unknown => self.inconclusive_keys += 1,
                SearchOutcome::Violation { blocking_step } => {
                    let step = steps[blocking_step];
                    return Err(OracleError::client(
                        step.client,
                        format!(
                            "no order of the {} calls on {} explains the responses; the search \
                             gets past all but call {} of c{} ({})",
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
                self.event_count += 1;
                self.in_flight.insert(*op, self.event_count);
            }
            Observation::Returned { op, outcome: CallOutcome::Keys { reads, .. }, .. }
                if is_linearizable_get_all(cx, *op) =>
            {
                self.record_get_all(cx, *op, reads);
            }
            Observation::Returned { op, outcome, .. } => self.record_call(cx, *op, outcome),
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

fn is_linearizable_get_all(cx: &OracleContext<'_>, id: OpId) -> bool {
    let call = cx.calls.get(id).map(|op| &op.call);
    matches!(call, Some(StoreCall::GetAll { linearizable: true }))
}

/// Drops unobserved writes and swaps with an unknown outcome, and sorts the rest by invocation.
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
    /// Returns the serial that the call read or expected.
    fn observed_serial(self) -> Option<Serial> {
        match self {
            Self::MaybeSwap { from, .. } | Self::Swap { from, .. } => from,
            Self::Read(found) => found,
            Self::ReadOther(_) | Self::Write(_) => None,
        }
    }

    /// Returns the register's value after the call, or `None` if the response is impossible in this
    /// state.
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
