//! The checks of a round: what clients were told against the truth, and against each other.
//!
//! The store gives every change a revision, and every answer names one. So each answer can be judged
//! by itself, however long the history is, and the order of revisions must respect the order of calls
//! that did not overlap ([`responses`], [`order`]). [`register`] trusts no revision: it looks for an
//! order of the calls that explains the answers.

pub(crate) mod leases;
pub(crate) mod locks;
pub(crate) mod order;
pub(crate) mod register;
pub(crate) mod responses;
pub(crate) mod watches;

use crate::committed_log::CommittedLog;
use crate::history::ClientHistory;

/// What is wrong, as sentences. `prefix` is what the round's keys begin with.
pub(crate) fn all(prefix: &str, history: &ClientHistory, log: &CommittedLog) -> Vec<String> {
    let mut violations = responses::check(prefix, &history.ops, log);
    violations.extend(order::check(&history.ops, log));
    violations.extend(register::check(&history.ops));
    violations.extend(watches::check(&history.watches, log));
    violations.extend(leases::check(history, log));
    violations.extend(locks::check(&history.locks, log));
    violations
}
