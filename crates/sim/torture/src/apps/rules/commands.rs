//! Rule four: each command ends in time, with the right code.

use super::Finding;
use crate::apps::history::{Command, Ms, OPEN, exit};
use crate::apps::program::CHECK_CODE;
use crate::apps::step::{Part, Step, Verb, Victim};
use crate::apps::wishes::{Goal, LATE_MS, Wish, Wishes, loses_daemon};

/// More than the longest `--wait` that a command is given, with two builds and a pause before it.
pub(crate) const IN_TIME_MS: Ms = 45_000;

pub(super) fn wrong(wishes: &Wishes<'_>, now: Ms) -> Vec<Finding> {
    let commands = wishes.history.commands.iter().enumerate();
    let own = commands.filter(|(_, command)| command.project == wishes.project);
    let judge = |(number, command): (usize, &Command)| {
        let wrong = if is_late(command, now) {
            "does not end".to_owned()
        } else if command.ended == OPEN {
            return None;
        } else if !right_codes(wishes, number, command).contains(&command.code) {
            format!("ends with the wrong code: {}", exit(command.code))
        } else if command.code == Some(0) && !has_kept_word(wishes, number, command) {
            "succeeds before it is true".to_owned()
        } else {
            return None;
        };
        Some(format!("`{}` {wrong}", command.verb))
    };
    own.filter_map(judge).collect()
}

fn is_late(command: &Command, now: Ms) -> bool {
    let due = match command.verb {
        Verb::Up => command.interrupts.first().map_or(OPEN, |(at, _)| *at),
        _ => command.begun,
    };
    command.ended.min(now) > due + IN_TIME_MS
}

/// The codes of docs/cli.md: those of the undisturbed command, and those that each disturbance adds.
fn right_codes(wishes: &Wishes<'_>, number: usize, command: &Command) -> Vec<Option<i32>> {
    let (history, begun, ended) = (wishes.history, command.begun, command.ended);
    let app = wishes.allowed(None, begun);
    let (if_present, if_absent) = match command.verb {
        Verb::Down | Verb::Restart(_) | Verb::Stop(_) => (0, 3),
        Verb::Test => (4, CHECK_CODE.into()),
        _ => (0, 0),
    };
    let starts =
        matches!(command.verb, Verb::Restart(_) | Verb::Test | Verb::Up | Verb::UpDetached);
    let is_mishap = |step| match step {
        Step::Fail(project, _) | Step::Kill(Victim::Shim(project, _)) => project == wishes.project,
        _ => false,
    };
    let is_rivalled = rivals(wishes, number, command).next().is_some();
    let rows: [(bool, &[i32]); 7] = [
        (app.present, &[if_present]),
        (app.absent, &[if_absent]),
        (is_rivalled, &[if_present, if_absent, 1, 4]),
        (starts && wishes.may_be_broken(begun, ended), &[1, 5]),
        (starts && history.has(begun.saturating_sub(LATE_MS), ended, is_mishap), &[1]),
        (loses_daemon(history, command), &[5]),
        (command.asked_to_end().next().is_some(), &[130]),
    ];
    let codes = rows.iter().filter(|(applies, _)| *applies).flat_map(|(_, codes)| *codes);
    let may_die =
        !command.interrupts.is_empty() || history.has(begun, ended, |step| step == Step::Reboot);
    codes.copied().map(Some).chain(may_die.then_some(None)).collect()
}

fn has_kept_word(wishes: &Wishes<'_>, number: usize, command: &Command) -> bool {
    let (history, project) = (wishes.history, wishes.project);
    let has_rival = |is_meant: &dyn Fn(Goal) -> bool| {
        rivals(wishes, number, command).any(|wish| is_meant(wish.goal))
    };
    let is_gone = |part| {
        has_rival(&|goal| goal.is_up() || goal == Goal::Restart(part))
            || !history.lives_of(project, part).any(|life| life.ran(command.ended, command.ended))
    };
    // Synod may not have heard yet of an instance that has just failed.
    let runs = |part, begun_after| {
        let oldest = wishes.oldest(part, command.ended, command.ended);
        has_rival(&|goal| goal == Goal::Stop(part))
            || history.lives_of(project, part).any(|life| {
                let version = life.start.version;
                life.ran(command.begun.saturating_sub(LATE_MS), command.ended)
                    && life.begun >= begun_after
                    && version.number >= oldest
                    && !version.is_broken
            })
    };
    match command.verb {
        Verb::Down => Part::OF_APP.into_iter().all(is_gone),
        Verb::Restart(part) => runs(part, command.begun),
        Verb::Stop(part) => is_gone(part),
        Verb::UpDetached => Part::SERVICES.into_iter().all(|part| runs(part, 0)),
        _ => true,
    }
}

/// The wishes of other commands that may have taken effect while this one ran.
fn rivals<'a>(
    wishes: &'a Wishes<'_>,
    number: usize,
    command: &'a Command,
) -> impl Iterator<Item = &'a Wish> {
    let overlaps = |wish: &Wish| wish.from <= command.ended && wish.until >= command.begun;
    wishes.all.iter().filter(move |wish| wish.command != number && overlaps(wish))
}
