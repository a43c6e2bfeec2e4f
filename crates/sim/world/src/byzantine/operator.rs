//! Simulates the members' operators, who jointly make one roster change at a time.
//!
//! Every member endorses the next roster. Once the handover is durable on an honest remaining
//! member, the operators shut down the removed member or restart the rekeyed one.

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
    waiting: VecDeque<OperatorAction>,
    change: Option<PendingRosterChange>,
}

struct PendingRosterChange {
    action: OperatorAction,
    before: Committee,
    roster: Roster,
    endorsements: BTreeMap<NodeId, SignedRequest>,
}

impl RosterOperator {
    pub(super) fn enqueue(&mut self, ctx: &mut PbftSimContext<'_>, action: OperatorAction) {
        if self.is_idle() {
            ctx.schedule_at(ctx.now, PbftSimEvent::Operator);
        }
        self.waiting.push_back(action);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.change.is_none()
    }
}

impl PbftCluster<'_> {
    pub(super) fn on_operator(&mut self) {
        let change = self.operator.change.take().or_else(|| {
            let action = self.operator.waiting.pop_front()?;
            self.plan(action)
        });
        match change {
            Some(change) if self.is_handed_over(&change) => self.complete(&change),
            Some(mut change) => {
                self.endorse(&mut change);
                self.operator.change = Some(change);
            }
            None => self.ctx.stats.skipped += 1,
        }
        if !self.operator.is_idle() {
            self.ctx.schedule_after(self.ctx.options.timeout / 2, PbftSimEvent::Operator);
        }
    }

    /// Returns `None` if the action yields an invalid roster, or one with more than f liars.
    fn plan(&mut self, action: OperatorAction) -> Option<PendingRosterChange> {
        let before = self.oracles.committee().clone();
        let mut members = before.roster.members().to_vec();
        let added = self.hosts.iter().map(|host| host.number).max()? + 1;
        let index_of =
            |number| before.roster.members().iter().position(|it| it.id == settings::id(number));
        match action {
            OperatorAction::Add => members.push(settings::member(added, FakeKey::new(added, 0))),
            OperatorAction::Rekey { member } => {
                let key = FakeKey::new(member, before.epoch.next().get() as u32);
                members[index_of(member)?] = settings::member(member, key);
            }
            OperatorAction::Remove { member } => drop(members.remove(index_of(member)?)),
            _ => return None,
        }
        let is_liar = |member: &&RosterMember| self.adversary.controls(settings::number(member.id));
        let liars = members.iter().filter(is_liar).count();
        let (cluster, clients) = (before.roster.cluster().into(), before.roster.clients().to_vec());
        let roster =
            Roster::new(cluster, members, clients).ok().filter(|it| liars <= it.max_faulty())?;
        if action == OperatorAction::Add {
            self.add_host(added);
        }
        Some(PendingRosterChange { action, before, roster, endorsements: BTreeMap::new() })
    }

    fn endorse(&mut self, change: &mut PendingRosterChange) {
        let (wall, lifetime) = (self.ctx.wall(), self.ctx.options.request_lifetime);
        change.endorsements.retain(|_, request| wall.since(request.timestamp()) < lifetime / 2);
        for number in settings::numbers(&change.before.roster) {
            let Some(index) = self.host_index(number, TwinSide::First) else { continue };
            let host = &mut self.hosts[index];
            let request = change.endorsements.entry(number).or_insert_with(|| {
                let (epoch, roster) = (change.before.epoch, change.roster.clone());
                let operation = PbftOperation::Endorse { epoch, roster };
                SignedRequest::sign(&host.key, change.before.cluster, 1, wall, operation)
            });
            host.deliver(&mut self.ctx, PbftInput::Submit(request.clone()));
        }
    }

    fn is_handed_over(&self, change: &PendingRosterChange) -> bool {
        let next = change.before.epoch.next();
        settings::numbers(&change.roster).any(|number| self.oracles.durable_epoch(number) >= next)
    }

    fn complete(&mut self, change: &PendingRosterChange) {
        let (OperatorAction::Rekey { member } | OperatorAction::Remove { member }) = change.action
        else {
            return;
        };
        let listed = change.roster.member(settings::id(member));
        let label = if listed.is_some() { "crash for a new key" } else { "crash (permanent)" };
        self.ctx.trace(member, || TraceEventKind::Fault { label: label.into() });
        for copy in [TwinSide::First, TwinSide::Second] {
            let Some(index) = self.host_index(member, copy) else { continue };
            if let Some(listed) = listed {
                self.crash(index, CrashRetention::All);
                self.hosts[index].key = FakeKey::from_public(listed.key);
                let now = self.ctx.now;
                self.hosts[index].schedule(&mut self.ctx, now, HostJob::Open);
            } else if self.hosts[index].is_honest {
                self.retire(index);
            }
        }
    }
}
