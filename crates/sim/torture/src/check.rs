//! Checks a round's client history against the committed events, and for internal consistency.
//!
//! Every change and every response carries a revision. Each response can therefore be checked
//! alone, however long the history ([`responses`]), and revisions must respect the real-time order
//! of calls ([`order`]). [`register`] ignores revisions and searches for a linearization instead.

pub(crate) mod curator;
pub(crate) mod indexes;
pub(crate) mod leases;
pub(crate) mod locks;
pub(crate) mod order;
pub(crate) mod register;
pub(crate) mod responses;
pub(crate) mod watches;

use crate::committed_log::CommittedLog;
use crate::history::ClientHistory;

/// Runs all checks and returns the violations. `prefix` is the round's key prefix.
pub(crate) fn all(prefix: &str, history: &ClientHistory, log: &CommittedLog) -> Vec<String> {
    let mut violations = responses::check(prefix, &history.ops, log);
    violations.extend(order::check(&history.ops, log));
    violations.extend(register::check(&history.ops));
    violations.extend(watches::check(&history.watches, log));
    violations.extend(leases::check(history, log));
    violations.extend(locks::check(&history.locks, log));
    violations.extend(locks::check(&history.consul.locks, log));
    violations.extend(indexes::check(&history.consul.reads));
    violations
}
