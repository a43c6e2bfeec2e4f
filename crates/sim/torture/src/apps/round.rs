//! One list of steps, on a machine of its own, and the same closing steps after each.

use std::fs;
use std::path::Path;

use super::desk::Desk;
use super::history::{Ms, now};
use super::rules::{self, Finding, ending};
use super::step::{Interrupt, Part, Project, Step, TERMINALS, Verb};

/// How long the apps may take to get where they should be, once no command runs.
const REACHED_MS: Ms = 25_000;

pub(super) fn run(synod: &Path, folder: &Path, steps: &[Step]) -> anyhow::Result<Vec<Finding>> {
    let mut desk = Desk::new(synod, folder)?;
    let mut found = play(&mut desk, steps)?;
    // Whatever has happened, a mended app comes up, and goes down.
    let mut mends = Vec::new();
    for (project, part) in
        Project::ALL.into_iter().flat_map(|of| Part::OF_APP.map(|part| (of, part)))
    {
        let is_broken = desk.history.version(project, part, now()).is_broken;
        mends.extend(is_broken.then_some(Step::Edit(project, part)));
    }
    for (before, verb) in [(mends, Verb::UpDetached), (vec![], Verb::Down)] {
        if found.is_empty() {
            let both = [Step::Type(1, Project::Alpha, verb), Step::Type(2, Project::Beta, verb)];
            found = play(&mut desk, &[&before[..], &both].concat())?;
        }
    }
    fs::write(folder.join("timeline.txt"), desk.history.timeline())?;
    if !found.is_empty() {
        // The machine's end kills the processes, but would leave their cgroups.
        desk.take(Step::Reboot)?;
        desk.take(Step::Type(1, Project::Alpha, Verb::Down))?;
        desk.take(Step::Type(1, Project::Beta, Verb::Down))?;
        desk.take(Step::Settle)?;
    }
    // A daemon that is still ending would write into the folder while that is removed.
    desk.take(Step::Reboot)?;
    found.sort();
    found.dedup();
    Ok(found)
}

/// Takes the steps, closes the terminals, and judges.
fn play(desk: &mut Desk, steps: &[Step]) -> anyhow::Result<Vec<Finding>> {
    steps.iter().try_for_each(|&step| desk.take(step))?;
    desk.take(Step::Settle)?;
    for terminal in TERMINALS {
        desk.take(Step::Interrupt(terminal, Interrupt::HangUp))?;
    }
    if steps.contains(&Step::Reboot) {
        desk.take(Step::Wait(1000))?;
        desk.take(Step::Type(1, Project::Alpha, Verb::DaemonStart))?;
    }
    desk.take(Step::Settle)?;
    desk.wait(REACHED_MS, |desk| ending::is_quiet(&desk.history, now()))?;
    desk.wait(REACHED_MS, |desk| ending::unreached(&desk.history, now()).is_empty())?;
    Ok([rules::broken(&desk.history, now()), ending::unreached(&desk.history, now())].concat())
}
