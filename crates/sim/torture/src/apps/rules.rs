//! The five rules. Each reads the history alone, and none asks Synod what it thinks.

mod commands;
pub(super) mod convergence;
mod signals;
#[cfg(test)]
mod tests;

use super::history::AppHistory;
use super::intents::ProjectIntents;
use super::step::ProjectId;

pub(super) use commands::COMMAND_TIMEOUT_MS;

/// What went wrong, in words that are the same whenever that goes wrong.
pub(super) type RuleViolation = String;

/// The rules that hold at every moment. The fifth is in [`convergence`].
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

fn check_single_owner(history: &AppHistory) -> Vec<RuleViolation> {
    let conflicting = history.processes.iter().filter(|process| process.start.is_second_owner);
    conflicting
        .map(|process| {
            format!("{} starts while another has its data or port", process.start.component)
        })
        .collect()
}
