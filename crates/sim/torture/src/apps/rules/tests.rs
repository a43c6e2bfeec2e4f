//! Checks that each rule accepts a small valid history and rejects a variation of it.

use super::{COMMAND_TIMEOUT_MS, check_invariants, convergence};
use crate::apps::history::{AppHistory, CommandRecord, Millis, NEVER, ProcessRecord};
use crate::apps::program::ProcessStart;
use crate::apps::project::ComponentVersion;
use crate::apps::step::AppComponent::{self, Api, Db, Migrate, Web};
use crate::apps::step::ProjectId::{self, Alpha, Beta};
use crate::apps::step::{AppStep, CliCommand};

const LATER: Millis = 20_000;
const END: Millis = 100_000;

/// Returns a history in which project alpha is running.
fn running_app_history() -> AppHistory {
    let mut history = AppHistory::default();
    push_command(&mut history, Alpha, CliCommand::UpDetached, 1000, 0);
    for component in AppComponent::DEPLOYED {
        push_process(&mut history, component, 0, 1100);
    }
    let task = first_process(&mut history, Migrate);
    (task.ended, task.exit_code) = (1200, Some(0));
    history
}

/// Appends a command that takes one second.
fn push_command(
    history: &mut AppHistory,
    project: ProjectId,
    kind: CliCommand,
    started: Millis,
    code: i32,
) {
    let (ready, interrupts, output) = Default::default();
    let (ended, code) = (started + 1000, Some(code));
    history.commands.push(CommandRecord {
        project,
        kind,
        started,
        ready_at: ready,
        interrupts,
        ended,
        exit_code: code,
        output,
    });
}

fn push_process(history: &mut AppHistory, component: AppComponent, number: u32, started: Millis) {
    let version = ComponentVersion { number, is_broken: false };
    let start =
        ProcessStart { project: Alpha, component, version, command: None, is_second_owner: false };
    let pid = history.processes.len() as u32;
    history.processes.push(ProcessRecord {
        pid,
        start,
        started,
        sigterms: vec![],
        ended: NEVER,
        exit_code: None,
    });
}

fn first_process(history: &mut AppHistory, component: AppComponent) -> &mut ProcessRecord {
    history.processes.iter_mut().find(|process| process.start.component == component).unwrap()
}

fn terminate(history: &mut AppHistory, component: AppComponent, at: Millis) {
    let process = first_process(history, component);
    (process.ended, process.exit_code) = (at + 100, Some(143));
    process.sigterms.push(at);
}

#[track_caller]
fn check(history: &AppHistory, expected: &[&str]) {
    assert_eq!(
        [check_invariants(history, END), convergence::check(history, END)].concat(),
        expected
    );
}

#[test]
fn data_has_one_owner() {
    let mut history = running_app_history();
    check(&history, &[]);
    first_process(&mut history, Db).start.is_second_owner = true;
    check(&history, &["db starts while another has its data or port"]);
}

#[test]
fn rejects_unintended_and_repeated_signals() {
    let mut history = running_app_history();
    push_command(&mut history, Alpha, CliCommand::Stop(Db), LATER, 0);
    terminate(&mut history, Db, LATER + 100);
    check(&history, &[]);
    first_process(&mut history, Db).sigterms.push(LATER + 150);
    check(&history, &["db gets TERM more than once"]);

    let mut history = running_app_history();
    push_command(&mut history, Beta, CliCommand::Down, LATER, 3);
    terminate(&mut history, Db, LATER + 100);
    first_process(&mut history, Api).ended = LATER;
    let expected = ["api is killed unexpectedly", "db gets an unexpected TERM"];
    assert_eq!(check_invariants(&history, END), expected);
}

#[test]
fn old_instance_must_wait_for_migration() {
    let deploy_history = |task_ends: Millis| {
        let mut history = running_app_history();
        history
            .steps
            .extend([Web, Migrate].map(|component| (LATER - 1, AppStep::Edit(Alpha, component))));
        push_command(&mut history, Alpha, CliCommand::UpDetached, LATER, 0);
        push_process(&mut history, Migrate, 1, LATER + 100);
        let task = history.processes.last_mut().unwrap();
        (task.ended, task.exit_code) = (task_ends, Some(0));
        terminate(&mut history, Web, LATER + 400);
        push_process(&mut history, Web, 1, LATER + 800);
        history
    };
    check(&deploy_history(LATER + 300), &[]);
    check(
        &deploy_history(LATER + 700),
        &["the last ready web stops before its replacement can run"],
    );
}

#[test]
fn checks_exit_time_and_code() {
    let stop_history = |code: i32, ended: Millis| {
        let mut history = running_app_history();
        push_command(&mut history, Alpha, CliCommand::Stop(Db), LATER, code);
        history.commands[1].ended = ended;
        terminate(&mut history, Db, LATER + 100);
        history
    };
    check(&stop_history(0, LATER + 300), &[]);
    check(&stop_history(0, LATER + 150), &["`stop db` succeeds before it has taken effect"]);
    check(&stop_history(1, LATER + 300), &["`stop db` exits with the wrong code: exit 1"]);
    check(&stop_history(0, LATER + COMMAND_TIMEOUT_MS + 1), &["`stop db` does not exit"]);
}

#[test]
fn overlapping_commands_apply_in_either_order() {
    let check_stop_then_up = |up_start: Millis| {
        let mut history = running_app_history();
        push_command(&mut history, Alpha, CliCommand::Stop(Db), LATER, 0);
        terminate(&mut history, Db, LATER + 100);
        push_command(&mut history, Alpha, CliCommand::UpDetached, up_start, 0);
        convergence::check(&history, END)
    };
    assert!(check_stop_then_up(LATER + 500).is_empty());
    assert_eq!(check_stop_then_up(LATER + 1500), ["in the end db does not run"]);
}
