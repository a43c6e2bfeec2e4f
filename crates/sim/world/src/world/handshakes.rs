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

use crate::drive::SimDrive;
use crate::keyed_rng::RngDomain;
use crate::node::SimNode;
use crate::node::context::SimEvent;
use crate::world::World;
use crate::world::copies::needs_peer_progress;

/// A restart by whoever changed the directory.
const RESTART_US: u64 = 5_000;

/// What members know of each other.
#[derive(Debug, Default)]
pub(crate) struct SimHandshakes {
    is_enabled: bool,
    identities: Vec<IdentityState>,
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
struct IdentityState {
    /// In its directory; `None` in an empty one.
    known: Option<KnownIncarnations>,
    peer_reports: ExclusionReports,
    /// Its directory was empty when it was opened.
    is_new: bool,
    /// It came back without its data or with old data, under its old id.
    has_lost_data: bool,
    /// As it was before it was edited.
    original: Option<KnownIncarnations>,
}

impl SimHandshakes {
    pub(crate) fn new(script: &Script, members_max: usize) -> Self {
        let is_needed = script.faults.iter().any(|timed| {
            needs_peer_progress(&timed.item)
                || matches!(
                    timed.item,
                    Fault::Comeback { .. } | Fault::Forged { .. } | Fault::Reborn { .. }
                )
        });
        let count = if is_needed { members_max } else { 0 };
        Self {
            is_enabled: is_needed,
            identities: (0..count).map(|_| IdentityState::default()).collect(),
            ..Self::default()
        }
    }

    fn identity(&mut self, number: u32) -> &mut IdentityState {
        &mut self.identities[number as usize - 1]
    }

    /// Whom the directory of a member says that it has met.
    pub(crate) fn known(&mut self, number: u32) -> &mut Option<KnownIncarnations> {
        &mut self.identity(number).known
    }

    pub(crate) fn has_lost_data(&self, number: u32) -> bool {
        self.identities[number as usize - 1].has_lost_data
    }

    pub(crate) fn set_lost_data(&mut self, number: u32, has_lost_data: bool) {
        self.identity(number).has_lost_data = has_lost_data;
    }

    pub(crate) fn disconnect(&mut self, from: u32, to: u32) {
        self.connections.remove(&(from, to));
    }

    /// Notes a removal before it is made, behind this entry.
    pub(crate) fn record_removal(&mut self, member: MemberId, after: LogIndex) {
        if self.is_enabled {
            self.removed.entry(member).or_insert(after.next());
        }
    }

    /// Whether an operator should put a directory in order before anything else.
    pub(crate) fn is_forged(&self, now: Time) -> bool {
        now < self.forged_until
    }
}

impl<G: SimNode> World<'_, G> {
    /// A member was opened: it makes itself known.
    pub(crate) fn start_dialing(&mut self, number: u32) {
        if !self.handshakes.is_enabled {
            return;
        }
        let member = self.member(number);
        let (id, generation) = (member.id(), member.generation);
        let random =
            self.ctx.rngs.number(RngDomain::Open, u64::from(number) << 32, generation.into());
        let identity = self.handshakes.identity(number);
        identity.is_new = identity.known.is_none();
        identity.peer_reports = ExclusionReports::default();
        let create =
            || KnownIncarnations::new(id, BTreeMap::new(), Incarnation::from_random(random));
        identity.known.get_or_insert_with(create);
        self.ctx.schedule_after_us(0, SimEvent::Dial { member: number, generation });
    }

    /// Whether a message that arrives comes by a connection.
    pub(crate) fn is_connected(&self, from: u32, to: u32) -> bool {
        !self.handshakes.is_enabled || {
            let generations = self.handshakes.connections.get(&(from, to));
            generations == Some(&(self.generation_of(from), self.generation_of(to)))
        }
    }

    /// Whether both are up, and each reaches the other.
    pub(crate) fn can_dial(&self, from: u32, to: u32) -> bool {
        let reaches = |from, to| self.ctx.network.reaches(self.ctx.now, from, to);
        let is_up = |number: u32| self.members[number as usize - 1].is_up();
        from != to && is_up(from) && is_up(to) && reaches(from, to) && reaches(to, from)
    }

    pub(crate) fn generation_of(&self, number: u32) -> u32 {
        self.members[number as usize - 1].generation
    }

    /// A member calls everyone that it has no connection to.
    pub(crate) fn on_dial(&mut self, number: u32, generation: u32) {
        if self.generation_of(number) != generation || !self.members[number as usize - 1].is_up() {
            return;
        }
        self.apply_removals(number);
        for other in (1..).take(self.members.len()) {
            if self.can_dial(number, other) && !self.is_connected(number, other) {
                self.handshake(number, other);
            }
            if self.generation_of(number) != generation {
                return;
            }
        }
        self.tick_peer_progress(number);
        let interval_us = self.ctx.script.tuning.election_timeout_us / 4 + 1;
        self.ctx.schedule_after_us(interval_us, SimEvent::Dial { member: number, generation });
    }

    fn apply_removals(&mut self, number: u32) {
        let member = &self.members[number as usize - 1];
        let Some(node) = &member.node else { return };
        let Some(membership) = node.committed_membership() else { return };
        let applied = node.status().applied;
        let is_gone = |(id, index): &(&MemberId, &LogIndex)| {
            applied >= **index && membership.members().all(|member| member != **id)
        };
        let gone: BTreeSet<MemberId> =
            self.handshakes.removed.iter().filter(is_gone).map(|(id, _)| *id).collect();
        self.handshakes.gone.extend(&gone);
        if let Some(known) = &mut self.handshakes.identity(number).known
            && known.mark_removed(&gone)
        {
            let is_kept =
                |from: u32, to| to != number || !gone.contains(&MemberId::new(from.into()));
            self.handshakes.connections.retain(|(from, to), _| is_kept(*from, *to));
        }
    }

    /// What a connection begins with.
    fn handshake(&mut self, from: u32, to: u32) {
        let (caller, callee) = (self.member(from).id(), self.member(to).id());
        let generations = (self.generation_of(from), self.generation_of(to));
        let caller_peers = self.handshakes.identity(from).known.as_ref().expect("it has entered");
        let (incarnation, known_incarnation) = (caller_peers.own(), caller_peers.get(callee));
        if known_incarnation.and_then(Incarnation::exclusion).is_some() {
            return;
        }
        let callee_peers = self.handshakes.identity(to).known.as_mut().expect("it has entered");
        let own = callee_peers.own();
        match callee_peers.check_peer(caller, incarnation, known_incarnation) {
            PeerAdmission::Known | PeerAdmission::New => {
                callee_peers.insert(caller, incarnation);
                let identity = self.handshakes.identity(from);
                identity.known.as_mut().expect("it has entered").insert(callee, own);
                identity.peer_reports.on_response(callee, None);
                if self.exchange_reports(from, to) {
                    self.handshakes.connections.insert((from, to), generations);
                }
            }
            PeerAdmission::Rejected(verdict) => {
                self.handshakes.identity(from).peer_reports.on_response(callee, Some(verdict));
                self.check_peer_reports(from);
            }
            PeerAdmission::ClaimsExclusion(verdict) => {
                self.handshakes.identity(to).peer_reports.on_claim(caller, verdict);
                self.check_peer_reports(to);
            }
        }
    }

    /// Others say that a member is none any more: does it have to believe that?
    fn check_peer_reports(&mut self, number: u32) {
        let state = &self.members[number as usize - 1];
        let (Some(node), member) = (&state.node, state.id()) else { return };
        let Some(membership) = node.membership() else { return };
        let mut voters = [membership.voters(), membership.outgoing()].concat();
        if membership.members().next().is_none() {
            let others = (1..).take(self.members.len()).map(MemberId::new);
            voters = others.filter(|other| *other != member).collect();
        }
        voters.sort_unstable();
        voters.dedup();
        let is_blank = node.status().last == LogIndex::ZERO;
        let identity = self.handshakes.identity(number);
        let status = LocalMembership {
            member,
            voters: &voters,
            is_log_empty: is_blank,
            is_new: identity.is_new,
        };
        if let Some(verdict) = identity.peer_reports.decide(&status) {
            self.expel(number, verdict);
        }
    }

    pub(crate) fn expel(&mut self, number: u32, verdict: ExclusionReason) {
        let id = self.member(number).id();
        let has_lost_data = self.handshakes.identity(number).has_lost_data;
        if !has_lost_data && !self.handshakes.gone.contains(&id) {
            let message =
                format!("n{number} ends as {verdict:?}, though it belongs to the cluster");
            return self.ctx.fail("expelled", vec![number], message);
        }
        self.ctx
            .trace(number, None, || TraceEventKind::Fault { label: format!("ends: {verdict:?}") });
        let identity = self.handshakes.identity(number);
        identity.known.as_mut().expect("it has entered").exclude_self(verdict);
        self.crash(number, CrashRetention::All, has_lost_data);
        self.mark_lost(number);
        if has_lost_data {
            self.replace_lost(number);
        }
    }

    /// A founder comes back under its old id with an empty directory. Those who know what it had promised
    /// must have met it: whoever has not can't tell.
    pub(crate) fn restart_empty(&mut self, number: u32, down_us: u64) -> bool {
        let id = self.member(number).id();
        let own = self.handshakes.identity(number).known.as_ref().map(KnownIncarnations::own);
        let knows_incarnation = |other: &crate::member::SimMember<G>| {
            let known = self.handshakes.identities[other.number as usize - 1].known.as_ref();
            other.is_lost || other.number == number || known.and_then(|known| known.get(id)) == own
        };
        let is_founder = self.members[number as usize - 1].is_founder;
        if !is_founder || own.is_none() || !self.members.iter().all(knows_incarnation) {
            return false;
        }
        self.crash(number, CrashRetention::Nothing, true);
        *self.handshakes.identity(number) =
            IdentityState { has_lost_data: true, ..IdentityState::default() };
        self.peer_progress.clear(number);
        let member = self.member(number);
        member.drive = SimDrive::default();
        member.damaged = Some(LogIndex::new(u64::MAX));
        self.ctx.observe(&Observation::Wiped { member: id });
        self.ctx.stats.wipes += 1;
        self.open_after(number, down_us);
        true
    }

    /// A member is started with a directory in which every other one has another incarnation.
    pub(crate) fn forge(&mut self, number: u32, for_us: u64) -> bool {
        let now = self.ctx.now;
        let others = self.agreed_voter_count().saturating_sub(1);
        let is_busy = self.operator.changes_membership() || self.handshakes.is_forged(now);
        // Of two members each believes the other.
        if others < 2 || is_busy || !self.member(number).is_up() {
            return false;
        }
        // A founder that has agreed on nothing yet believes the first word.
        let has_log = |member: &crate::member::SimMember<G>| member.status().last > LogIndex::ZERO;
        let identity = self.handshakes.identity(number);
        if identity.has_lost_data
            || !self.members.iter().all(|member| member.is_lost || has_log(member))
        {
            return false;
        }
        let known = identity.known.take().expect("it has entered");
        identity.known = Some(forged(&known));
        identity.original = Some(known);
        // Others ask again by then.
        let grace = Duration::from_micros(2 * self.ctx.script.tuning.election_timeout_us);
        self.handshakes.forged_until = now + Duration::from_micros(for_us) + grace;
        self.ctx.schedule_after_us(for_us, SimEvent::RepairDirectory { member: number });
        self.crash_for(number, CrashRetention::All, RESTART_US, false)
    }

    /// Somebody puts an edited directory in order.
    pub(crate) fn repair_directory(&mut self, number: u32) {
        if !self.handshakes.is_enabled {
            return;
        }
        let Some(original) = self.handshakes.identity(number).original.take() else { return };
        self.handshakes.identity(number).known = Some(original);
        self.crash_for(number, CrashRetention::All, RESTART_US, false);
    }

    /// A member that was removed and has ended is started again, with an edited directory that says neither.
    pub(crate) fn restart_removed(&mut self, number: u32) -> bool {
        let mut rng = self.ctx.rngs.rng(RngDomain::Crash, u64::from(number) << 32, 0);
        let Some(member) = self.members.get_mut((number as usize).wrapping_sub(1)) else {
            return false;
        };
        let is_intact =
            member.damaged.is_none() && !member.may_refuse && member.swapped_with.is_none();
        let is_removed = self.handshakes.removed.contains_key(&member.id());
        let identity = self.handshakes.identity(number);
        if !member.is_lost || !is_removed || !is_intact || identity.has_lost_data {
            return false;
        }
        identity.known = identity.known.as_ref().map(forged);
        member.is_lost = false;
        // It ended as a process does.
        member.drive.crash(CrashRetention::All, &mut rng);
        self.open_after(number, 0);
        true
    }
}

/// The same member's, which takes all others for other ones.
fn forged(known: &KnownIncarnations) -> KnownIncarnations {
    let (member, own) = (known.member(), known.own());
    let other = |(id, known_incarnation): (MemberId, Incarnation)| {
        let known_incarnation = if id == member {
            own
        } else {
            Incarnation::from_random(known_incarnation.get().wrapping_add(5))
        };
        (id, known_incarnation)
    };
    KnownIncarnations::new(member, known.iter().map(other).collect(), own)
}
