//! Derives the possible desired states of an app from its commands.
//!
//! A command takes effect at some point while it runs, and a failed or interrupted one may have no
//! effect. Overlapping commands may therefore apply in either order, and the rules accept both.

use super::history::{AppHistory, CommandRecord, Millis};
use super::program::BUILD_MS;
use super::step::{AppComponent, AppStep, CliCommand, ProjectId, VictimProcess};

/// Maximum delay of an effect after its cause: a paused daemon acts only once it resumes.
pub(super) const EFFECT_DELAY_MS: Millis = 5000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IntentGoal {
    Down,
    Restart(AppComponent),
    Stop(AppComponent),
    Up,
    /// The app must be up while `synod test` runs.
    UpForTest,
}

/// A change that a command requested. If `is_certain`, it takes effect between `from` and `until`;
/// otherwise it may also never take effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommandIntent {
    pub(super) command_index: usize,
    pub(super) goal: IntentGoal,
    pub(super) from: Millis,
    pub(super) until: Millis,
    pub(super) is_certain: bool,
}

/// The intents of all commands on one project.
pub(super) struct ProjectIntents<'a> {
    pub(super) history: &'a AppHistory,
    pub(super) project: ProjectId,
    pub(super) all: Vec<CommandIntent>,
}

/// The states that the intents allow for an app or service.
#[derive(Clone, Copy, Debug)]
pub(super) struct AllowedStates {
    pub(super) may_be_present: bool,
    pub(super) may_be_absent: bool,
}

impl IntentGoal {
    pub(super) fn is_up(self) -> bool {
        matches!(self, Self::Up | Self::UpForTest)
    }
}

impl<'a> ProjectIntents<'a> {
    pub(super) fn new(history: &'a AppHistory, project: ProjectId) -> Self {
        let commands = history.commands.iter().enumerate();
        let project_commands = commands.filter(|(_, command)| command.project == project);
        let all = project_commands
            .flat_map(|(index, command)| command_intents(history, index, command))
            .collect();
        Self { history, project, all }
    }

    /// Returns the allowed states of `service`, or of the whole app, at time `at`.
    pub(super) fn allowed_states(
        &self,
        service: Option<AppComponent>,
        at: Millis,
    ) -> AllowedStates {
        let is_relevant = |goal| match goal {
            IntentGoal::Restart(component) | IntentGoal::Stop(component) => {
                service == Some(component)
            }
            IntentGoal::Down | IntentGoal::Up | IntentGoal::UpForTest => true,
        };
        let latest_intents = self.effective_intents(is_relevant, at, at);
        let is_stop =
            |intent: &CommandIntent| matches!(intent.goal, IntentGoal::Down | IntentGoal::Stop(_));
        let is_finished_test = |intent: &CommandIntent| {
            intent.goal == IntentGoal::UpForTest && self.has_cleaned_up(intent, at)
        };
        AllowedStates {
            may_be_present: latest_intents
                .iter()
                .any(|intent| !is_stop(intent) && !is_finished_test(intent)),
            may_be_absent: latest_intents
                .iter()
                .any(|intent| is_stop(intent) || is_finished_test(intent))
                || !self
                    .all
                    .iter()
                    .any(|intent| intent.goal.is_up() && intent.is_certain && intent.until <= at),
        }
    }

    /// Returns the component's oldest version that may have been desired during the interval.
    pub(super) fn oldest_version(
        &self,
        component: AppComponent,
        from: Millis,
        until: Millis,
    ) -> u32 {
        let ups = self.effective_intents(IntentGoal::is_up, from, until);
        let versions =
            ups.iter().map(|up| self.history.version_at(self.project, component, up.from).number);
        versions.min().unwrap_or(0)
    }

    /// Returns whether a broken version of any component may have been desired during the interval.
    pub(super) fn may_be_broken(&self, from: Millis, until: Millis) -> bool {
        AppComponent::DEPLOYED.into_iter().any(|component| {
            let oldest = self.oldest_version(component, from, until);
            let versions = self.history.versions(self.project, component, until);
            versions.iter().any(|version| version.is_broken && version.number >= oldest)
        })
    }

    /// Returns the intents issued by `until` that were not definitely superseded before `from`.
    fn effective_intents(
        &self,
        is_relevant: impl Fn(IntentGoal) -> bool,
        from: Millis,
        until: Millis,
    ) -> Vec<CommandIntent> {
        let relevant_intents = || self.all.iter().filter(|intent| is_relevant(intent.goal));
        let applied_intents =
            relevant_intents().filter(|intent| intent.is_certain && intent.until <= from);
        let last_applied_start = applied_intents.map(|intent| intent.from).max().unwrap_or(0);
        relevant_intents()
            .filter(|intent| intent.from <= until && intent.until > last_applied_start)
            .copied()
            .collect()
    }

    /// Returns whether `synod test` must have stopped its app by `at`. It always does so on exit,
    /// unless it loses the daemon or the machine reboots.
    fn has_cleaned_up(&self, up: &CommandIntent, at: Millis) -> bool {
        let is_over = self
            .all
            .iter()
            .all(|intent| intent.command_index != up.command_index || intent.until <= at);
        is_over && !loses_daemon(self.history, &self.history.commands[up.command_index])
    }
}

/// Returns whether the daemon was killed or restarted while `command` ran.
pub(super) fn loses_daemon(history: &AppHistory, command: &CommandRecord) -> bool {
    let is_restart = |other: &&CommandRecord| {
        other.kind == CliCommand::DaemonRestart && !std::ptr::eq(*other, command)
    };
    let mut restarts = history.commands.iter().filter(is_restart);
    let is_kill = |step| matches!(step, AppStep::Kill(VictimProcess::Daemon) | AppStep::Reboot);
    history.has_step(command.started, command.ended, is_kill)
        || restarts
            .any(|restart| restart.started <= command.ended && restart.ended >= command.started)
}

/// Returns the intents of one command.
///
/// Exit code 3 (not found) means that it had no effect. After an interrupt or exit code 5
/// (unreachable or timed out), the daemon may still apply the change.
fn command_intents(
    history: &AppHistory,
    index: usize,
    command: &CommandRecord,
) -> Vec<CommandIntent> {
    let was_interrupted =
        !command.interrupts.is_empty() || matches!(command.exit_code, None | Some(5));
    let until = command.ended + if was_interrupted { EFFECT_DELAY_MS } else { 0 };
    let has_succeeded = command.exit_code == Some(0);
    let intent = |goal| CommandIntent {
        command_index: index,
        goal,
        from: command.started,
        until,
        is_certain: has_succeeded,
    };
    match command.kind {
        CliCommand::DaemonRestart | CliCommand::DaemonStart | CliCommand::Plan => vec![],
        CliCommand::Down | CliCommand::Restart(_) | CliCommand::Stop(_)
            if command.exit_code == Some(3) =>
        {
            vec![]
        }
        CliCommand::Down => vec![intent(IntentGoal::Down)],
        CliCommand::Restart(component) => vec![intent(IntentGoal::Restart(component))],
        CliCommand::Stop(component) => vec![intent(IntentGoal::Stop(component))],
        _ if interrupted_during_build(history, index, command) => vec![],
        // Releases end this sentence differently.
        CliCommand::Test if command.output.contains("and a test would") => vec![],
        CliCommand::Test => {
            let ready =
                history.child_process(index, AppComponent::Check).map(|check| check.started);
            let up = CommandIntent {
                until: ready.unwrap_or(until),
                is_certain: ready.is_some(),
                ..intent(IntentGoal::UpForTest)
            };
            let is_certain = ready.is_some() && !loses_daemon(history, command);
            vec![
                up,
                CommandIntent {
                    from: ready.unwrap_or(command.started),
                    is_certain,
                    ..intent(IntentGoal::Down)
                },
            ]
        }
        CliCommand::Up => {
            let is_certain = command.ready_at.is_some();
            let up = CommandIntent {
                until: command.ready_at.unwrap_or(until),
                is_certain,
                ..intent(IntentGoal::Up)
            };
            let is_certain = command.output.contains("is down") && command.exit_code == Some(130);
            let down = command.stop_requests().next().map(|from| CommandIntent {
                from,
                is_certain,
                ..intent(IntentGoal::Down)
            });
            std::iter::once(up).chain(down).collect()
        }
        CliCommand::UpDetached => vec![intent(IntentGoal::Up)],
    }
}

/// Returns whether the command was interrupted while building or waiting for another build, in
/// which case it has no effect. The last third of a build does not count, because the build may
/// finish before the interrupt is handled.
fn interrupted_during_build(history: &AppHistory, index: usize, command: &CommandRecord) -> bool {
    let Some(at) = command.stop_requests().next() else { return false };
    history.processes_of(command.project, AppComponent::Build).any(|build| {
        let blocks_command = build.start.command == Some(index) || build.started <= command.started;
        blocks_command && build.ran_during(at, at) && at + BUILD_MS / 3 < build.started + BUILD_MS
    })
}
