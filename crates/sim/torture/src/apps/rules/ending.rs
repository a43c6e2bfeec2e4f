//! Rule five: in the end runs what the last command said.

use super::Finding;
use crate::apps::history::{History, Life, Ms, OPEN};
use crate::apps::step::{Part, Project, Step, Verb};
use crate::apps::wishes::Wishes;

/// Whether no command can have any further effect.
pub(crate) fn is_quiet(history: &History, now: Ms) -> bool {
    let is_quiet = |project| Wishes::of(history, project).all.iter().all(|wish| wish.until <= now);
    Project::ALL.into_iter().all(is_quiet)
}

/// What differs now from all that the commands allow.
pub(crate) fn unreached(history: &History, now: Ms) -> Vec<Finding> {
    let mut found = Vec::new();
    for project in Project::ALL {
        let wishes = Wishes::of(history, project);
        for part in Part::ALL {
            let wrong = differs(&wishes, part, now);
            found.extend(wrong.map(|wrong| format!("in the end {part} {wrong}")));
        }
    }
    found
}

fn differs(wishes: &Wishes<'_>, part: Part, now: Ms) -> Option<&'static str> {
    let lives = || wishes.history.lives_of(wishes.project, part);
    let running: Vec<&Life> = lives().filter(|life| life.ended == OPEN).collect();
    let allowed = wishes.allowed(Some(part), now);
    let is_current = |life: &Life| life.start.version.number >= wishes.oldest(part, now, now);
    let may_run = allowed.present && Part::OF_APP.contains(&part);
    if !running.is_empty() && !may_run {
        return Some("still runs");
    }
    if !Part::OF_APP.contains(&part) || wishes.may_be_broken(now, now) {
        return None;
    }
    match (part, &running[..]) {
        (_, []) if allowed.absent => None,
        (Part::Migrate, []) if lives().any(|task| task.code == Some(0) && is_current(task)) => None,
        (Part::Migrate, _) => Some("is not done"),
        (_, []) => Some("does not run"),
        (_, [one]) if is_current(one) => None,
        (_, [_]) => Some("runs in an old version"),
        _ => Some("runs more than once"),
    }
}

/// After a reboot, only a command that needs the daemon may bring the apps back.
pub(super) fn unasked_starts(history: &History) -> Vec<Finding> {
    let reboots = history.steps.iter().filter(|(_, step)| *step == Step::Reboot);
    let has_unasked_start = |&(at, _): &(Ms, Step)| {
        let asking = history.commands.iter().filter(|command| command.verb != Verb::Plan);
        let asked = asking.map(|command| command.begun).find(|&begun| begun >= at).unwrap_or(OPEN);
        let mut instances =
            history.lives.iter().filter(|life| Part::OF_APP.contains(&life.start.part));
        instances.any(|life| life.begun > at && life.begun < asked)
    };
    reboots
        .filter(|reboot| has_unasked_start(reboot))
        .map(|_| "`up --plan` starts apps".to_owned())
        .collect()
}
