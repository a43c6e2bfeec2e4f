//! The history of one test round: its commands, processes, edits and faults. The checks in `rules`
//! read nothing else.

use rustix::time::{ClockId, clock_gettime};

use super::program::ProcessStart;
use super::project::ComponentVersion;
use super::step::{AppComponent, AppStep, CliCommand, InterruptKind, ProjectId};

/// Milliseconds on the monotonic clock, which all processes share.
pub(super) type Millis = u64;

/// The end time of a command or process that is still running.
pub(super) const NEVER: Millis = Millis::MAX / 2;

pub(super) fn now() -> Millis {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as Millis * 1000 + time.tv_nsec as Millis / 1_000_000
}

#[derive(Debug, Default)]
pub(super) struct AppHistory {
    pub(super) commands: Vec<CommandRecord>,
    pub(super) processes: Vec<ProcessRecord>,
    /// The source edits and injected faults, with their times. A fault whose target was not running
    /// is omitted.
    pub(super) steps: Vec<(Millis, AppStep)>,
}

#[derive(Debug)]
pub(super) struct CommandRecord {
    pub(super) project: ProjectId,
    pub(super) kind: CliCommand,
    pub(super) started: Millis,
    /// The time at which a foreground `up` reported the app ready.
    pub(super) ready_at: Option<Millis>,
    pub(super) interrupts: Vec<(Millis, InterruptKind)>,
    pub(super) ended: Millis,
    /// `None` if the command was killed by a signal.
    pub(super) exit_code: Option<i32>,
    pub(super) output: String,
}

/// One process of the test program.
#[derive(Debug)]
pub(super) struct ProcessRecord {
    pub(super) pid: u32,
    pub(super) start: ProcessStart,
    pub(super) started: Millis,
    pub(super) sigterms: Vec<Millis>,
    pub(super) ended: Millis,
    /// `None` if the process was killed.
    pub(super) exit_code: Option<u8>,
}

impl AppHistory {
    pub(super) fn processes_of(
        &self,
        project: ProjectId,
        component: AppComponent,
    ) -> impl Iterator<Item = &ProcessRecord> {
        self.processes.iter().filter(move |process| {
            (process.start.project, process.start.component) == (project, component)
        })
    }

    /// Returns the component's versions saved up to `until`, oldest first.
    pub(super) fn versions(
        &self,
        project: ProjectId,
        component: AppComponent,
        until: Millis,
    ) -> Vec<ComponentVersion> {
        let saves = self.steps.iter().filter(|(at, _)| *at <= until).filter_map(|(_, step)| {
            let is_broken = *step == AppStep::Break(project, component);
            (is_broken || *step == AppStep::Edit(project, component)).then_some(is_broken)
        });
        let versions = (0..).zip(std::iter::once(false).chain(saves));
        versions.map(|(number, is_broken)| ComponentVersion { number, is_broken }).collect()
    }

    pub(super) fn version_at(
        &self,
        project: ProjectId,
        component: AppComponent,
        at: Millis,
    ) -> ComponentVersion {
        self.versions(project, component, at).pop().expect("each component has a first version")
    }

    /// Returns whether a step in `from..=until` satisfies `predicate`.
    pub(super) fn has_step(
        &self,
        from: Millis,
        until: Millis,
        predicate: impl Fn(AppStep) -> bool,
    ) -> bool {
        self.steps.iter().any(|&(at, step)| (from..=until).contains(&at) && predicate(step))
    }

    /// Returns the build or check process that `command` started.
    pub(super) fn child_process(
        &self,
        command_index: usize,
        component: AppComponent,
    ) -> Option<&ProcessRecord> {
        self.processes.iter().find(|process| {
            process.start.component == component && process.start.command == Some(command_index)
        })
    }

    /// Formats all events in time order, for debugging.
    pub(super) fn timeline(&self) -> String {
        let mut lines: Vec<(Millis, String)> = Vec::new();
        lines.extend(self.steps.iter().map(|(at, step)| (*at, step.to_string())));
        for (number, command) in self.commands.iter().enumerate() {
            let name = format!("#{number} {}$ {}", command.project, command.kind);
            lines.push((command.started, name.clone()));
            lines.extend(
                command
                    .interrupts
                    .iter()
                    .map(|(at, interrupt)| (*at, format!("{name}: {interrupt:?}"))),
            );
            lines.push((command.ended, format!("{name}: {}", describe_exit(command.exit_code))));
        }
        for process in &self.processes {
            let ProcessStart { project, component, version, .. } = process.start;
            let name = format!("    {project}/{component} {version} [{}]", process.pid);
            lines.push((process.started, format!("{name} starts")));
            lines.extend(process.sigterms.iter().map(|at| (*at, format!("{name} gets TERM"))));
            lines.push((
                process.ended,
                format!("{name}: {}", describe_exit(process.exit_code.map(i32::from))),
            ));
        }
        lines.retain(|(at, _)| *at != NEVER);
        lines.sort_by_key(|(at, _)| *at);
        let start_time = lines.first().map_or(0, |(at, _)| *at);
        lines.iter().map(|(at, line)| format!("{:>6} {line}\n", at - start_time)).collect()
    }
}

pub(super) fn describe_exit(code: Option<i32>) -> String {
    code.map_or_else(|| "killed".to_owned(), |code| format!("exit {code}"))
}

impl ProcessRecord {
    /// Returns whether the process ran at any point of the interval.
    pub(super) fn ran_during(&self, from: Millis, until: Millis) -> bool {
        self.started <= until && self.ended > from
    }
}

impl CommandRecord {
    /// Returns the times of Ctrl-C and SIGTERM, which request a graceful exit.
    pub(super) fn stop_requests(&self) -> impl Iterator<Item = Millis> {
        self.interrupts
            .iter()
            .filter(|(_, interrupt)| *interrupt != InterruptKind::HangUp)
            .map(|(at, _)| *at)
    }

    /// Returns whether this is a running, uninterrupted foreground `up`.
    pub(super) fn is_attached(&self) -> bool {
        self.kind == CliCommand::Up && self.interrupts.is_empty() && self.ended == NEVER
    }
}
