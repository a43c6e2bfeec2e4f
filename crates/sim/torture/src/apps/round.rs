//! Runs one list of steps in a sandbox, then checks that both apps can still be started and
//! stopped.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use super::driver::StepDriver;
use super::history::{Millis, now};
use super::leaks::LeakDetector;
use super::rules::{self, RuleViolation, convergence};
use super::step::{AppComponent, AppStep, CliCommand, InterruptKind, ProjectId, TERMINALS};

/// Time for the apps to reach their desired state after the last command.
const CONVERGE_TIMEOUT_MS: Millis = 25_000;

pub(super) fn run(
    synod: &Path,
    dir: &Path,
    steps: &[AppStep],
) -> anyhow::Result<Vec<RuleViolation>> {
    let leaks = LeakDetector::start()?;
    let mut driver = StepDriver::new(synod, dir, steps.contains(&AppStep::Containers))?;
    let mut violations = execute_and_check(&mut driver, steps)?;
    // Whatever happened before, both apps must start and stop once their broken components are
    // repaired.
    let mut fixes = Vec::new();
    for (project, component) in ProjectId::ALL
        .into_iter()
        .flat_map(|project| AppComponent::DEPLOYED.map(|component| (project, component)))
    {
        let is_broken = driver.history.version_at(project, component, now()).is_broken;
        fixes.extend(is_broken.then_some(AppStep::Edit(project, component)));
    }
    for (setup_steps, kind) in [(fixes, CliCommand::UpDetached), (vec![], CliCommand::Down)] {
        if violations.is_empty() {
            let commands =
                [AppStep::Run(1, ProjectId::Alpha, kind), AppStep::Run(2, ProjectId::Beta, kind)];
            violations = execute_and_check(&mut driver, &[&setup_steps[..], &commands].concat())?;
        }
    }
    if violations.is_empty() {
        // A daemon that was started explicitly keeps running without apps.
        let mut stop = driver.synod_command(ProjectId::Alpha);
        stop.args(["daemon", "stop"]).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        driver.wait(CONVERGE_TIMEOUT_MS, |_| leaks.check().is_empty())?;
        violations = leaks.check();
    }
    fs::write(dir.join("timeline.txt"), driver.history.timeline())?;
    if !violations.is_empty() {
        // Take the apps down: leaving the sandbox kills their processes, but would leak their
        // cgroups.
        driver.execute(AppStep::Reboot)?;
        driver.execute(AppStep::Run(1, ProjectId::Alpha, CliCommand::Down))?;
        driver.execute(AppStep::Run(1, ProjectId::Beta, CliCommand::Down))?;
        driver.execute(AppStep::Settle)?;
    }
    // Kill all processes, or a daemon that is still exiting could write to the directory while it
    // is being removed.
    driver.execute(AppStep::Reboot)?;
    violations.sort();
    violations.dedup();
    Ok(violations)
}

/// Executes the steps, closes the terminals, and checks the rules.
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
