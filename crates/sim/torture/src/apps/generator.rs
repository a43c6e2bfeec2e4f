//! Generates a round's steps from a seed.
//!
//! Each seed disables about half of the actions, so that the others interact more often (swarm
//! testing).

use synod_base::Xoshiro256;

use super::step::{
    AppComponent, AppStep, CliCommand, InterruptKind, ProjectId, TERMINALS, VictimProcess,
};

const ACTIONS_PER_ROUND: usize = 9;

/// Possible delays between actions, on the scale of the test program's startup, shutdown, task and
/// build times.
const GAPS_MS: [u64; 6] = [0, 30, 150, 400, 900, 2500];

/// A short sequence of related steps.
#[derive(Clone, Copy)]
enum ActionKind {
    Daemon,
    Deploy,
    Down,
    Fail,
    Interrupt,
    Kill,
    Pause,
    Reboot,
    Restart,
    Stop,
    Test,
}

/// The optional actions and their weights. `Deploy` is always enabled.
const OPTIONAL_ACTIONS: [(ActionKind, usize); 10] = [
    (ActionKind::Daemon, 2),
    (ActionKind::Down, 3),
    (ActionKind::Fail, 1),
    (ActionKind::Interrupt, 4),
    (ActionKind::Kill, 2),
    (ActionKind::Pause, 2),
    (ActionKind::Reboot, 1),
    (ActionKind::Restart, 2),
    (ActionKind::Stop, 1),
    (ActionKind::Test, 2),
];

pub(super) fn steps(seed: u64) -> Vec<AppStep> {
    let mut generator =
        StepGenerator { rng: Xoshiro256::new(seed), steps: Vec::new(), terminal: 1 };
    let mut actions = vec![ActionKind::Deploy; 4];
    for (action, weight) in OPTIONAL_ACTIONS {
        if generator.one_in(2) {
            actions.extend(std::iter::repeat_n(action, weight));
        }
    }
    if generator.one_in(2) {
        generator
            .steps
            .extend([AppStep::Run(1, ProjectId::Alpha, CliCommand::UpDetached), AppStep::Settle]);
    }
    for _ in 0..ACTIONS_PER_ROUND {
        let action = generator.pick(&actions);
        generator.push_action(action);
        let gap = if generator.one_in(6) {
            AppStep::Settle
        } else {
            AppStep::Wait(generator.pick(&GAPS_MS))
        };
        generator.steps.extend((gap != AppStep::Wait(0)).then_some(gap));
    }
    generator.steps
}

struct StepGenerator {
    rng: Xoshiro256,
    steps: Vec<AppStep>,
    /// The terminal of the last command.
    terminal: usize,
}

impl StepGenerator {
    fn push_action(&mut self, action: ActionKind) {
        let project = if self.one_in(5) { ProjectId::Beta } else { ProjectId::Alpha };
        let (component, service) =
            (self.pick(&AppComponent::DEPLOYED), self.pick(&AppComponent::SERVICES));
        let victim = self.pick(&[VictimProcess::Daemon, VictimProcess::Shim(project, component)]);
        match action {
            ActionKind::Daemon => self.push_command(project, &[CliCommand::DaemonRestart]),
            ActionKind::Deploy => self.push_deploy(project),
            ActionKind::Down => self.push_command(project, &[CliCommand::Down]),
            ActionKind::Fail => self.steps.push(AppStep::Fail(project, component)),
            ActionKind::Interrupt => self.push_interrupt(),
            ActionKind::Kill => self.steps.push(AppStep::Kill(victim)),
            ActionKind::Pause => self.steps.push(AppStep::Pause(victim)),
            ActionKind::Reboot => {
                self.steps.push(AppStep::Reboot);
                self.push_command(project, &[CliCommand::Plan, CliCommand::DaemonStart]);
            }
            ActionKind::Restart => self.push_command(project, &[CliCommand::Restart(service)]),
            ActionKind::Stop => self.push_command(project, &[CliCommand::Stop(service)]),
            ActionKind::Test => {
                self.push_command(project, &[CliCommand::Test]);
                self.maybe_push(AppStep::Await(project, AppComponent::Check));
            }
        }
    }

    fn push_deploy(&mut self, project: ProjectId) {
        let first_step = self.steps.len();
        for component in AppComponent::DEPLOYED {
            if self.one_in(3) {
                let save_step = if self.one_in(5) { AppStep::Break } else { AppStep::Edit };
                self.steps.push(save_step(project, component));
            }
        }
        self.push_command(
            project,
            &[CliCommand::Up, CliCommand::UpDetached, CliCommand::UpDetached],
        );
        if self.steps[first_step..].contains(&AppStep::Edit(project, AppComponent::Migrate)) {
            self.maybe_push(AppStep::Await(project, AppComponent::Migrate));
        }
    }

    fn maybe_push(&mut self, step: AppStep) {
        if self.one_in(2) {
            self.steps.push(step);
        }
    }

    /// Appends one of `kinds`, in a different terminal than the last command so that the two can
    /// overlap.
    fn push_command(&mut self, project: ProjectId, kinds: &[CliCommand]) {
        let others: Vec<usize> =
            TERMINALS.into_iter().filter(|&other| other != self.terminal).collect();
        self.terminal = self.pick(&others);
        let kind = self.pick(kinds);
        self.steps.push(AppStep::Run(self.terminal, project, kind));
    }

    fn push_interrupt(&mut self) {
        use InterruptKind::{CtrlC, HangUp, Term};
        let terminal = if self.one_in(4) { self.pick(&TERMINALS) } else { self.terminal };
        let interrupt = self.pick(&[CtrlC, CtrlC, HangUp, Term]);
        self.steps.push(AppStep::Interrupt(terminal, interrupt));
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.rng.below(items.len() as u64) as usize]
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }
}
