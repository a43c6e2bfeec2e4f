//! Rule five: the running processes eventually match the last command.

use super::RuleViolation;
use crate::apps::history::{AppHistory, Millis, NEVER, ProcessRecord};
use crate::apps::intents::ProjectIntents;
use crate::apps::step::{AppComponent, AppStep, CliCommand, ProjectId};

/// Returns whether all commands have finished taking effect.
pub(crate) fn is_quiescent(history: &AppHistory, now: Millis) -> bool {
    let is_quiet = |project| {
        ProjectIntents::new(history, project).all.iter().all(|intent| intent.until <= now)
    };
    ProjectId::ALL.into_iter().all(is_quiet)
}

/// Reports each component whose current state no order of the commands explains.
pub(crate) fn check(history: &AppHistory, now: Millis) -> Vec<RuleViolation> {
    let mut violations = Vec::new();
    for project in ProjectId::ALL {
        let intents = ProjectIntents::new(history, project);
        for component in AppComponent::ALL {
            let problem = describe_mismatch(&intents, component, now);
            violations.extend(problem.map(|problem| format!("in the end {component} {problem}")));
        }
    }
    violations
}

fn describe_mismatch(
    intents: &ProjectIntents<'_>,
    component: AppComponent,
    now: Millis,
) -> Option<&'static str> {
    let processes = || intents.history.processes_of(intents.project, component);
    let running: Vec<&ProcessRecord> =
        processes().filter(|process| process.ended == NEVER).collect();
    let allowed_states = intents.allowed_states(Some(component), now);
    let is_current = |process: &ProcessRecord| {
        process.start.version.number >= intents.oldest_version(component, now, now)
    };
    let may_run = allowed_states.may_be_present && AppComponent::DEPLOYED.contains(&component);
    if !running.is_empty() && !may_run {
        return Some("still runs");
    }
    if !AppComponent::DEPLOYED.contains(&component) || intents.may_be_broken(now, now) {
        return None;
    }
    match (component, &running[..]) {
        (_, []) if allowed_states.may_be_absent => None,
        (AppComponent::Migrate, [])
            if processes().any(|task| task.exit_code == Some(0) && is_current(task)) =>
        {
            None
        }
        (AppComponent::Migrate, _) => Some("is not done"),
        (_, []) => Some("does not run"),
        (_, [one]) if is_current(one) => None,
        (_, [_]) => Some("runs in an old version"),
        _ => Some("runs more than once"),
    }
}

/// Checks that after a reboot, only a command that needs the daemon restarts the apps.
pub(super) fn check_starts_after_reboot(history: &AppHistory) -> Vec<RuleViolation> {
    let reboots = history.steps.iter().filter(|(_, step)| *step == AppStep::Reboot);
    let has_unrequested_start = |&(at, _): &(Millis, AppStep)| {
        let daemon_commands =
            history.commands.iter().filter(|command| command.kind != CliCommand::Plan);
        let first_request = daemon_commands
            .map(|command| command.started)
            .find(|&started| started >= at)
            .unwrap_or(NEVER);
        let mut instances = history
            .processes
            .iter()
            .filter(|process| AppComponent::DEPLOYED.contains(&process.start.component));
        instances.any(|process| process.started > at && process.started < first_request)
    };
    reboots
        .filter(|reboot| has_unrequested_start(reboot))
        .map(|_| "`up --plan` starts apps".to_owned())
        .collect()
}
