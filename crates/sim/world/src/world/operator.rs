//! The simulated operator, which adds, removes and replaces members. It runs one task at a time,
//! with retries.

use std::collections::VecDeque;
use std::time::Duration;

use synod_base::{MemberId, Time};
use synod_raft::{Membership, MembershipChange};
use synod_record::OperatorAction;

use crate::node::context::SimEvent;
use crate::node::{AdminAction, NodeInput, SimNode};
use crate::world::World;

const POLL_INTERVAL_US: u64 = 20_000;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A task is abandoned after this many polls.
const POLLS_MAX: u32 = 1500;

/// The time for which a removed member keeps running.
const RETIRE_DELAY_US: u64 = 2_000_000;

/// The downtime of a restart.
const RESTART_US: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct SimOperator {
    queued_tasks: VecDeque<OperatorTask>,
    current_task: Option<OperatorTask>,
    /// Identifies the latest request.
    request_token: u64,
    /// The send time of the pending request.
    requested_at: Option<Time>,
    /// Whether the request succeeded, once its response has arrived.
    response: Option<bool>,
    is_polling: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OperatorTask {
    goal: OperatorGoal,
    polls: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum OperatorGoal {
    /// Starts a new member, which is then added as a learner.
    Start,
    AddLearner(u32),
    Promote(u32),
    Remove(u32),
    Replace(Vec<u32>),
    Transfer(Option<u32>),
}

impl OperatorTask {
    pub(crate) fn add() -> Self {
        Self { goal: OperatorGoal::Start, polls: 0 }
    }

    pub(crate) fn remove(member: u32) -> Self {
        Self { goal: OperatorGoal::Remove(member), polls: 0 }
    }
}

impl SimOperator {
    /// Returns whether a membership change is queued or in progress.
    pub(crate) fn is_changing_membership(&self) -> bool {
        let changes = |task: &OperatorTask| !matches!(task.goal, OperatorGoal::Transfer(_));
        self.current_task.iter().chain(&self.queued_tasks).any(changes)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.current_task.is_none() && self.queued_tasks.is_empty()
    }

    /// Abandons all tasks.
    pub(crate) fn stop(&mut self) {
        self.queued_tasks.clear();
        self.current_task = None;
    }

    pub(crate) fn on_response(&mut self, token: u64, succeeded: bool) {
        if token == self.request_token && self.requested_at.is_some() {
            self.response = Some(succeeded);
        }
    }
}

impl<G: SimNode> World<'_, G> {
    pub(crate) fn on_operator_fault(&mut self, operator_action: &OperatorAction) {
        match operator_action {
            OperatorAction::Add => self.enqueue_task(OperatorTask::add()),
            // Simulated Raft members have no keys.
            OperatorAction::Rekey { .. } => {}
            OperatorAction::Remove { member } => self.enqueue_task(OperatorTask::remove(*member)),
            OperatorAction::Replace { voters } => {
                self.enqueue_task(OperatorTask {
                    goal: OperatorGoal::Replace(voters.clone()),
                    polls: 0,
                });
            }
            OperatorAction::Restart { member } => {
                if self.members.get((*member as usize).wrapping_sub(1)).is_some() {
                    self.crash_for(*member, synod_record::CrashRetention::All, RESTART_US, false);
                }
            }
            OperatorAction::Snapshot { member } => {
                let target = self.members.get((*member as usize).wrapping_sub(1));
                if target.is_some_and(crate::member::SimMember::is_up) {
                    let action = AdminAction::Snapshot;
                    self.deliver(*member, NodeInput::Admin { token: 0, action }, None);
                }
            }
            OperatorAction::Transfer { to } => {
                self.enqueue_task(OperatorTask { goal: OperatorGoal::Transfer(*to), polls: 0 });
            }
        }
    }

    pub(crate) fn enqueue_task(&mut self, task: OperatorTask) {
        self.operator.queued_tasks.push_back(task);
        if !self.operator.is_polling {
            self.operator.is_polling = true;
            self.ctx.schedule_after_us(0, SimEvent::Operator);
        }
    }

    pub(crate) fn on_operator(&mut self) {
        if !self.handshakes.is_forged(self.ctx.now) {
            self.poll_task();
        }
        self.operator.is_polling = !self.operator.is_idle();
        if self.operator.is_polling {
            self.ctx.schedule_after_us(POLL_INTERVAL_US, SimEvent::Operator);
        }
    }

    fn poll_task(&mut self) {
        if self.operator.current_task.is_none() {
            self.operator.current_task = self.operator.queued_tasks.pop_front();
            self.operator.requested_at = None;
            self.operator.response = None;
        }
        let Some(mut task) = self.operator.current_task.take() else { return };
        task.polls += 1;
        if task.polls > POLLS_MAX {
            return;
        }
        if task.goal == OperatorGoal::Start {
            if self.members.len() >= self.members_max {
                return;
            }
            task.goal = OperatorGoal::AddLearner(self.add_member(false));
        }
        if let OperatorGoal::Replace(voters) = &mut task.goal {
            self.start_missing_voters(voters);
        }
        let response = self.operator.response.take();
        if let Some(succeeded) = response {
            self.operator.requested_at = None;
            if succeeded && !self.advance_task(&mut task) {
                return;
            }
        }
        let requested_at = self.operator.requested_at;
        if requested_at
            .is_none_or(|requested_at| self.ctx.now.since(requested_at) > REQUEST_TIMEOUT)
            && !self.send_task_request(&mut task)
        {
            return;
        }
        self.operator.current_task = Some(task);
    }

    /// Moves to the task's next goal. Returns whether there is one.
    fn advance_task(&mut self, task: &mut OperatorTask) -> bool {
        match task.goal {
            OperatorGoal::AddLearner(member) => {
                task.goal = OperatorGoal::Promote(member);
                true
            }
            _ => {
                self.retire_removed();
                false
            }
        }
    }

    /// Sends the task's request to the leader. Returns whether the task remains active.
    fn send_task_request(&mut self, task: &mut OperatorTask) -> bool {
        let Some(leader) = self.leader() else { return true };
        let Some(membership) = self.members[leader as usize - 1].membership() else { return false };
        let membership = membership.clone();
        if self.is_goal_reached(&membership, &task.goal) {
            return self.advance_task(task);
        }
        let id = |member: &u32| MemberId::new(u64::from(*member));
        let action = match &task.goal {
            OperatorGoal::Start => unreachable!("poll_task replaces Start"),
            OperatorGoal::AddLearner(member) => {
                AdminAction::Change(MembershipChange::AddLearner(id(member)))
            }
            OperatorGoal::Promote(member) => {
                AdminAction::Change(MembershipChange::Promote(id(member)))
            }
            OperatorGoal::Remove(member) => {
                let last_index = self.members[leader as usize - 1].status().last_index;
                self.handshakes.record_removal(id(member), last_index);
                AdminAction::Change(MembershipChange::Remove(id(member)))
            }
            OperatorGoal::Replace(voters) => AdminAction::Change(MembershipChange::Replace {
                voters: voters.iter().map(id).collect(),
            }),
            OperatorGoal::Transfer(to) => {
                task.polls = POLLS_MAX;
                AdminAction::Transfer(to.as_ref().map(id))
            }
        };
        if !self.leaves_a_quorum(&membership, &task.goal) {
            return false;
        }
        self.operator.request_token += 1;
        self.operator.requested_at = Some(self.ctx.now);
        let token = self.operator.request_token;
        self.deliver(leader, NodeInput::Admin { token, action }, None);
        true
    }

    fn is_goal_reached(&self, membership: &Membership, goal: &OperatorGoal) -> bool {
        let id = |member: u32| MemberId::new(u64::from(member));
        if membership.is_joint() {
            return false;
        }
        match goal {
            OperatorGoal::AddLearner(member) => {
                membership.members().any(|member_id| member_id == id(*member))
            }
            OperatorGoal::Promote(member) => membership.voters().contains(&id(*member)),
            OperatorGoal::Remove(member) => {
                !membership.members().any(|member_id| member_id == id(*member))
            }
            OperatorGoal::Replace(voters) => {
                let mut desired_voters: Vec<MemberId> =
                    voters.iter().map(|member| id(*member)).collect();
                desired_voters.sort_unstable();
                desired_voters.dedup();
                desired_voters.is_empty() || membership.voters() == desired_voters
            }
            OperatorGoal::Start | OperatorGoal::Transfer(_) => false,
        }
    }

    /// Returns whether more than half of the resulting voters would be healthy.
    fn leaves_a_quorum(&self, membership: &Membership, goal: &OperatorGoal) -> bool {
        let mut voters: Vec<u32> =
            membership.voters().iter().filter_map(|id| u32::try_from(id.get()).ok()).collect();
        match goal {
            OperatorGoal::Remove(member) => voters.retain(|voter| voter != member),
            OperatorGoal::Replace(desired_voters) => voters.clone_from(desired_voters),
            _ => return true,
        }
        let healthy_voters = voters.iter().filter(|voter| {
            let member = &self.members[**voter as usize - 1];
            !member.is_lost && member.damaged_until.is_none()
        });
        healthy_voters.count() * 2 > voters.len()
    }

    /// Starts the desired voters that do not exist yet, and drops lost ones from the list.
    fn start_missing_voters(&mut self, voters: &mut Vec<u32>) {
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

    /// Schedules the shutdown of removed members.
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
                && member
                    .membership()
                    .is_some_and(|membership| membership.members().next().is_some())
        });
        let removed: Vec<u32> = removed.map(|member| member.number).collect();
        for member in removed {
            self.ctx.schedule_after_us(RETIRE_DELAY_US, SimEvent::Retire { member });
        }
    }

    /// Immediately shuts down all members outside the membership.
    pub(crate) fn retire_non_members(&mut self) {
        let Some(leader) = self.confirmed_leader() else { return };
        let Some(membership) = self.members[leader as usize - 1].membership() else { return };
        let membership = membership.clone();
        let non_members = self
            .members
            .iter()
            .filter(|member| !member.is_lost && membership.members().all(|id| id != member.id()));
        for number in non_members.map(|member| member.number).collect::<Vec<_>>() {
            self.mark_lost(number);
        }
    }

    /// Shuts a member down permanently if it is still outside the membership.
    pub(crate) fn retire(&mut self, number: u32) {
        let id = MemberId::new(u64::from(number));
        let Some(leader) = self.confirmed_leader() else {
            // Retry once a leader can confirm the membership.
            return self
                .ctx
                .schedule_after_us(RETIRE_DELAY_US, SimEvent::Retire { member: number });
        };
        let membership = self.members[leader as usize - 1].membership();
        let is_change_pending = self.operator.is_changing_membership();
        if !is_change_pending
            && membership.is_some_and(|membership| membership.members().all(|member| member != id))
        {
            self.mark_lost(number);
        }
    }
}
