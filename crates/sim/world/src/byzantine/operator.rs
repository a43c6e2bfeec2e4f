//! The operators of all members, who change the roster together, one change at a time.
//!
//! Each has its member endorse the next roster. Once an honest member that stays has the handover on
//! its disk, they switch the removed member off, or restart the member that gets a new key.

use std::collections::{BTreeMap, VecDeque};

use synod_pbft::{Committee, PbftInput, PbftOperation, Roster, RosterMember, SignedRequest};
use synod_record::{CrashRetention, NodeId, OperatorAction as Order, TraceEventKind};

use super::cluster::Cluster;
use super::keys::Key;
use super::settings;
use super::stage::{Happening, Job, Stage};
use super::twins::Side;

#[derive(Default)]
pub(super) struct Operator {
    waiting: VecDeque<Order>,
    change: Option<Change>,
}

struct Change {
    order: Order,
    before: Committee,
    roster: Roster,
    endorsements: BTreeMap<NodeId, SignedRequest>,
}

impl Operator {
    pub(super) fn on_order(&mut self, stage: &mut Stage<'_>, order: Order) {
        if self.is_idle() {
            stage.at(stage.now, Happening::Operator);
        }
        self.waiting.push_back(order);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.change.is_none()
    }
}

impl Cluster<'_> {
    pub(super) fn on_operator(&mut self) {
        let change = self.operator.change.take().or_else(|| {
            let order = self.operator.waiting.pop_front()?;
            self.plan(order)
        });
        match change {
            Some(change) if self.is_handed_over(&change) => self.complete(&change),
            Some(mut change) => {
                self.endorse(&mut change);
                self.operator.change = Some(change);
            }
            None => self.stage.stats.skipped += 1,
        }
        if !self.operator.is_idle() {
            self.stage.after(self.stage.options.timeout / 2, Happening::Operator);
        }
    }

    /// `None` if the order makes no roster, or one with more than f liars.
    fn plan(&mut self, order: Order) -> Option<Change> {
        let before = self.oracles.committee().clone();
        let mut members = before.roster.members().to_vec();
        let added = self.hosts.iter().map(|host| host.number).max()? + 1;
        let place =
            |number| before.roster.members().iter().position(|it| it.id == settings::id(number));
        match order {
            Order::Add => members.push(settings::member(added, Key::new(added, 0))),
            Order::Rekey { member } => {
                let key = Key::new(member, before.epoch.next().get() as u32);
                members[place(member)?] = settings::member(member, key);
            }
            Order::Remove { member } => drop(members.remove(place(member)?)),
            _ => return None,
        }
        let is_liar = |member: &&RosterMember| self.liars.includes(settings::number(member.id));
        let liars = members.iter().filter(is_liar).count();
        let (cluster, clients) = (before.roster.cluster().into(), before.roster.clients().to_vec());
        let roster =
            Roster::new(cluster, members, clients).ok().filter(|it| liars <= it.max_faulty())?;
        if order == Order::Add {
            self.add_host(added);
        }
        Some(Change { order, before, roster, endorsements: BTreeMap::new() })
    }

    fn endorse(&mut self, change: &mut Change) {
        let (wall, lifetime) = (self.stage.wall(), self.stage.options.request_lifetime);
        change.endorsements.retain(|_, request| wall.since(request.timestamp()) < lifetime / 2);
        for number in settings::numbers(&change.before.roster) {
            let Some(place) = self.place(number, Side::First) else { continue };
            let host = &mut self.hosts[place];
            let request = change.endorsements.entry(number).or_insert_with(|| {
                let (epoch, roster) = (change.before.epoch, change.roster.clone());
                let operation = PbftOperation::Endorse { epoch, roster };
                SignedRequest::sign(&host.key, change.before.cluster, 1, wall, operation)
            });
            host.deliver(&mut self.stage, PbftInput::Submit(request.clone()));
        }
    }

    fn is_handed_over(&self, change: &Change) -> bool {
        let next = change.before.epoch.next();
        settings::numbers(&change.roster).any(|number| self.oracles.durable_epoch(number) >= next)
    }

    fn complete(&mut self, change: &Change) {
        let (Order::Rekey { member } | Order::Remove { member }) = change.order else { return };
        let listed = change.roster.member(settings::id(member));
        let label = if listed.is_some() { "crash for a new key" } else { "crash for good" };
        self.stage.tell(member, || TraceEventKind::Fault { label: label.into() });
        for copy in [Side::First, Side::Second] {
            let Some(place) = self.place(member, copy) else { continue };
            if let Some(listed) = listed {
                self.crash(place, CrashRetention::All);
                self.hosts[place].key = Key::behind(listed.key);
                let now = self.stage.now;
                self.hosts[place].schedule(&mut self.stage, now, Job::Open);
            } else if self.hosts[place].is_honest {
                self.retire(place);
            }
        }
    }
}
