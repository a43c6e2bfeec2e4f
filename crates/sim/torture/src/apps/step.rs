//! What a person or a mishap does to two apps, as one line of text each.
//!
//! Every step can be taken in every state, so any part of a list of steps is a list of steps.

use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use serde::{Deserialize, Serialize};

pub(super) const TERMINALS: [usize; 3] = [1, 2, 3];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Waits some seconds at most, until a program of the part runs.
    Await(Project, Part),
    /// Saves a version of the part that fails at its start.
    Break(Project, Part),
    /// Saves a version of the part that works.
    Edit(Project, Part),
    /// The part's running program exits with 1.
    Fail(Project, Part),
    Interrupt(usize, Interrupt),
    Kill(Victim),
    /// Stops the victim for some seconds, while the next steps are taken.
    Pause(Victim),
    /// Kills every process.
    Reboot,
    /// Waits until the commands have ended, or stay in the foreground with a ready app.
    Settle,
    /// Types a command in a terminal, once the command before it has ended. A foreground `up` gets Ctrl-C first.
    Type(usize, Project, Verb),
    /// Milliseconds.
    Wait(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Project {
    Alpha,
    Beta,
}

/// What the test program plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Part {
    /// A service that is built, and replaced without a gap.
    Api,
    Build,
    /// The command of `synod test`.
    Check,
    /// A service that owns a directory.
    Db,
    /// A task.
    Migrate,
    /// A service below a shell, which has a fixed port and needs the task.
    Web,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    DaemonRestart,
    DaemonStart,
    Down,
    Plan,
    Restart(Part),
    Stop(Part),
    Test,
    Up,
    UpDetached,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interrupt {
    CtrlC,
    /// The terminal is closed.
    HangUp,
    Term,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    Daemon,
    Shim(Project, Part),
}

impl Project {
    pub(super) const ALL: [Self; 2] = [Self::Alpha, Self::Beta];
}

impl Part {
    pub(super) const ALL: [Self; 6] =
        [Self::Api, Self::Build, Self::Check, Self::Db, Self::Migrate, Self::Web];
    pub(super) const SERVICES: [Self; 3] = [Self::Api, Self::Db, Self::Web];
    pub(super) const OF_APP: [Self; 4] = [Self::Api, Self::Db, Self::Migrate, Self::Web];
}

impl Step {
    /// Every step but the waits.
    fn all() -> Vec<Self> {
        let mut all = vec![Self::Reboot, Self::Settle];
        let mut victims = vec![Victim::Daemon];
        let mut verbs = vec![Verb::DaemonRestart, Verb::DaemonStart, Verb::Down, Verb::Plan];
        verbs.extend([Verb::Test, Verb::Up, Verb::UpDetached]);
        verbs.extend(
            Part::SERVICES.iter().flat_map(|&part| [Verb::Restart(part), Verb::Stop(part)]),
        );
        for project in Project::ALL {
            for part in Part::OF_APP {
                all.extend([Self::Break, Self::Edit, Self::Fail].map(|step| step(project, part)));
                victims.push(Victim::Shim(project, part));
            }
            all.extend(Part::ALL.map(|part| Self::Await(project, part)));
            for terminal in TERMINALS {
                all.extend(verbs.iter().map(|&verb| Self::Type(terminal, project, verb)));
            }
        }
        for how in [Interrupt::CtrlC, Interrupt::HangUp, Interrupt::Term] {
            all.extend(TERMINALS.map(|terminal| Self::Interrupt(terminal, how)));
        }
        all.extend(victims.iter().flat_map(|&victim| [Self::Kill(victim), Self::Pause(victim)]));
        all
    }
}

/// Reads a step from each line that is neither empty nor a comment.
pub(super) fn parse(text: &str) -> anyhow::Result<Vec<Step>> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .map(|(number, line)| line.parse::<Step>().with_context(|| format!("line {number}")))
        .collect()
}

pub(super) fn print(steps: &[Step]) -> String {
    steps.iter().map(|step| format!("{step}\n")).collect()
}

impl FromStr for Step {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> anyhow::Result<Self> {
        let wait = || line.strip_prefix("wait ")?.strip_suffix(" ms")?.parse().ok().map(Self::Wait);
        let other = || Self::all().into_iter().find(|step| step.to_string() == line);
        wait()
            .or_else(other)
            .with_context(|| format!("`{line}` is no step; docs/torture.md lists them"))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Await(project, part) => write!(f, "await {project}/{part}"),
            Self::Break(project, part) => write!(f, "break {project}/{part}"),
            Self::Edit(project, part) => write!(f, "edit {project}/{part}"),
            Self::Fail(project, part) => write!(f, "fail {project}/{part}"),
            Self::Interrupt(terminal, Interrupt::CtrlC) => write!(f, "{terminal}: ctrl-c"),
            Self::Interrupt(terminal, Interrupt::HangUp) => write!(f, "{terminal}: hang up"),
            Self::Interrupt(terminal, Interrupt::Term) => write!(f, "{terminal}: term"),
            Self::Kill(victim) => write!(f, "kill {victim}"),
            Self::Pause(victim) => write!(f, "pause {victim}"),
            Self::Reboot => f.write_str("reboot"),
            Self::Settle => f.write_str("settle"),
            Self::Type(terminal, project, verb) => write!(f, "{terminal}: {project}$ {verb}"),
            Self::Wait(ms) => write!(f, "wait {ms} ms"),
        }
    }
}

impl fmt::Display for Project {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DaemonRestart => f.write_str("daemon restart"),
            Self::DaemonStart => f.write_str("daemon start"),
            Self::Down => f.write_str("down"),
            Self::Plan => f.write_str("up --plan"),
            Self::Restart(part) => write!(f, "restart {part}"),
            Self::Stop(part) => write!(f, "stop {part}"),
            Self::Test => f.write_str("test"),
            Self::Up => f.write_str("up"),
            Self::UpDetached => f.write_str("up -d"),
        }
    }
}

impl fmt::Display for Victim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Daemon => f.write_str("daemon"),
            Self::Shim(project, part) => write!(f, "shim {project}/{part}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apps::choice::steps;

    #[test]
    fn the_steps_of_any_seed_are_read_as_they_were_printed() {
        for seed in 0..50 {
            assert_eq!(parse(&print(&steps(seed))).unwrap(), steps(seed));
        }
    }

    #[test]
    fn an_unknown_step_is_named_with_its_line() {
        let error = parse("# a comment\nsettle\n4: alpha$ up\n").unwrap_err();
        assert!(format!("{error:#}").starts_with("line 3: `4: alpha$ up` is no step"), "{error:#}");
    }
}
