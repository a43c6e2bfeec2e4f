//! One list of steps, on a machine of its own, and the same closing steps after each.

use std::fs;
use std::path::Path;

use super::driver::StepDriver;
use super::history::{Millis, now};
use super::rules::{self, RuleViolation, convergence};
use super::step::{AppComponent, AppStep, CliCommand, InterruptKind, ProjectId, TERMINALS};

/// How long the apps may take to get where they should be, once no command runs.
const CONVERGE_TIMEOUT_MS: Millis = 25_000;

pub(super) fn run(
    synod: &Path,
    dir: &Path,
    steps: &[AppStep],
) -> anyhow::Result<Vec<RuleViolation>> {
    let mut driver = StepDriver::new(synod, dir)?;
    let mut violations = execute_and_check(&mut driver, steps)?;
    // Whatever has happened, a mended app comes up, and goes down.
    let mut fixes = Vec::new();
    for (project, component) in ProjectId::ALL
        .into_iter()
        .flat_map(|project| AppComponent::DEPLOYED.map(|component| (project, component)))
    {
        let is_broken = driver.history.version(project, component, now()).is_broken;
        fixes.extend(is_broken.then_some(AppStep::Edit(project, component)));
    }
    for (before, kind) in [(fixes, CliCommand::UpDetached), (vec![], CliCommand::Down)] {
        if violations.is_empty() {
            let both =
                [AppStep::Run(1, ProjectId::Alpha, kind), AppStep::Run(2, ProjectId::Beta, kind)];
            violations = execute_and_check(&mut driver, &[&before[..], &both].concat())?;
        }
    }
    fs::write(dir.join("timeline.txt"), driver.history.timeline())?;
    if !violations.is_empty() {
        // The machine's end kills the processes, but would leave their cgroups.
        driver.execute(AppStep::Reboot)?;
        driver.execute(AppStep::Run(1, ProjectId::Alpha, CliCommand::Down))?;
        driver.execute(AppStep::Run(1, ProjectId::Beta, CliCommand::Down))?;
        driver.execute(AppStep::Settle)?;
    }
    // A daemon that is still ending would write into the folder while that is removed.
    driver.execute(AppStep::Reboot)?;
    violations.sort();
    violations.dedup();
    Ok(violations)
}

/// Takes the steps, closes the terminals, and judges.
fn execute_and_check(
    driver: &mut StepDriver,
    steps: &[AppStep],
) -> anyhow::Result<Vec<RuleViolation>> {
    steps.iter().try_for_each(|&step| driver.execute(step))?;
    driver.execute(AppStep::Settle)?;
    for terminal in TERMINALS {
        driver.execute(AppStep::Interrupt(terminal, InterruptKind::HangUp))?;
    }
    if steps.contains(&AppStep::Reboot) {
        driver.execute(AppStep::Wait(1000))?;
        driver.execute(AppStep::Run(1, ProjectId::Alpha, CliCommand::DaemonStart))?;
    }
    driver.execute(AppStep::Settle)?;
    driver.wait(CONVERGE_TIMEOUT_MS, |driver| convergence::is_quiescent(&driver.history, now()))?;
    driver.wait(CONVERGE_TIMEOUT_MS, |driver| {
        convergence::check(&driver.history, now()).is_empty()
    })?;
    Ok([
        rules::check_invariants(&driver.history, now()),
        convergence::check(&driver.history, now()),
    ]
    .concat())
}
