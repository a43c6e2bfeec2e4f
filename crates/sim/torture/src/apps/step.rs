//! User actions and faults on two apps, with a one-line text form.
//!
//! Every step is valid in every state, so any subsequence of a list of steps can be run.

use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use serde::{Deserialize, Serialize};

pub(super) const TERMINALS: [usize; 3] = [1, 2, 3];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AppStep {
    /// Waits a few seconds at most for a process of the component to run.
    Await(ProjectId, AppComponent),
    /// Saves a version of the component that fails on start.
    Break(ProjectId, AppComponent),
    /// Makes all components but `Api` containers, for the whole round.
    Containers,
    /// Saves a working version of the component.
    Edit(ProjectId, AppComponent),
    /// Makes the component's running process exit with 1.
    Fail(ProjectId, AppComponent),
    Interrupt(usize, InterruptKind),
    Kill(VictimProcess),
    /// Suspends the victim for a few seconds while later steps continue.
    Pause(VictimProcess),
    /// Kills every process.
    Reboot,
    /// Waits until every command has exited or is in the foreground with a ready app.
    Settle,
    /// Runs a command in a terminal once the previous one has exited. A foreground `up` gets Ctrl-C
    /// first.
    Run(usize, ProjectId, CliCommand),
    /// Sleeps for this many milliseconds.
    Wait(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ProjectId {
    Alpha,
    Beta,
}

/// A role of the test program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppComponent {
    /// A service that has a build step and is replaced without downtime.
    Api,
    Build,
    /// The test command that `synod test` runs.
    Check,
    /// A service that owns a directory.
    Db,
    /// A task that must finish before `Web` starts.
    Migrate,
    /// A service that runs under a shell, has a fixed port and depends on `Migrate`.
    Web,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CliCommand {
    DaemonRestart,
    DaemonStart,
    Down,
    Plan,
    Restart(AppComponent),
    Stop(AppComponent),
    Test,
    Up,
    UpDetached,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InterruptKind {
    CtrlC,
    /// The terminal is closed.
    HangUp,
    Term,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VictimProcess {
    Daemon,
    Shim(ProjectId, AppComponent),
}

impl ProjectId {
    pub(super) const ALL: [Self; 2] = [Self::Alpha, Self::Beta];
}

impl AppComponent {
    pub(super) const ALL: [Self; 6] =
        [Self::Api, Self::Build, Self::Check, Self::Db, Self::Migrate, Self::Web];
    pub(super) const SERVICES: [Self; 3] = [Self::Api, Self::Db, Self::Web];
    pub(super) const DEPLOYED: [Self; 4] = [Self::Api, Self::Db, Self::Migrate, Self::Web];
}

impl AppStep {
    /// Returns every possible step except `Wait`.
    fn all() -> Vec<Self> {
        let mut all = vec![Self::Containers, Self::Reboot, Self::Settle];
        let mut victims = vec![VictimProcess::Daemon];
        let mut kinds = vec![
            CliCommand::DaemonRestart,
            CliCommand::DaemonStart,
            CliCommand::Down,
            CliCommand::Plan,
        ];
        kinds.extend([CliCommand::Test, CliCommand::Up, CliCommand::UpDetached]);
        kinds.extend(
            AppComponent::SERVICES.iter().flat_map(|&component| {
                [CliCommand::Restart(component), CliCommand::Stop(component)]
            }),
        );
        for project in ProjectId::ALL {
            for component in AppComponent::DEPLOYED {
                all.extend(
                    [Self::Break, Self::Edit, Self::Fail].map(|step| step(project, component)),
                );
                victims.push(VictimProcess::Shim(project, component));
            }
            all.extend(AppComponent::ALL.map(|component| Self::Await(project, component)));
            for terminal in TERMINALS {
                all.extend(kinds.iter().map(|&kind| Self::Run(terminal, project, kind)));
            }
        }
        for interrupt in [InterruptKind::CtrlC, InterruptKind::HangUp, InterruptKind::Term] {
            all.extend(TERMINALS.map(|terminal| Self::Interrupt(terminal, interrupt)));
        }
        all.extend(victims.iter().flat_map(|&victim| [Self::Kill(victim), Self::Pause(victim)]));
        all
    }
}

/// Reads a step from each line that is neither empty nor a comment.
pub(super) fn parse(text: &str) -> anyhow::Result<Vec<AppStep>> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .map(|(number, line)| line.parse::<AppStep>().with_context(|| format!("line {number}")))
        .collect()
}

pub(super) fn to_text(steps: &[AppStep]) -> String {
    steps.iter().map(|step| format!("{step}\n")).collect()
}

impl FromStr for AppStep {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Self> {
        let parse_wait =
            || line.strip_prefix("wait ")?.strip_suffix(" ms")?.parse().ok().map(Self::Wait);
        let parse_other = || Self::all().into_iter().find(|step| step.to_string() == line);
        parse_wait().or_else(parse_other).with_context(|| {
            format!("`{line}` is not a valid step; docs/internals/torture.md lists them")
        })
    }
}

impl fmt::Display for AppStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Await(project, component) => write!(f, "await {project}/{component}"),
            Self::Break(project, component) => write!(f, "break {project}/{component}"),
            Self::Edit(project, component) => write!(f, "edit {project}/{component}"),
            Self::Fail(project, component) => write!(f, "fail {project}/{component}"),
            Self::Interrupt(terminal, InterruptKind::CtrlC) => write!(f, "{terminal}: ctrl-c"),
            Self::Interrupt(terminal, InterruptKind::HangUp) => write!(f, "{terminal}: hang up"),
            Self::Interrupt(terminal, InterruptKind::Term) => write!(f, "{terminal}: term"),
            Self::Kill(victim) => write!(f, "kill {victim}"),
            Self::Pause(victim) => write!(f, "pause {victim}"),
            Self::Containers => f.write_str("containers"),
            Self::Reboot => f.write_str("reboot"),
            Self::Settle => f.write_str("settle"),
            Self::Run(terminal, project, kind) => write!(f, "{terminal}: {project}$ {kind}"),
            Self::Wait(ms) => write!(f, "wait {ms} ms"),
        }
    }
}

impl fmt::Display for ProjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for AppComponent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for CliCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DaemonRestart => f.write_str("daemon restart"),
            Self::DaemonStart => f.write_str("daemon start"),
            Self::Down => f.write_str("down"),
            Self::Plan => f.write_str("up --plan"),
            Self::Restart(component) => write!(f, "restart {component}"),
            Self::Stop(component) => write!(f, "stop {component}"),
            Self::Test => f.write_str("test"),
            Self::Up => f.write_str("up"),
            Self::UpDetached => f.write_str("up -d"),
        }
    }
}

impl fmt::Display for VictimProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Daemon => f.write_str("daemon"),
            Self::Shim(project, component) => write!(f, "shim {project}/{component}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apps::generator::steps;

    #[test]
    fn steps_round_trip() {
        for seed in 0..50 {
            assert_eq!(parse(&to_text(&steps(seed))).unwrap(), steps(seed));
        }
    }

    #[test]
    fn reports_line_of_invalid_step() {
        let error = parse("# a comment\nsettle\n4: alpha$ up\n").unwrap_err();
        assert!(
            format!("{error:#}").starts_with("line 3: `4: alpha$ up` is not a valid step"),
            "{error:#}"
        );
    }
}
