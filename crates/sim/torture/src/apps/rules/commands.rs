//! Rule four: each command exits in time, with the correct code.

use super::RuleViolation;
use crate::apps::history::{CommandRecord, Millis, NEVER, describe_exit};
use crate::apps::intents::{
    CommandIntent, EFFECT_DELAY_MS, IntentGoal, ProjectIntents, loses_daemon,
};
use crate::apps::program::CHECK_EXIT_CODE;
use crate::apps::step::{AppComponent, AppStep, CliCommand, VictimProcess};

/// Exceeds the longest `--wait` plus two builds and a pause.
pub(crate) const COMMAND_TIMEOUT_MS: Millis = 45_000;

pub(super) fn check(intents: &ProjectIntents<'_>, now: Millis) -> Vec<RuleViolation> {
    let commands = intents.history.commands.iter().enumerate();
    let project_commands = commands.filter(|(_, command)| command.project == intents.project);
    let check_command = |(index, command): (usize, &CommandRecord)| {
        let problem = if is_late(command, now) {
            "does not exit".to_owned()
        } else if command.ended == NEVER {
            return None;
        } else if !allowed_codes(intents, index, command).contains(&command.exit_code) {
            format!("exits with the wrong code: {}", describe_exit(command.exit_code))
        } else if command.exit_code == Some(0) && !postcondition_holds(intents, index, command) {
            "succeeds before it has taken effect".to_owned()
        } else {
            return None;
        };
        Some(format!("`{}` {problem}", command.kind))
    };
    project_commands.filter_map(check_command).collect()
}

fn is_late(command: &CommandRecord, now: Millis) -> bool {
    let timeout_start = match command.kind {
        CliCommand::Up => command.interrupts.first().map_or(NEVER, |(at, _)| *at),
        _ => command.started,
    };
    command.ended.min(now) > timeout_start + COMMAND_TIMEOUT_MS
}

/// Returns the exit codes that docs/reference/cli.md allows: the normal ones, plus those for each
/// fault or concurrent command.
///
/// 1 is failure, 3 not found, 4 conflict, 5 unreachable or timed out, and 130 interrupted. `None`
/// means killed by a signal.
fn allowed_codes(
    intents: &ProjectIntents<'_>,
    index: usize,
    command: &CommandRecord,
) -> Vec<Option<i32>> {
    let (history, started, ended) = (intents.history, command.started, command.ended);
    let app_states = intents.allowed_states(None, started);
    let (code_if_present, code_if_absent) = match command.kind {
        CliCommand::Down | CliCommand::Restart(_) | CliCommand::Stop(_) => (0, 3),
        CliCommand::Test => (4, CHECK_EXIT_CODE.into()),
        _ => (0, 0),
    };
    let starts_services = matches!(
        command.kind,
        CliCommand::Restart(_) | CliCommand::Test | CliCommand::Up | CliCommand::UpDetached
    );
    let is_fault = |step| match step {
        AppStep::Fail(project, _) | AppStep::Kill(VictimProcess::Shim(project, _)) => {
            project == intents.project
        }
        _ => false,
    };
    let has_concurrent = concurrent_intents(intents, index, command).next().is_some();
    // A daemon that a test of either project has started in its sandbox accepts no other app.
    let is_refused_by_test = command.output.contains("the sandbox of a test")
        && history.commands.iter().enumerate().any(|(other, test)| {
            other != index
                && test.kind == CliCommand::Test
                && test.started <= ended
                && started <= test.ended + EFFECT_DELAY_MS
        });
    let codes_by_condition: [(bool, &[i32]); 8] = [
        (is_refused_by_test, &[4]),
        (app_states.may_be_present, &[code_if_present]),
        (app_states.may_be_absent, &[code_if_absent]),
        (has_concurrent, &[code_if_present, code_if_absent, 1, 4]),
        (starts_services && intents.may_be_broken(started, ended), &[1, 5]),
        (
            starts_services
                && history.has_step(started.saturating_sub(EFFECT_DELAY_MS), ended, is_fault),
            &[1],
        ),
        (loses_daemon(history, command), &[5]),
        (command.stop_requests().next().is_some(), &[130]),
    ];
    let codes =
        codes_by_condition.iter().filter(|(applies, _)| *applies).flat_map(|(_, codes)| *codes);
    let may_be_killed = !command.interrupts.is_empty()
        || history.has_step(started, ended, |step| step == AppStep::Reboot);
    codes.copied().map(Some).chain(may_be_killed.then_some(None)).collect()
}

fn postcondition_holds(
    intents: &ProjectIntents<'_>,
    index: usize,
    command: &CommandRecord,
) -> bool {
    let (history, project) = (intents.history, intents.project);
    let has_concurrent = |predicate: &dyn Fn(IntentGoal) -> bool| {
        concurrent_intents(intents, index, command).any(|intent| predicate(intent.goal))
    };
    let is_gone = |component| {
        has_concurrent(&|goal| goal.is_up() || goal == IntentGoal::Restart(component))
            || !history
                .processes_of(project, component)
                .any(|process| process.ran_during(command.ended, command.ended))
    };
    // Also accept an instance that failed shortly before the command, since Synod may not have
    // noticed yet.
    let is_running = |component, started_after| {
        let oldest_version = intents.oldest_version(component, command.ended, command.ended);
        has_concurrent(&|goal| goal == IntentGoal::Stop(component))
            || history.processes_of(project, component).any(|process| {
                let version = process.start.version;
                process.ran_during(command.started.saturating_sub(EFFECT_DELAY_MS), command.ended)
                    && process.started >= started_after
                    && version.number >= oldest_version
                    && !version.is_broken
            })
    };
    match command.kind {
        CliCommand::Down => AppComponent::DEPLOYED.into_iter().all(is_gone),
        CliCommand::Restart(component) => is_running(component, command.started),
        CliCommand::Stop(component) => is_gone(component),
        CliCommand::UpDetached => {
            AppComponent::SERVICES.into_iter().all(|component| is_running(component, 0))
        }
        _ => true,
    }
}

/// Returns other commands' intents that may have taken effect while `command` ran.
fn concurrent_intents<'a>(
    intents: &'a ProjectIntents<'_>,
    index: usize,
    command: &'a CommandRecord,
) -> impl Iterator<Item = &'a CommandIntent> {
    let overlaps =
        |intent: &CommandIntent| intent.from <= command.ended && intent.until >= command.started;
    intents.all.iter().filter(move |intent| intent.command_index != index && overlaps(intent))
}
