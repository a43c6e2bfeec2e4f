//! Checks a round against five rules: exclusive ownership, intended signals, availability, command
//! results and convergence. The checks read only the history and never query Synod.

mod commands;
pub(super) mod convergence;
mod signals;
#[cfg(test)]
mod tests;

use super::history::AppHistory;
use super::intents::ProjectIntents;
use super::step::ProjectId;

pub(super) use commands::COMMAND_TIMEOUT_MS;

/// A violation's message. The same defect always yields the same text, so that violations can be
/// compared.
pub(super) type RuleViolation = String;

/// Checks the rules that must hold at all times. The fifth rule is in [`convergence`].
pub(super) fn check_invariants(history: &AppHistory, now: u64) -> Vec<RuleViolation> {
    let mut violations = check_single_owner(history);
    for project in ProjectId::ALL {
        let intents = ProjectIntents::new(history, project);
        violations.extend(signals::check_signals(&intents));
        violations.extend(signals::check_availability(&intents));
        violations.extend(commands::check(&intents, now));
    }
    violations.extend(convergence::check_starts_after_reboot(history));
    violations
}

/// Rule one: a data directory or port has one owner at a time.
fn check_single_owner(history: &AppHistory) -> Vec<RuleViolation> {
    let conflicting = history.processes.iter().filter(|process| process.start.is_second_owner);
    conflicting
        .map(|process| {
            format!("{} starts while another has its data or port", process.start.component)
        })
        .collect()
}
