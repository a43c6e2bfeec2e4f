//! The steps of a seed.
//!
//! Each seed leaves out about half of the moves, so that the others meet each other more often (swarm testing).

use synod_base::Xoshiro256;

use super::step::{Interrupt, Part, Project, Step, TERMINALS, Verb, Victim};

const MOVES: usize = 9;

/// Between two moves. The program's start, end, task and build each last as long as one of them.
const GAPS_MS: [u64; 6] = [0, 30, 150, 400, 900, 2500];

/// A few steps that people take together.
#[derive(Clone, Copy)]
enum Move {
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

/// With their weights. Every seed has `Deploy` besides.
const OPTIONAL: [(Move, usize); 10] = [
    (Move::Daemon, 2),
    (Move::Down, 3),
    (Move::Fail, 1),
    (Move::Interrupt, 4),
    (Move::Kill, 2),
    (Move::Pause, 2),
    (Move::Reboot, 1),
    (Move::Restart, 2),
    (Move::Stop, 1),
    (Move::Test, 2),
];

pub(super) fn steps(seed: u64) -> Vec<Step> {
    let mut chooser = Chooser { random: Xoshiro256::new(seed), steps: Vec::new(), terminal: 1 };
    let mut moves = vec![Move::Deploy; 4];
    for (optional, weight) in OPTIONAL {
        if chooser.one_in(2) {
            moves.extend(std::iter::repeat_n(optional, weight));
        }
    }
    if chooser.one_in(2) {
        chooser.steps.extend([Step::Type(1, Project::Alpha, Verb::UpDetached), Step::Settle]);
    }
    for _ in 0..MOVES {
        let next = chooser.pick(&moves);
        chooser.take(next);
        let gap = if chooser.one_in(6) { Step::Settle } else { Step::Wait(chooser.pick(&GAPS_MS)) };
        chooser.steps.extend((gap != Step::Wait(0)).then_some(gap));
    }
    chooser.steps
}

struct Chooser {
    random: Xoshiro256,
    steps: Vec<Step>,
    /// Where the last command was typed.
    terminal: usize,
}

impl Chooser {
    fn take(&mut self, next: Move) {
        let project = if self.one_in(5) { Project::Beta } else { Project::Alpha };
        let (part, service) = (self.pick(&Part::OF_APP), self.pick(&Part::SERVICES));
        let victim = self.pick(&[Victim::Daemon, Victim::Shim(project, part)]);
        match next {
            Move::Daemon => self.command(project, &[Verb::DaemonRestart]),
            Move::Deploy => self.deploy(project),
            Move::Down => self.command(project, &[Verb::Down]),
            Move::Fail => self.steps.push(Step::Fail(project, part)),
            Move::Interrupt => self.interrupt(),
            Move::Kill => self.steps.push(Step::Kill(victim)),
            Move::Pause => self.steps.push(Step::Pause(victim)),
            Move::Reboot => {
                self.steps.push(Step::Reboot);
                self.command(project, &[Verb::Plan, Verb::DaemonStart]);
            }
            Move::Restart => self.command(project, &[Verb::Restart(service)]),
            Move::Stop => self.command(project, &[Verb::Stop(service)]),
            Move::Test => {
                self.command(project, &[Verb::Test]);
                self.perhaps(Step::Await(project, Part::Check));
            }
        }
    }

    fn deploy(&mut self, project: Project) {
        let first = self.steps.len();
        for part in Part::OF_APP {
            if self.one_in(3) {
                let save = if self.one_in(5) { Step::Break } else { Step::Edit };
                self.steps.push(save(project, part));
            }
        }
        self.command(project, &[Verb::Up, Verb::UpDetached, Verb::UpDetached]);
        if self.steps[first..].contains(&Step::Edit(project, Part::Migrate)) {
            self.perhaps(Step::Await(project, Part::Migrate));
        }
    }

    fn perhaps(&mut self, step: Step) {
        if self.one_in(2) {
            self.steps.push(step);
        }
    }

    fn command(&mut self, project: Project, verbs: &[Verb]) {
        let others: Vec<usize> = TERMINALS.into_iter().filter(|&at| at != self.terminal).collect();
        self.terminal = self.pick(&others);
        let verb = self.pick(verbs);
        self.steps.push(Step::Type(self.terminal, project, verb));
    }

    fn interrupt(&mut self) {
        use Interrupt::{CtrlC, HangUp, Term};
        let terminal = if self.one_in(4) { self.pick(&TERMINALS) } else { self.terminal };
        let how = self.pick(&[CtrlC, CtrlC, HangUp, Term]);
        self.steps.push(Step::Interrupt(terminal, how));
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.random.below(among.len() as u64) as usize]
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }
}
