//! The five rules. Each reads the history alone, and none asks Synod what it thinks.

mod commands;
pub(super) mod ending;
mod signals;
#[cfg(test)]
mod tests;

use super::history::History;
use super::step::Project;
use super::wishes::Wishes;

pub(super) use commands::IN_TIME_MS;

/// What went wrong, in words that are the same whenever that goes wrong.
pub(super) type Finding = String;

/// The rules that hold at every moment. The fifth is in [`ending`].
pub(super) fn broken(history: &History, now: u64) -> Vec<Finding> {
    let mut found = second_owners(history);
    for project in Project::ALL {
        let wishes = Wishes::of(history, project);
        found.extend(signals::unmeant(&wishes));
        found.extend(signals::gaps(&wishes));
        found.extend(commands::wrong(&wishes, now));
    }
    found.extend(ending::unasked_starts(history));
    found
}

fn second_owners(history: &History) -> Vec<Finding> {
    let seconds = history.lives.iter().filter(|life| life.start.is_second_owner);
    seconds
        .map(|life| format!("{} starts while another has its data or port", life.start.part))
        .collect()
}
