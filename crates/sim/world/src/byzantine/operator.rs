//! Simulates the members' operators, who jointly make one roster (membership) change at a time.
//!
//! Every member endorses the next roster, which yields a handover certificate. Once that is durable
//! on an honest remaining member, the operators shut down the removed member or restart the rekeyed
//! one.

use std::collections::{BTreeMap, VecDeque};

use synod_pbft::{Committee, PbftInput, PbftOperation, Roster, RosterMember, SignedRequest};
use synod_record::{CrashRetention, NodeId, OperatorAction, TraceEventKind};

use super::cluster::PbftCluster;
use super::context::{HostJob, PbftSimContext, PbftSimEvent};
use super::keys::FakeKey;
use super::settings;
use super::twins::TwinSide;

#[derive(Default)]
pub(super) struct RosterOperator {
    queued_actions: VecDeque<OperatorAction>,
    change: Option<PendingRosterChange>,
}

struct PendingRosterChange {
    action: OperatorAction,
    old_committee: Committee,
    new_roster: Roster,
    endorsements: BTreeMap<NodeId, SignedRequest>,
}

impl RosterOperator {
    pub(super) fn enqueue(&mut self, ctx: &mut PbftSimContext<'_>, action: OperatorAction) {
        if self.is_idle() {
            ctx.schedule_at(ctx.now, PbftSimEvent::OperatorTick);
        }
        self.queued_actions.push_back(action);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.queued_actions.is_empty() && self.change.is_none()
    }
}

impl PbftCluster<'_> {
    pub(super) fn on_operator_tick(&mut self) {
        let change = self.operator.change.take().or_else(|| {
            let action = self.operator.queued_actions.pop_front()?;
            self.plan_roster_change(action)
        });
        match change {
            Some(change) if self.is_handed_over(&change) => self.complete_roster_change(&change),
            Some(mut change) => {
                self.endorse(&mut change);
                self.operator.change = Some(change);
            }
            None => self.ctx.stats.skipped_faults += 1,
        }
        if !self.operator.is_idle() {
            self.ctx.schedule_after(self.ctx.options.timeout / 2, PbftSimEvent::OperatorTick);
        }
    }

    /// Plans the roster change for an action. Returns `None` if the new roster is invalid or has
    /// more than f Byzantine members.
    fn plan_roster_change(&mut self, action: OperatorAction) -> Option<PendingRosterChange> {
        let old_committee = self.oracles.committee().clone();
        let mut members = old_committee.roster.members().to_vec();
        let new_node_id = self.hosts.iter().map(|host| host.node_id).max()? + 1;
        let index_of = |node_id| {
            old_committee
                .roster
                .members()
                .iter()
                .position(|it| it.id == settings::member_id(node_id))
        };
        match action {
            OperatorAction::Add => {
                members.push(settings::roster_member(new_node_id, FakeKey::new(new_node_id, 0)));
            }
            OperatorAction::Rekey { member } => {
                let key = FakeKey::new(member, old_committee.epoch.next().get() as u32);
                members[index_of(member)?] = settings::roster_member(member, key);
            }
            OperatorAction::Remove { member } => drop(members.remove(index_of(member)?)),
            _ => return None,
        }
        let is_byzantine =
            |member: &&RosterMember| self.adversary.controls(settings::node_id(member.id));
        let byzantine_count = members.iter().filter(is_byzantine).count();
        let (cluster, clients) =
            (old_committee.roster.cluster().into(), old_committee.roster.clients().to_vec());
        let new_roster = Roster::new(cluster, members, clients)
            .ok()
            .filter(|it| byzantine_count <= it.max_faulty())?;
        if action == OperatorAction::Add {
            self.add_host(new_node_id);
        }
        Some(PendingRosterChange {
            action,
            old_committee,
            new_roster,
            endorsements: BTreeMap::new(),
        })
    }

    fn endorse(&mut self, change: &mut PendingRosterChange) {
        let (wall, lifetime) = (self.ctx.wall(), self.ctx.options.request_lifetime);
        change.endorsements.retain(|_, request| wall.since(request.timestamp()) < lifetime / 2);
        for node_id in settings::node_ids(&change.old_committee.roster) {
            let Some(index) = self.host_index(node_id, TwinSide::First) else { continue };
            let host = &mut self.hosts[index];
            let request = change.endorsements.entry(node_id).or_insert_with(|| {
                let (epoch, roster) = (change.old_committee.epoch, change.new_roster.clone());
                let operation = PbftOperation::Endorse { epoch, roster };
                SignedRequest::sign(&host.key, change.old_committee.cluster, 1, wall, operation)
            });
            host.deliver(&mut self.ctx, PbftInput::Submit(request.clone()));
        }
    }

    fn is_handed_over(&self, change: &PendingRosterChange) -> bool {
        let next = change.old_committee.epoch.next();
        settings::node_ids(&change.new_roster)
            .any(|node_id| self.oracles.durable_epoch(node_id) >= next)
    }

    fn complete_roster_change(&mut self, change: &PendingRosterChange) {
        let (OperatorAction::Rekey { member } | OperatorAction::Remove { member }) = change.action
        else {
            return;
        };
        let roster_entry = change.new_roster.member(settings::member_id(member));
        let label =
            if roster_entry.is_some() { "crash for a new key" } else { "crash (permanent)" };
        self.ctx.trace(member, || TraceEventKind::Fault { label: label.into() });
        for side in [TwinSide::First, TwinSide::Second] {
            let Some(index) = self.host_index(member, side) else { continue };
            if let Some(roster_entry) = roster_entry {
                self.crash(index, CrashRetention::All);
                self.hosts[index].key = FakeKey::from_public(roster_entry.key);
                let now = self.ctx.now;
                self.hosts[index].schedule(&mut self.ctx, now, HostJob::Start);
            } else if self.hosts[index].is_honest {
                self.retire(index);
            }
        }
    }
}
