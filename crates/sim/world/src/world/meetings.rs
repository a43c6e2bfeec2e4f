//! Whom members talk to, where somebody comes back as another than it was.
//!
//! In production a connection begins with both ends finding out whether each is still the one that the other
//! met (`synod-peer-identity`), and only then messages pass. Here the same code decides it, in scripts that have
//! such faults; in all others everybody knows everybody. Members call each other again and again, as they
//! dial. What the world adds is the truth: a member that ends because of what others say must really have
//! lost its data or its place.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synod_base::{LogIndex, MemberId, Time};
use synod_peer_identity::{
    ExclusionReason, ExclusionReports, Incarnation, KnownIncarnations, LocalMembership,
    PeerAdmission,
};
use synod_record::{CrashRetention, Fault, Observation, Script, TraceEventKind};

use crate::drive::Drive;
use crate::guest::Guest;
use crate::guest::hub::Happening;
use crate::keyed::About;
use crate::world::World;
use crate::world::copies::needs_notes;

/// A restart by whoever changed the directory.
const RESTART_US: u64 = 5_000;

/// What members know of each other.
#[derive(Debug, Default)]
pub(crate) struct Meetings {
    is_needed: bool,
    places: Vec<Place>,
    /// Who reaches whom, by the lives of both ends.
    connections: BTreeMap<(u32, u32), (u32, u32)>,
    /// Removals as the store notes them: everyone who has applied the entry knows.
    removed: BTreeMap<MemberId, LogIndex>,
    /// Those that somebody has seen to be removed, for good.
    gone: BTreeSet<MemberId>,
    /// Until then a directory is edited, or others may still say what they heard from there.
    forged_until: Time,
}

/// One member's.
#[derive(Debug, Default)]
struct Place {
    /// In its directory; `None` in an empty one.
    known: Option<KnownIncarnations>,
    opinions: ExclusionReports,
    /// Its directory was empty when it was opened.
    is_new: bool,
    /// It came back without its data or with old data, under its old id.
    is_forgetful: bool,
    /// As it was before it was edited.
    original: Option<KnownIncarnations>,
}

impl Meetings {
    pub(crate) fn new(script: &Script, members_max: usize) -> Self {
        let is_needed = script.faults.iter().any(|timed| {
            needs_notes(&timed.item)
                || matches!(
                    timed.item,
                    Fault::Comeback { .. } | Fault::Forged { .. } | Fault::Reborn { .. }
                )
        });
        let places = if is_needed { members_max } else { 0 };
        Self {
            is_needed,
            places: (0..places).map(|_| Place::default()).collect(),
            ..Self::default()
        }
    }

    fn place(&mut self, number: u32) -> &mut Place {
        &mut self.places[number as usize - 1]
    }

    /// Whom the directory of a member says that it has met.
    pub(crate) fn known(&mut self, number: u32) -> &mut Option<KnownIncarnations> {
        &mut self.place(number).known
    }

    pub(crate) fn is_forgetful(&self, number: u32) -> bool {
        self.places[number as usize - 1].is_forgetful
    }

    pub(crate) fn set_forgetful(&mut self, number: u32, is_forgetful: bool) {
        self.place(number).is_forgetful = is_forgetful;
    }

    pub(crate) fn disconnect(&mut self, from: u32, to: u32) {
        self.connections.remove(&(from, to));
    }

    /// Notes a removal before it is made, behind this entry.
    pub(crate) fn note_removal(&mut self, member: MemberId, after: LogIndex) {
        if self.is_needed {
            self.removed.entry(member).or_insert(after.next());
        }
    }

    /// Whether an operator should put a directory in order before anything else.
    pub(crate) fn is_forged(&self, now: Time) -> bool {
        now < self.forged_until
    }
}

impl<G: Guest> World<'_, G> {
    /// A member was opened: it makes itself known.
    pub(crate) fn enter(&mut self, number: u32) {
        if !self.meetings.is_needed {
            return;
        }
        let member = self.member(number);
        let (id, epoch) = (member.id(), member.epoch);
        let random = self.hub.keyed.number(About::Open, u64::from(number) << 32, epoch.into());
        let place = self.meetings.place(number);
        place.is_new = place.known.is_none();
        place.opinions = ExclusionReports::default();
        let begin =
            || KnownIncarnations::new(id, BTreeMap::new(), Incarnation::from_random(random));
        place.known.get_or_insert_with(begin);
        self.hub.after_us(0, Happening::Knock { member: number, epoch });
    }

    /// Whether a message that arrives comes by a connection.
    pub(crate) fn is_connected(&self, from: u32, to: u32) -> bool {
        !self.meetings.is_needed || {
            let lives = self.meetings.connections.get(&(from, to));
            lives == Some(&(self.epoch_of(from), self.epoch_of(to)))
        }
    }

    /// Whether both are up, and each reaches the other.
    pub(crate) fn can_call(&self, from: u32, to: u32) -> bool {
        let reaches = |from, to| self.hub.network.reaches(self.hub.now, from, to);
        let is_up = |number: u32| self.members[number as usize - 1].is_up();
        from != to && is_up(from) && is_up(to) && reaches(from, to) && reaches(to, from)
    }

    pub(crate) fn epoch_of(&self, number: u32) -> u32 {
        self.members[number as usize - 1].epoch
    }

    /// A member calls everyone that it has no connection to.
    pub(crate) fn on_knock(&mut self, number: u32, epoch: u32) {
        if self.epoch_of(number) != epoch || !self.members[number as usize - 1].is_up() {
            return;
        }
        self.learn_removals(number);
        for other in (1..).take(self.members.len()) {
            if self.can_call(number, other) && !self.is_connected(number, other) {
                self.call(number, other);
            }
            if self.epoch_of(number) != epoch {
                return;
            }
        }
        self.keep_notes(number);
        let pause_us = self.hub.script.tuning.election_timeout_us / 4 + 1;
        self.hub.after_us(pause_us, Happening::Knock { member: number, epoch });
    }

    fn learn_removals(&mut self, number: u32) {
        let member = &self.members[number as usize - 1];
        let Some(guest) = &member.guest else { return };
        let Some(membership) = guest.committed_membership() else { return };
        let applied = guest.standing().applied;
        let is_gone = |(id, at): &(&MemberId, &LogIndex)| {
            applied >= **at && membership.members().all(|member| member != **id)
        };
        let gone: BTreeSet<MemberId> =
            self.meetings.removed.iter().filter(is_gone).map(|(id, _)| *id).collect();
        self.meetings.gone.extend(&gone);
        if let Some(known) = &mut self.meetings.place(number).known
            && known.mark_removed(&gone)
        {
            let is_kept =
                |from: u32, to| to != number || !gone.contains(&MemberId::new(from.into()));
            self.meetings.connections.retain(|(from, to), _| is_kept(*from, *to));
        }
    }

    /// What a connection begins with.
    fn call(&mut self, from: u32, to: u32) {
        let (caller, callee) = (self.member(from).id(), self.member(to).id());
        let lives = (self.epoch_of(from), self.epoch_of(to));
        let calling = self.meetings.place(from).known.as_ref().expect("it has entered");
        let (incarnation, met) = (calling.own(), calling.get(callee));
        if met.and_then(Incarnation::exclusion).is_some() {
            return;
        }
        let called = self.meetings.place(to).known.as_mut().expect("it has entered");
        let own = called.own();
        match called.check_peer(caller, incarnation, met) {
            PeerAdmission::Known | PeerAdmission::New => {
                called.insert(caller, incarnation);
                let place = self.meetings.place(from);
                place.known.as_mut().expect("it has entered").insert(callee, own);
                place.opinions.on_response(callee, None);
                if self.exchange_reports(from, to) {
                    self.meetings.connections.insert((from, to), lives);
                }
            }
            PeerAdmission::Rejected(verdict) => {
                self.meetings.place(from).opinions.on_response(callee, Some(verdict));
                self.doubt(from);
            }
            PeerAdmission::ClaimsExclusion(verdict) => {
                self.meetings.place(to).opinions.on_claim(caller, verdict);
                self.doubt(to);
            }
        }
    }

    /// Others say that a member is none any more: does it have to believe that?
    fn doubt(&mut self, number: u32) {
        let at = &self.members[number as usize - 1];
        let (Some(guest), member) = (&at.guest, at.id()) else { return };
        let Some(membership) = guest.membership() else { return };
        let mut voters = [membership.voters(), membership.outgoing()].concat();
        if membership.members().next().is_none() {
            let others = (1..).take(self.members.len()).map(MemberId::new);
            voters = others.filter(|other| *other != member).collect();
        }
        voters.sort_unstable();
        voters.dedup();
        let is_blank = guest.standing().last == LogIndex::ZERO;
        let place = self.meetings.place(number);
        let standing = LocalMembership {
            member,
            voters: &voters,
            is_log_empty: is_blank,
            is_new: place.is_new,
        };
        if let Some(verdict) = place.opinions.decide(&standing) {
            self.end(number, verdict);
        }
    }

    pub(crate) fn end(&mut self, number: u32, verdict: ExclusionReason) {
        let id = self.member(number).id();
        let is_forgetful = self.meetings.place(number).is_forgetful;
        if !is_forgetful && !self.meetings.gone.contains(&id) {
            let what = format!("n{number} ends as {verdict:?}, though it belongs to the cluster");
            return self.hub.fail("expelled", vec![number], what);
        }
        self.hub
            .tell(number, None, || TraceEventKind::Fault { label: format!("ends: {verdict:?}") });
        let place = self.meetings.place(number);
        place.known.as_mut().expect("it has entered").exclude_self(verdict);
        self.crash(number, CrashRetention::All, is_forgetful);
        self.lose(number);
        if is_forgetful {
            self.replace_lost(number);
        }
    }

    /// A founder comes back under its old id with an empty directory. Those who know what it had promised
    /// must have met it: whoever has not can't tell.
    pub(crate) fn reborn(&mut self, number: u32, down_us: u64) -> bool {
        let id = self.member(number).id();
        let own = self.meetings.place(number).known.as_ref().map(KnownIncarnations::own);
        let has_met = |other: &crate::member::Member<G>| {
            let known = self.meetings.places[other.number as usize - 1].known.as_ref();
            other.is_lost || other.number == number || known.and_then(|known| known.get(id)) == own
        };
        let is_founder = self.members[number as usize - 1].is_founder;
        if !is_founder || own.is_none() || !self.members.iter().all(has_met) {
            return false;
        }
        self.crash(number, CrashRetention::Nothing, true);
        *self.meetings.place(number) = Place { is_forgetful: true, ..Place::default() };
        self.notebooks.forget(number);
        let member = self.member(number);
        member.drive = Drive::default();
        member.damaged = Some(LogIndex::new(u64::MAX));
        self.hub.observe(&Observation::Wiped { member: id });
        self.hub.stats.wipes += 1;
        self.open_after(number, down_us);
        true
    }

    /// A member is started with a directory in which every other one has another incarnation.
    pub(crate) fn forge(&mut self, number: u32, for_us: u64) -> bool {
        let now = self.hub.now;
        let others = self.voters_agreed().saturating_sub(1);
        let is_busy = self.operators.changes_membership() || self.meetings.is_forged(now);
        // Of two members each believes the other.
        if others < 2 || is_busy || !self.member(number).is_up() {
            return false;
        }
        // A founder that has agreed on nothing yet believes the first word.
        let has_log = |at: &crate::member::Member<G>| at.standing().last > LogIndex::ZERO;
        let place = self.meetings.place(number);
        if place.is_forgetful || !self.members.iter().all(|at| at.is_lost || has_log(at)) {
            return false;
        }
        let known = place.known.take().expect("it has entered");
        place.known = Some(forged(&known));
        place.original = Some(known);
        // Others ask again by then.
        let pause = Duration::from_micros(2 * self.hub.script.tuning.election_timeout_us);
        self.meetings.forged_until = now + Duration::from_micros(for_us) + pause;
        self.hub.after_us(for_us, Happening::Mend { member: number });
        self.crash_for(number, CrashRetention::All, RESTART_US, false)
    }

    /// Somebody puts an edited directory in order.
    pub(crate) fn mend_directory(&mut self, number: u32) {
        if !self.meetings.is_needed {
            return;
        }
        let Some(original) = self.meetings.place(number).original.take() else { return };
        self.meetings.place(number).known = Some(original);
        self.crash_for(number, CrashRetention::All, RESTART_US, false);
    }

    /// A member that was removed and has ended is started again, with an edited directory that says neither.
    pub(crate) fn come_back(&mut self, number: u32) -> bool {
        let mut dice = self.hub.keyed.dice(About::Crash, u64::from(number) << 32, 0);
        let Some(member) = self.members.get_mut((number as usize).wrapping_sub(1)) else {
            return false;
        };
        let is_whole = member.damaged.is_none() && !member.may_refuse && member.swapped.is_none();
        let is_removed = self.meetings.removed.contains_key(&member.id());
        let place = self.meetings.place(number);
        if !member.is_lost || !is_removed || !is_whole || place.is_forgetful {
            return false;
        }
        place.known = place.known.as_ref().map(forged);
        member.is_lost = false;
        // It ended as a process does.
        member.drive.crash(CrashRetention::All, &mut dice);
        self.open_after(number, 0);
        true
    }
}

/// The same member's, which takes all others for other ones.
fn forged(known: &KnownIncarnations) -> KnownIncarnations {
    let (member, own) = (known.member(), known.own());
    let other = |(id, met): (MemberId, Incarnation)| {
        let met =
            if id == member { own } else { Incarnation::from_random(met.get().wrapping_add(5)) };
        (id, met)
    };
    KnownIncarnations::new(member, known.iter().map(other).collect(), own)
}
