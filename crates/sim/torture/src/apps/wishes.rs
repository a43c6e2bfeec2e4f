//! What the commands have asked for, and which of it may still hold.
//!
//! A command takes effect at some moment while it runs, and one that failed or was cut off may have had no effect.
//! So commands that overlap may take effect in either order, and the rules accept each.

use super::history::{Command, History, Ms};
use super::program::BUILD_MS;
use super::step::{Part, Project, Step, Verb, Victim};

/// How much later than a command or an instance its effect may show: a paused daemon acts when it goes on.
pub(super) const LATE_MS: Ms = 5000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    Down,
    Restart(Part),
    Stop(Part),
    Up,
    /// Up for as long as a test runs.
    UpForTest,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Wish {
    pub(super) command: usize,
    pub(super) goal: Goal,
    pub(super) from: Ms,
    pub(super) until: Ms,
    pub(super) is_certain: bool,
}

/// The wishes for one project.
pub(super) struct Wishes<'a> {
    pub(super) history: &'a History,
    pub(super) project: Project,
    pub(super) all: Vec<Wish>,
}

/// What the wishes allow of an app or a service.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowed {
    pub(super) present: bool,
    pub(super) absent: bool,
}

impl Goal {
    pub(super) fn is_up(self) -> bool {
        matches!(self, Self::Up | Self::UpForTest)
    }
}

impl<'a> Wishes<'a> {
    pub(super) fn of(history: &'a History, project: Project) -> Self {
        let commands = history.commands.iter().enumerate();
        let own = commands.filter(|(_, command)| command.project == project);
        let all = own.flat_map(|(number, command)| wishes(history, number, command)).collect();
        Self { history, project, all }
    }

    /// Whether the app, or one of its services, may be there at that time.
    pub(super) fn allowed(&self, service: Option<Part>, at: Ms) -> Allowed {
        let concerns = |goal| match goal {
            Goal::Restart(part) | Goal::Stop(part) => service == Some(part),
            Goal::Down | Goal::Up | Goal::UpForTest => true,
        };
        let last = self.last(concerns, at, at);
        let ends = |wish: &Wish| matches!(wish.goal, Goal::Down | Goal::Stop(_));
        let is_over = |wish: &Wish| wish.goal == Goal::UpForTest && self.has_cleaned_up(wish, at);
        Allowed {
            present: last.iter().any(|wish| !ends(wish) && !is_over(wish)),
            absent: last.iter().any(|wish| ends(wish) || is_over(wish))
                || !self
                    .all
                    .iter()
                    .any(|wish| wish.goal.is_up() && wish.is_certain && wish.until <= at),
        }
    }

    /// The oldest version of a part that Synod may have wanted at some moment of that time.
    pub(super) fn oldest(&self, part: Part, from: Ms, until: Ms) -> u32 {
        let ups = self.last(Goal::is_up, from, until);
        let versions =
            ups.iter().map(|up| self.history.version(self.project, part, up.from).number);
        versions.min().unwrap_or(0)
    }

    /// Whether Synod may have wanted a broken version of any part in that time.
    pub(super) fn may_be_broken(&self, from: Ms, until: Ms) -> bool {
        Part::OF_APP.into_iter().any(|part| {
            let oldest = self.oldest(part, from, until);
            let versions = self.history.versions(self.project, part, until);
            versions.iter().any(|version| version.is_broken && version.number >= oldest)
        })
    }

    /// The wishes made before `until` that no other has certainly replaced before `from`.
    fn last(&self, concerns: impl Fn(Goal) -> bool, from: Ms, until: Ms) -> Vec<Wish> {
        let all = || self.all.iter().filter(|wish| concerns(wish.goal));
        let certain = all().filter(|wish| wish.is_certain && wish.until <= from);
        let newest = certain.map(|wish| wish.from).max().unwrap_or(0);
        all().filter(|wish| wish.from <= until && wish.until > newest).copied().collect()
    }

    /// A test takes its app down however it ends, unless it loses the daemon or the machine.
    fn has_cleaned_up(&self, up: &Wish, at: Ms) -> bool {
        let is_over = self.all.iter().all(|wish| wish.command != up.command || wish.until <= at);
        is_over && !loses_daemon(self.history, &self.history.commands[up.command])
    }
}

/// Whether the daemon was killed or replaced under a command.
pub(super) fn loses_daemon(history: &History, command: &Command) -> bool {
    let is_restart =
        |other: &&Command| other.verb == Verb::DaemonRestart && !std::ptr::eq(*other, command);
    let mut restarts = history.commands.iter().filter(is_restart);
    let is_kill = |step| matches!(step, Step::Kill(Victim::Daemon) | Step::Reboot);
    history.has(command.begun, command.ended, is_kill)
        || restarts.any(|restart| restart.begun <= command.ended && restart.ended >= command.begun)
}

fn wishes(history: &History, number: usize, command: &Command) -> Vec<Wish> {
    let was_cut_off = !command.interrupts.is_empty() || matches!(command.code, None | Some(5));
    let until = command.ended + if was_cut_off { LATE_MS } else { 0 };
    let has_succeeded = command.code == Some(0);
    let wish = |goal| Wish {
        command: number,
        goal,
        from: command.begun,
        until,
        is_certain: has_succeeded,
    };
    match command.verb {
        Verb::DaemonRestart | Verb::DaemonStart | Verb::Plan => vec![],
        Verb::Down | Verb::Restart(_) | Verb::Stop(_) if command.code == Some(3) => vec![],
        Verb::Down => vec![wish(Goal::Down)],
        Verb::Restart(part) => vec![wish(Goal::Restart(part))],
        Verb::Stop(part) => vec![wish(Goal::Stop(part))],
        _ if left_during_build(history, number, command) => vec![],
        Verb::Test if command.said.contains("a test would end it") => vec![],
        Verb::Test => {
            let ready = history.child(number, Part::Check).map(|check| check.begun);
            let up = Wish {
                until: ready.unwrap_or(until),
                is_certain: ready.is_some(),
                ..wish(Goal::UpForTest)
            };
            let is_certain = ready.is_some() && !loses_daemon(history, command);
            vec![up, Wish { from: ready.unwrap_or(command.begun), is_certain, ..wish(Goal::Down) }]
        }
        Verb::Up => {
            let is_certain = command.ready.is_some();
            let up = Wish { until: command.ready.unwrap_or(until), is_certain, ..wish(Goal::Up) };
            let is_certain = command.said.contains("is down") && command.code == Some(130);
            let down = command.asked_to_end().next().map(|from| Wish {
                from,
                is_certain,
                ..wish(Goal::Down)
            });
            std::iter::once(up).chain(down).collect()
        }
        Verb::UpDetached => vec![wish(Goal::Up)],
    }
}

/// Whether the command was interrupted while it built, or waited for another's build. It then changes nothing.
fn left_during_build(history: &History, number: usize, command: &Command) -> bool {
    let Some(at) = command.asked_to_end().next() else { return false };
    history.lives_of(command.project, Part::Build).any(|build| {
        let holds_it_up = build.start.command == Some(number) || build.begun <= command.begun;
        holds_it_up && build.ran(at, at) && at + BUILD_MS / 3 < build.begun + BUILD_MS
    })
}
