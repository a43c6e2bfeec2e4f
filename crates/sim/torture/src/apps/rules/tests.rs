//! Each rule accepts a small history, and objects when one thing in it is changed.

use super::{IN_TIME_MS, broken, ending};
use crate::apps::history::{Command, History, Life, Ms, OPEN};
use crate::apps::program::Start;
use crate::apps::project::Version;
use crate::apps::step::Part::{self, Api, Db, Migrate, Web};
use crate::apps::step::Project::{self, Alpha, Beta};
use crate::apps::step::{Step, Verb};

const LATER: Ms = 20_000;
const END: Ms = 100_000;

/// Alpha has come up.
fn running() -> History {
    let mut history = History::default();
    command(&mut history, Alpha, Verb::UpDetached, 1000, 0);
    for part in Part::OF_APP {
        start(&mut history, part, 0, 1100);
    }
    let task = first(&mut history, Migrate);
    (task.ended, task.code) = (1200, Some(0));
    history
}

/// Each command lasts a second.
fn command(history: &mut History, project: Project, verb: Verb, begun: Ms, code: i32) {
    let (ready, interrupts, said) = Default::default();
    let (ended, code) = (begun + 1000, Some(code));
    history.commands.push(Command { project, verb, begun, ready, interrupts, ended, code, said });
}

fn start(history: &mut History, part: Part, number: u32, begun: Ms) {
    let version = Version { number, is_broken: false };
    let start = Start { project: Alpha, part, version, command: None, is_second_owner: false };
    let pid = history.lives.len() as u32;
    history.lives.push(Life { pid, start, begun, terms: vec![], ended: OPEN, code: None });
}

fn first(history: &mut History, part: Part) -> &mut Life {
    history.lives.iter_mut().find(|life| life.start.part == part).unwrap()
}

fn term(history: &mut History, part: Part, at: Ms) {
    let life = first(history, part);
    (life.ended, life.code) = (at + 100, Some(143));
    life.terms.push(at);
}

#[track_caller]
fn check(history: &History, expected: &[&str]) {
    assert_eq!([broken(history, END), ending::unreached(history, END)].concat(), expected);
}

#[test]
fn data_has_one_owner() {
    let mut history = running();
    check(&history, &[]);
    first(&mut history, Db).start.is_second_owner = true;
    check(&history, &["db starts while another has its data or port"]);
}

#[test]
fn a_signal_needs_a_command_of_its_project_and_comes_once() {
    let mut history = running();
    command(&mut history, Alpha, Verb::Stop(Db), LATER, 0);
    term(&mut history, Db, LATER + 100);
    check(&history, &[]);
    first(&mut history, Db).terms.push(LATER + 150);
    check(&history, &["db gets TERM more than once"]);

    let mut history = running();
    command(&mut history, Beta, Verb::Down, LATER, 3);
    term(&mut history, Db, LATER + 100);
    first(&mut history, Api).ended = LATER;
    let unmeant = ["api is killed, which no command meant", "db gets a TERM that no command meant"];
    assert_eq!(broken(&history, END), unmeant);
}

#[test]
fn the_old_instance_goes_only_after_the_task_that_its_successor_needs() {
    let deployed = |task_ends: Ms| {
        let mut history = running();
        history.steps.extend([Web, Migrate].map(|part| (LATER - 1, Step::Edit(Alpha, part))));
        command(&mut history, Alpha, Verb::UpDetached, LATER, 0);
        start(&mut history, Migrate, 1, LATER + 100);
        let task = history.lives.last_mut().unwrap();
        (task.ended, task.code) = (task_ends, Some(0));
        term(&mut history, Web, LATER + 400);
        start(&mut history, Web, 1, LATER + 800);
        history
    };
    check(&deployed(LATER + 300), &[]);
    check(&deployed(LATER + 700), &["the last ready web goes before its successor can run"]);
}

#[test]
fn a_command_ends_in_time_with_a_code_that_is_true() {
    let stopped = |code: i32, ended: Ms| {
        let mut history = running();
        command(&mut history, Alpha, Verb::Stop(Db), LATER, code);
        history.commands[1].ended = ended;
        term(&mut history, Db, LATER + 100);
        history
    };
    check(&stopped(0, LATER + 300), &[]);
    check(&stopped(0, LATER + 150), &["`stop db` succeeds before it is true"]);
    check(&stopped(1, LATER + 300), &["`stop db` ends with the wrong code: exit 1"]);
    check(&stopped(0, LATER + IN_TIME_MS + 1), &["`stop db` does not end"]);
}

#[test]
fn the_last_command_holds_and_those_that_overlap_may_hold_in_either_order() {
    let stopped_and_up = |up_begins: Ms| {
        let mut history = running();
        command(&mut history, Alpha, Verb::Stop(Db), LATER, 0);
        term(&mut history, Db, LATER + 100);
        command(&mut history, Alpha, Verb::UpDetached, up_begins, 0);
        ending::unreached(&history, END)
    };
    assert!(stopped_and_up(LATER + 500).is_empty());
    assert_eq!(stopped_and_up(LATER + 1500), ["in the end db does not run"]);
}
