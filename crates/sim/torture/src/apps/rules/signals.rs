//! Rule two: a process gets only signals that a command intended, and SIGTERM at most once. Rule
//! three: the last ready instance stops only when it must.

use super::RuleViolation;
use crate::apps::history::{Millis, NEVER, ProcessRecord};
use crate::apps::intents::{CommandIntent, EFFECT_DELAY_MS, IntentGoal, ProjectIntents};
use crate::apps::step::{AppComponent, AppStep, CliCommand, VictimProcess};

pub(super) fn check_signals(intents: &ProjectIntents<'_>) -> Vec<RuleViolation> {
    let mut violations = Vec::new();
    for process in project_processes(intents).filter(|process| !was_hit_by_fault(intents, process))
    {
        let component = process.start.component;
        if process.sigterms.len() > 1 {
            violations.push(format!("{component} gets TERM more than once"));
        }
        if process.sigterms.first().is_some_and(|&at| !is_term_intended(intents, process, at)) {
            violations.push(format!("{component} gets an unexpected TERM"));
        }
        if process.ended != NEVER
            && process.exit_code.is_none()
            && !is_kill_intended(intents, process)
        {
            violations.push(format!("{component} is killed unexpectedly"));
        }
    }
    violations
}

/// Reports ready instances that were stopped before their successor could take over.
pub(super) fn check_availability(intents: &ProjectIntents<'_>) -> Vec<RuleViolation> {
    let stopped_too_early = |process: &&ProcessRecord| {
        let Some(&at) = process.sigterms.first() else { return false };
        let saw_ready = |intent: &CommandIntent| {
            intent.goal.is_up()
                && intent.is_certain
                && (process.started..at).contains(&intent.until)
        };
        let reasons = stop_reasons(intents, process, at);
        intents.all.iter().any(saw_ready)
            && !was_hit_by_fault(intents, process)
            && !reasons.is_empty()
            && !reasons.iter().any(|intent| is_stop_justified(intents, process, at, intent))
    };
    let early_stops = project_processes(intents).filter(stopped_too_early);
    early_stops
        .map(|process| {
            format!(
                "the last ready {} stops before its replacement can run",
                process.start.component
            )
        })
        .collect()
}

/// Returns whether `intent` justifies stopping the ready instance at time `at`. In an update, `Api`
/// must wait for its replacement to run, and `Web` for the migration to finish.
fn is_stop_justified(
    intents: &ProjectIntents<'_>,
    process: &ProcessRecord,
    at: Millis,
    intent: &CommandIntent,
) -> bool {
    let (history, project) = (intents.history, intents.project);
    match (process.start.component, intent.goal) {
        (_, IntentGoal::Down | IntentGoal::Stop(_)) => true,
        (AppComponent::Api, _) => history.processes_of(project, AppComponent::Api).any(|other| {
            other.pid != process.pid
                && !other.start.version.is_broken
                && other.ran_during(intent.from, at)
        }),
        (AppComponent::Web, IntentGoal::Up | IntentGoal::UpForTest) => {
            let desired_version =
                history.version_at(project, AppComponent::Migrate, intent.from).number;
            let mut tasks = history.processes_of(project, AppComponent::Migrate);
            tasks.any(|task| {
                task.exit_code == Some(0)
                    && task.ended <= at
                    && task.start.version.number >= desired_version
            })
        }
        _ => true,
    }
}

fn project_processes<'a>(
    intents: &'a ProjectIntents<'_>,
) -> impl Iterator<Item = &'a ProcessRecord> {
    intents.history.processes.iter().filter(|process| process.start.project == intents.project)
}

/// Returns whether the process lost its shim or was killed by a reboot.
fn was_hit_by_fault(intents: &ProjectIntents<'_>, process: &ProcessRecord) -> bool {
    let shim = AppStep::Kill(VictimProcess::Shim(intents.project, process.start.component));
    intents
        .history
        .has_step(process.started, process.ended, |step| step == shim || step == AppStep::Reboot)
}

fn is_term_intended(intents: &ProjectIntents<'_>, process: &ProcessRecord, at: Millis) -> bool {
    match process.start.component {
        AppComponent::Build | AppComponent::Check => parent_interrupt_count(intents, process) > 0,
        _ => !stop_reasons(intents, process, at).is_empty(),
    }
}

/// Returns the intents that could explain stopping the instance at time `at`.
fn stop_reasons(
    intents: &ProjectIntents<'_>,
    process: &ProcessRecord,
    at: Millis,
) -> Vec<CommandIntent> {
    let component = process.start.component;
    // The daemon scheduled the instance some time before its process started.
    let scheduled_at = process.started.saturating_sub(EFFECT_DELAY_MS);
    let oldest_version = intents.oldest_version(component, scheduled_at, process.started);
    // A test adds variables to its services, so a plain `up` replaces them.
    let is_from_test = intents.all.iter().any(|intent| {
        intent.goal == IntentGoal::UpForTest
            && intent.from <= process.started
            && intent.until >= scheduled_at
    });
    let is_reason = |intent: &&CommandIntent| match intent.goal {
        IntentGoal::Down => true,
        IntentGoal::Restart(target) | IntentGoal::Stop(target) => target == component,
        IntentGoal::Up if is_from_test => component != AppComponent::Migrate,
        // An update lets a running task finish.
        _ => {
            component != AppComponent::Migrate
                && intents.history.version_at(intents.project, component, intent.until).number
                    > oldest_version
        }
    };
    let overlapping =
        intents.all.iter().filter(|intent| intent.from <= at && intent.until >= scheduled_at);
    overlapping.filter(is_reason).copied().collect()
}

/// Returns whether a user's interrupts justify a SIGKILL. Nothing else does, since the test program
/// exits well within its grace period.
fn is_kill_intended(intents: &ProjectIntents<'_>, process: &ProcessRecord) -> bool {
    match process.start.component {
        AppComponent::Build => return parent_interrupt_count(intents, process) > 0,
        AppComponent::Check => return parent_interrupt_count(intents, process) > 1,
        _ => {}
    }
    intents.history.commands.iter().any(|command| {
        let interrupts_to_kill = match command.kind {
            CliCommand::Down | CliCommand::Up => 2,
            CliCommand::Test => 1,
            _ => return false,
        };
        let at = command.stop_requests().nth(interrupts_to_kill - 1);
        command.project == intents.project
            && at.is_some_and(|at| process.ran_during(at - 1, command.ended))
    })
}

fn parent_interrupt_count(intents: &ProjectIntents<'_>, process: &ProcessRecord) -> usize {
    process.start.command.map_or(0, |index| intents.history.commands[index].interrupts.len())
}
