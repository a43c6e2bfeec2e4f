//! The operator: adds, removes and replaces members, one thing at a time, trying again until it is
//! done.

use std::collections::VecDeque;
use std::time::Duration;

use synod_base::{MemberId, Time};
use synod_raft::{Membership, MembershipChange};
use synod_record::OperatorAction;

use crate::guest::hub::Happening;
use crate::guest::{Action, Guest, Take};
use crate::world::World;

/// How often the operator looks.
const LOOK_US: u64 = 20_000;

/// How long an answer is waited for before asking again.
const PATIENCE: Duration = Duration::from_secs(2);

/// After this many looks a task is given up.
const LOOKS_MAX: u32 = 1500;

/// How long a removed member goes on, unaware.
const UNAWARE_US: u64 = 2_000_000;

/// A restart by the operator.
const RESTART_US: u64 = 5_000;

/// The operator's list.
#[derive(Debug, Default)]
pub(crate) struct Operators {
    waiting: VecDeque<Task>,
    current: Option<Task>,
    /// Names what was asked last.
    token: u64,
    /// It was asked and not answered yet.
    asked: Option<Time>,
    /// How it was answered.
    answer: Option<bool>,
    is_looking: bool,
}

/// Something that the operator wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Task {
    goal: Goal,
    looks: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Goal {
    /// Start a new member; then it is added.
    Start,
    Learn(u32),
    Promote(u32),
    Remove(u32),
    Replace(Vec<u32>),
    Transfer(Option<u32>),
}

impl Task {
    pub(crate) fn add() -> Self {
        Self { goal: Goal::Start, looks: 0 }
    }

    pub(crate) fn remove(member: u32) -> Self {
        Self { goal: Goal::Remove(member), looks: 0 }
    }
}

impl Operators {
    /// Whether a change of the membership is wanted or under way.
    pub(crate) fn changes_membership(&self) -> bool {
        let changes = |task: &Task| !matches!(task.goal, Goal::Transfer(_));
        self.current.iter().chain(&self.waiting).any(changes)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.current.is_none() && self.waiting.is_empty()
    }

    /// Wants nothing more.
    pub(crate) fn stop(&mut self) {
        self.waiting.clear();
        self.current = None;
    }

    pub(crate) fn on_answer(&mut self, token: u64, is_done: bool) {
        if token == self.token && self.asked.is_some() {
            self.answer = Some(is_done);
        }
    }
}

impl<G: Guest> World<'_, G> {
    pub(crate) fn on_operator_fault(&mut self, operator: &OperatorAction) {
        match operator {
            OperatorAction::Add => self.operate(Task::add()),
            // Members of Raft have no keys here.
            OperatorAction::Rekey { .. } => {}
            OperatorAction::Remove { member } => self.operate(Task::remove(*member)),
            OperatorAction::Replace { voters } => {
                self.operate(Task { goal: Goal::Replace(voters.clone()), looks: 0 });
            }
            OperatorAction::Restart { member } => {
                if self.members.get((*member as usize).wrapping_sub(1)).is_some() {
                    self.crash_for(*member, synod_record::CrashRetention::All, RESTART_US, false);
                }
            }
            OperatorAction::Snapshot { member } => {
                let at = self.members.get((*member as usize).wrapping_sub(1));
                if at.is_some_and(crate::member::Member::is_up) {
                    let action = Action::Snapshot;
                    self.deliver(*member, Take::Operate { token: 0, action }, None);
                }
            }
            OperatorAction::Transfer { to } => {
                self.operate(Task { goal: Goal::Transfer(*to), looks: 0 });
            }
        }
    }

    pub(crate) fn operate(&mut self, task: Task) {
        self.operators.waiting.push_back(task);
        if !self.operators.is_looking {
            self.operators.is_looking = true;
            self.hub.after_us(0, Happening::Operator);
        }
    }

    pub(crate) fn on_operator(&mut self) {
        if !self.meetings.is_forged(self.hub.now) {
            self.look();
        }
        self.operators.is_looking = !self.operators.is_idle();
        if self.operators.is_looking {
            self.hub.after_us(LOOK_US, Happening::Operator);
        }
    }

    fn look(&mut self) {
        if self.operators.current.is_none() {
            self.operators.current = self.operators.waiting.pop_front();
            self.operators.asked = None;
            self.operators.answer = None;
        }
        let Some(mut task) = self.operators.current.take() else { return };
        task.looks += 1;
        if task.looks > LOOKS_MAX {
            return;
        }
        if task.goal == Goal::Start {
            if self.members.len() >= self.members_max {
                return;
            }
            task.goal = Goal::Learn(self.add_member(false));
        }
        if let Goal::Replace(voters) = &mut task.goal {
            self.start_missing(voters);
        }
        let answered = self.operators.answer.take();
        if let Some(is_done) = answered {
            self.operators.asked = None;
            if is_done && !self.go_on(&mut task) {
                return;
            }
        }
        let asked = self.operators.asked;
        if asked.is_none_or(|asked| self.hub.now.since(asked) > PATIENCE) && !self.ask(&mut task) {
            return;
        }
        self.operators.current = Some(task);
    }

    /// A step is done: what is next? Returns whether there is something.
    fn go_on(&mut self, task: &mut Task) -> bool {
        match task.goal {
            Goal::Learn(member) => {
                task.goal = Goal::Promote(member);
                true
            }
            _ => {
                self.retire_removed();
                false
            }
        }
    }

    /// Asks the leader. Returns whether the task still makes sense.
    fn ask(&mut self, task: &mut Task) -> bool {
        let Some(leader) = self.leader() else { return true };
        let Some(membership) = self.members[leader as usize - 1].membership() else { return false };
        let membership = membership.clone();
        if self.is_reached(&membership, &task.goal) {
            return self.go_on(task);
        }
        let id = |member: &u32| MemberId::new(u64::from(*member));
        let action = match &task.goal {
            Goal::Start => unreachable!("it was started"),
            Goal::Learn(member) => Action::Change(MembershipChange::AddLearner(id(member))),
            Goal::Promote(member) => Action::Change(MembershipChange::Promote(id(member))),
            Goal::Remove(member) => {
                let newest = self.members[leader as usize - 1].standing().last;
                self.meetings.note_removal(id(member), newest);
                Action::Change(MembershipChange::Remove(id(member)))
            }
            Goal::Replace(voters) => Action::Change(MembershipChange::Replace {
                voters: voters.iter().map(id).collect(),
            }),
            Goal::Transfer(to) => {
                task.looks = LOOKS_MAX;
                Action::Transfer(to.as_ref().map(id))
            }
        };
        if !self.leaves_a_quorum(&membership, &task.goal) {
            return false;
        }
        self.operators.token += 1;
        self.operators.asked = Some(self.hub.now);
        let token = self.operators.token;
        self.deliver(leader, Take::Operate { token, action }, None);
        true
    }

    fn is_reached(&self, membership: &Membership, goal: &Goal) -> bool {
        let id = |member: u32| MemberId::new(u64::from(member));
        if membership.is_joint() {
            return false;
        }
        match goal {
            Goal::Learn(member) => membership.members().any(|found| found == id(*member)),
            Goal::Promote(member) => membership.voters().contains(&id(*member)),
            Goal::Remove(member) => !membership.members().any(|found| found == id(*member)),
            Goal::Replace(voters) => {
                let mut wanted: Vec<MemberId> = voters.iter().map(|member| id(*member)).collect();
                wanted.sort_unstable();
                wanted.dedup();
                wanted.is_empty() || membership.voters() == wanted
            }
            Goal::Start | Goal::Transfer(_) => false,
        }
    }

    /// No operator takes the last majority away: of the voters to be, more than half must live.
    fn leaves_a_quorum(&self, membership: &Membership, goal: &Goal) -> bool {
        let mut voters: Vec<u32> =
            membership.voters().iter().filter_map(|id| u32::try_from(id.get()).ok()).collect();
        match goal {
            Goal::Remove(member) => voters.retain(|voter| voter != member),
            Goal::Replace(wanted) => voters.clone_from(wanted),
            _ => return true,
        }
        let living = voters.iter().filter(|voter| {
            let member = &self.members[**voter as usize - 1];
            !member.is_lost && member.damaged.is_none()
        });
        living.count() * 2 > voters.len()
    }

    /// Starts members that are wanted and were never there; those that are lost are not wanted.
    fn start_missing(&mut self, voters: &mut Vec<u32>) {
        for voter in voters.iter_mut() {
            if *voter as usize > self.members.len() && self.members.len() < self.members_max {
                *voter = self.add_member(false);
            }
        }
        voters.retain(|voter| {
            let member = self.members.get((*voter as usize).wrapping_sub(1));
            member.is_some_and(|member| !member.is_lost)
        });
    }

    /// Members that no longer belong are switched off after a while.
    fn retire_removed(&mut self) {
        let Some(leader) = self.leader() else { return };
        let Some(membership) = self.members[leader as usize - 1].membership() else { return };
        let membership = membership.clone();
        let stays = |number: u32| {
            let id = MemberId::new(u64::from(number));
            membership.members().any(|member| member == id)
        };
        let removed = self.members.iter().filter(|member| {
            !member.is_lost
                && !stays(member.number)
                && member.membership().is_some_and(|all| all.members().next().is_some())
        });
        let removed: Vec<u32> = removed.map(|member| member.number).collect();
        for member in removed {
            self.hub.after_us(UNAWARE_US, Happening::Retire { member });
        }
    }

    /// Switches off at once whoever does not belong to the cluster.
    pub(crate) fn retire_strangers(&mut self) {
        let Some(leader) = self.sure_leader() else { return };
        let Some(membership) = self.members[leader as usize - 1].membership() else { return };
        let membership = membership.clone();
        let strangers = self
            .members
            .iter()
            .filter(|member| !member.is_lost && membership.members().all(|id| id != member.id()));
        for number in strangers.map(|member| member.number).collect::<Vec<_>>() {
            self.lose(number);
        }
    }

    /// Switches a member off for good, if it still does not belong to the cluster.
    pub(crate) fn retire(&mut self, number: u32) {
        let id = MemberId::new(u64::from(number));
        let Some(leader) = self.sure_leader() else {
            // Somebody will know who belongs.
            return self.hub.after_us(UNAWARE_US, Happening::Retire { member: number });
        };
        let membership = self.members[leader as usize - 1].membership();
        let is_wanted = self.operators.changes_membership();
        if !is_wanted && membership.is_some_and(|all| all.members().all(|member| member != id)) {
            self.lose(number);
        }
    }
}
