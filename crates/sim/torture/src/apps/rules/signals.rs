//! Rules two and three: no signal that no verb meant, TERM once, and the last ready instance goes only when it must.

use super::Finding;
use crate::apps::history::{Life, Ms, OPEN};
use crate::apps::step::{Part, Step, Verb, Victim};
use crate::apps::wishes::{Goal, LATE_MS, Wish, Wishes};

pub(super) fn unmeant(wishes: &Wishes<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for life in lives(wishes).filter(|life| !had_accident(wishes, life)) {
        let part = life.start.part;
        if life.terms.len() > 1 {
            found.push(format!("{part} gets TERM more than once"));
        }
        if life.terms.first().is_some_and(|&at| !is_end_meant(wishes, life, at)) {
            found.push(format!("{part} gets a TERM that no command meant"));
        }
        if life.ended != OPEN && life.code.is_none() && !is_kill_meant(wishes, life) {
            found.push(format!("{part} is killed, which no command meant"));
        }
    }
    found
}

/// Instances that were known to be ready, and were ended for a successor that could not take over.
pub(super) fn gaps(wishes: &Wishes<'_>) -> Vec<Finding> {
    let is_gap = |life: &&Life| {
        let Some(&at) = life.terms.first() else { return false };
        let saw_it = |wish: &Wish| {
            wish.goal.is_up() && wish.is_certain && (life.begun..at).contains(&wish.until)
        };
        let reasons = reasons(wishes, life, at);
        wishes.all.iter().any(saw_it)
            && !had_accident(wishes, life)
            && !reasons.is_empty()
            && !reasons.iter().any(|wish| must_go(wishes, life, at, wish))
    };
    let gaps = lives(wishes).filter(is_gap);
    gaps.map(|life| format!("the last ready {} goes before its successor can run", life.start.part))
        .collect()
}

fn must_go(wishes: &Wishes<'_>, life: &Life, at: Ms, wish: &Wish) -> bool {
    let (history, project) = (wishes.history, wishes.project);
    match (life.start.part, wish.goal) {
        (_, Goal::Down | Goal::Stop(_)) => true,
        (Part::Api, _) => history.lives_of(project, Part::Api).any(|other| {
            other.pid != life.pid && !other.start.version.is_broken && other.ran(wish.from, at)
        }),
        (Part::Web, Goal::Up | Goal::UpForTest) => {
            let wanted = history.version(project, Part::Migrate, wish.from).number;
            let mut tasks = history.lives_of(project, Part::Migrate);
            tasks.any(|task| {
                task.code == Some(0) && task.ended <= at && task.start.version.number >= wanted
            })
        }
        _ => true,
    }
}

fn lives<'a>(wishes: &'a Wishes<'_>) -> impl Iterator<Item = &'a Life> {
    wishes.history.lives.iter().filter(|life| life.start.project == wishes.project)
}

/// Whether it lost its shim or its machine.
fn had_accident(wishes: &Wishes<'_>, life: &Life) -> bool {
    let shim = Step::Kill(Victim::Shim(wishes.project, life.start.part));
    wishes.history.has(life.begun, life.ended, |step| step == shim || step == Step::Reboot)
}

fn is_end_meant(wishes: &Wishes<'_>, life: &Life, at: Ms) -> bool {
    match life.start.part {
        Part::Build | Part::Check => interrupts_of_owner(wishes, life) > 0,
        _ => !reasons(wishes, life, at).is_empty(),
    }
}

/// The wishes that may have ended an instance at that time.
fn reasons(wishes: &Wishes<'_>, life: &Life, at: Ms) -> Vec<Wish> {
    let part = life.start.part;
    // The instance was decided on before its program started.
    let decided = life.begun.saturating_sub(LATE_MS);
    let oldest = wishes.oldest(part, decided, life.begun);
    let is_reason = |wish: &&Wish| match wish.goal {
        Goal::Down => true,
        Goal::Restart(meant) | Goal::Stop(meant) => meant == part,
        // A task that is under way finishes first.
        _ => {
            part != Part::Migrate
                && wishes.history.version(wishes.project, part, wish.until).number > oldest
        }
    };
    let in_time = wishes.all.iter().filter(|wish| wish.from <= at && wish.until >= decided);
    in_time.filter(is_reason).copied().collect()
}

/// The program ends well within its grace, so only an impatient person may have it killed.
fn is_kill_meant(wishes: &Wishes<'_>, life: &Life) -> bool {
    match life.start.part {
        Part::Build => return interrupts_of_owner(wishes, life) > 0,
        Part::Check => return interrupts_of_owner(wishes, life) > 1,
        _ => {}
    }
    wishes.history.commands.iter().any(|command| {
        let needed = match command.verb {
            Verb::Down | Verb::Up => 2,
            Verb::Test => 1,
            _ => return false,
        };
        let at = command.asked_to_end().nth(needed - 1);
        command.project == wishes.project && at.is_some_and(|at| life.ran(at - 1, command.ended))
    })
}

fn interrupts_of_owner(wishes: &Wishes<'_>, life: &Life) -> usize {
    life.start.command.map_or(0, |number| wishes.history.commands[number].interrupts.len())
}
