//! What happened in a round: all that the rules get to see.

use rustix::time::{ClockId, clock_gettime};

use super::program::Start;
use super::project::Version;
use super::step::{Interrupt, Part, Project, Step, Verb};

/// A time of the machine's monotonic clock, which all processes share.
pub(super) type Ms = u64;

/// The end of what has not ended.
pub(super) const OPEN: Ms = Ms::MAX / 2;

pub(super) fn now() -> Ms {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as Ms * 1000 + time.tv_nsec as Ms / 1_000_000
}

#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) commands: Vec<Command>,
    pub(super) lives: Vec<Life>,
    /// The edits and mishaps that had somebody to hit.
    pub(super) steps: Vec<(Ms, Step)>,
}

#[derive(Debug)]
pub(super) struct Command {
    pub(super) project: Project,
    pub(super) verb: Verb,
    pub(super) begun: Ms,
    /// When a foreground `up` said that the app is ready.
    pub(super) ready: Option<Ms>,
    pub(super) interrupts: Vec<(Ms, Interrupt)>,
    pub(super) ended: Ms,
    /// None if a signal ended it.
    pub(super) code: Option<i32>,
    pub(super) said: String,
}

/// One process of the test program.
#[derive(Debug)]
pub(super) struct Life {
    pub(super) pid: u32,
    pub(super) start: Start,
    pub(super) begun: Ms,
    pub(super) terms: Vec<Ms>,
    pub(super) ended: Ms,
    /// None if it was killed.
    pub(super) code: Option<u8>,
}

impl History {
    pub(super) fn lives_of(&self, project: Project, part: Part) -> impl Iterator<Item = &Life> {
        self.lives
            .iter()
            .filter(move |life| (life.start.project, life.start.part) == (project, part))
    }

    /// The versions of a part that were saved until then, oldest first.
    pub(super) fn versions(&self, project: Project, part: Part, until: Ms) -> Vec<Version> {
        let saves = self.steps.iter().filter(|(at, _)| *at <= until).filter_map(|(_, step)| {
            let is_broken = *step == Step::Break(project, part);
            (is_broken || *step == Step::Edit(project, part)).then_some(is_broken)
        });
        let all = (0..).zip(std::iter::once(false).chain(saves));
        all.map(|(number, is_broken)| Version { number, is_broken }).collect()
    }

    pub(super) fn version(&self, project: Project, part: Part, at: Ms) -> Version {
        self.versions(project, part, at).pop().expect("each part has a first version")
    }

    /// Whether such a step was taken in that time, both ends included.
    pub(super) fn has(&self, from: Ms, until: Ms, is_meant: impl Fn(Step) -> bool) -> bool {
        self.steps.iter().any(|&(at, step)| (from..=until).contains(&at) && is_meant(step))
    }

    /// The build or the check that a command has started.
    pub(super) fn child(&self, command: usize, part: Part) -> Option<&Life> {
        self.lives
            .iter()
            .find(|life| life.start.part == part && life.start.command == Some(command))
    }

    /// Everything in the order of time, for whoever looks into a failure.
    pub(super) fn timeline(&self) -> String {
        let mut lines: Vec<(Ms, String)> = Vec::new();
        lines.extend(self.steps.iter().map(|(at, step)| (*at, step.to_string())));
        for (number, command) in self.commands.iter().enumerate() {
            let name = format!("#{number} {}$ {}", command.project, command.verb);
            lines.push((command.begun, name.clone()));
            lines.extend(
                command.interrupts.iter().map(|(at, how)| (*at, format!("{name}: {how:?}"))),
            );
            lines.push((command.ended, format!("{name}: {}", exit(command.code))));
        }
        for life in &self.lives {
            let Start { project, part, version, .. } = life.start;
            let name = format!("    {project}/{part} {version} [{}]", life.pid);
            lines.push((life.begun, format!("{name} starts")));
            lines.extend(life.terms.iter().map(|at| (*at, format!("{name} gets TERM"))));
            lines.push((life.ended, format!("{name}: {}", exit(life.code.map(i32::from)))));
        }
        lines.retain(|(at, _)| *at != OPEN);
        lines.sort_by_key(|(at, _)| *at);
        let first = lines.first().map_or(0, |(at, _)| *at);
        lines.iter().map(|(at, line)| format!("{:>6} {line}\n", at - first)).collect()
    }
}

pub(super) fn exit(code: Option<i32>) -> String {
    code.map_or_else(|| "killed".to_owned(), |code| format!("exit {code}"))
}

impl Life {
    /// Whether it ran at some moment of that time.
    pub(super) fn ran(&self, from: Ms, until: Ms) -> bool {
        self.begun <= until && self.ended > from
    }
}

impl Command {
    /// When Ctrl-C or TERM came, which ask a command to end in order.
    pub(super) fn asked_to_end(&self) -> impl Iterator<Item = Ms> {
        self.interrupts.iter().filter(|(_, how)| *how != Interrupt::HangUp).map(|(at, _)| *at)
    }

    /// Whether it is a foreground `up` that nobody has interrupted.
    pub(super) fn stays(&self) -> bool {
        self.verb == Verb::Up && self.interrupts.is_empty() && self.ended == OPEN
    }
}
