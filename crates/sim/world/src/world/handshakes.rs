//! Simulates the peer identity handshake, for faults that change a member's identity.
//!
//! In production, both ends of a new connection verify the other's incarnation before any message
//! passes (`synod-peer-identity`). Scripts with such faults run the same code, and members redial
//! periodically. In other scripts all members are always connected. The simulator checks that a
//! member exits on its peers' reports only if it really lost its data or was removed.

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

/// The downtime while a directory is edited.
const RESTART_US: u64 = 5_000;

/// The members' identities and connections.
#[derive(Debug, Default)]
pub(crate) struct SimHandshakes {
    is_enabled: bool,
    identities: Vec<IdentityState>,
    /// Maps `(from, to)` to the generations of both ends when they connected.
    connections: BTreeMap<(u32, u32), (u32, u32)>,
    /// The log index of each removal. A member knows of it once it has applied that entry.
    removed: BTreeMap<MemberId, LogIndex>,
    /// Members whose committed removal some member has seen.
    gone: BTreeSet<MemberId>,
    /// Until this time a directory is forged, or peers may still hold reports that came from it.
    forged_until: Time,
}

#[derive(Debug, Default)]
struct IdentityState {
    /// The incarnations stored in the member's directory; `None` if it is empty.
    known: Option<KnownIncarnations>,
    peer_reports: ExclusionReports,
    /// Whether its directory was empty on startup.
    is_new: bool,
    /// Whether it restarted under its old id with missing or stale data.
    has_lost_data: bool,
    /// The value of `known` before it was forged.
    original: Option<KnownIncarnations>,
}

impl SimHandshakes {
    pub(crate) fn new(script: &Script, members_max: usize) -> Self {
        let is_needed = script.faults.iter().any(|timed| {
            needs_peer_progress(&timed.item)
                || matches!(
                    timed.item,
                    Fault::RestartRemoved { .. }
                        | Fault::ForgeIncarnations { .. }
                        | Fault::RestartEmpty { .. }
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

    /// Returns the incarnations stored in a member's directory.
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

    /// Records a removal that is about to be appended after entry `after`.
    pub(crate) fn record_removal(&mut self, member: MemberId, after: LogIndex) {
        if self.is_enabled {
            self.removed.entry(member).or_insert(after.next());
        }
    }

    /// Returns whether the operator must wait for a forged directory to be repaired.
    pub(crate) fn is_forged(&self, now: Time) -> bool {
        now < self.forged_until
    }
}

impl<G: SimNode> World<'_, G> {
    /// Loads or creates a started member's identity, and starts dialing.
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

    /// Returns whether `from` has an open connection to `to`.
    pub(crate) fn is_connected(&self, from: u32, to: u32) -> bool {
        !self.handshakes.is_enabled || {
            let generations = self.handshakes.connections.get(&(from, to));
            generations == Some(&(self.generation_of(from), self.generation_of(to)))
        }
    }

    /// Returns whether both members are running and can reach each other.
    pub(crate) fn can_dial(&self, from: u32, to: u32) -> bool {
        let reaches = |from, to| self.ctx.network.reaches(self.ctx.now, from, to);
        let is_up = |number: u32| self.members[number as usize - 1].is_up();
        from != to && is_up(from) && is_up(to) && reaches(from, to) && reaches(to, from)
    }

    pub(crate) fn generation_of(&self, number: u32) -> u32 {
        self.members[number as usize - 1].generation
    }

    /// Dials every peer that the member is not connected to.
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

    fn handshake(&mut self, from: u32, to: u32) {
        let (caller, callee) = (self.member(from).id(), self.member(to).id());
        let generations = (self.generation_of(from), self.generation_of(to));
        let caller_peers =
            self.handshakes.identity(from).known.as_ref().expect("member has started");
        let (incarnation, known_incarnation) =
            (caller_peers.local_incarnation(), caller_peers.get(callee));
        if known_incarnation.and_then(Incarnation::exclusion).is_some() {
            return;
        }
        let callee_peers = self.handshakes.identity(to).known.as_mut().expect("member has started");
        let own = callee_peers.local_incarnation();
        match callee_peers.check_peer(caller, incarnation, known_incarnation) {
            PeerAdmission::Known | PeerAdmission::New => {
                callee_peers.insert(caller, incarnation);
                let identity = self.handshakes.identity(from);
                identity.known.as_mut().expect("member has started").insert(callee, own);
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

    /// Expels the member if enough peers report that it was removed or replaced.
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
            is_first_start: identity.is_new,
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
                format!("n{number} exits as {verdict:?}, though it belongs to the cluster");
            return self.ctx.fail("expelled", vec![number], message);
        }
        self.ctx
            .trace(number, None, || TraceEventKind::Fault { label: format!("exits: {verdict:?}") });
        let identity = self.handshakes.identity(number);
        identity.known.as_mut().expect("member has started").exclude_self(verdict);
        self.crash(number, CrashRetention::All, has_lost_data);
        self.mark_lost(number);
        if has_lost_data {
            self.replace_lost(number);
        }
    }

    /// Restarts an initial voter under its old id with an empty directory. All peers must know its
    /// old incarnation, or they could not detect the loss.
    pub(crate) fn restart_empty(&mut self, number: u32, down_us: u64) -> bool {
        let id = self.member(number).id();
        let own = self
            .handshakes
            .identity(number)
            .known
            .as_ref()
            .map(KnownIncarnations::local_incarnation);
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

    /// Restarts a member with wrong incarnations for all peers in its directory.
    pub(crate) fn forge(&mut self, number: u32, for_us: u64) -> bool {
        let now = self.ctx.now;
        let others = self.agreed_voter_count().saturating_sub(1);
        let is_busy = self.operator.changes_membership() || self.handshakes.is_forged(now);
        // With two voters, each would trust the other's report.
        if others < 2 || is_busy || !self.member(number).is_up() {
            return false;
        }
        // An initial voter with an empty log would trust the first report.
        let has_log = |member: &crate::member::SimMember<G>| member.status().last > LogIndex::ZERO;
        let identity = self.handshakes.identity(number);
        if identity.has_lost_data
            || !self.members.iter().all(|member| member.is_lost || has_log(member))
        {
            return false;
        }
        let known = identity.known.take().expect("member has started");
        identity.known = Some(forged(&known));
        identity.original = Some(known);
        // The peers redial within this time.
        let grace = Duration::from_micros(2 * self.ctx.script.tuning.election_timeout_us);
        self.handshakes.forged_until = now + Duration::from_micros(for_us) + grace;
        self.ctx.schedule_after_us(for_us, SimEvent::RepairDirectory { member: number });
        self.crash_for(number, CrashRetention::All, RESTART_US, false)
    }

    /// Reverts a forged directory.
    pub(crate) fn repair_directory(&mut self, number: u32) {
        if !self.handshakes.is_enabled {
            return;
        }
        let Some(original) = self.handshakes.identity(number).original.take() else { return };
        self.handshakes.identity(number).known = Some(original);
        self.crash_for(number, CrashRetention::All, RESTART_US, false);
    }

    /// Restarts a removed member that has exited, with a forged directory that records neither
    /// fact.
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
        // Only its process exited, so all writes survive.
        member.drive.crash(CrashRetention::All, &mut rng);
        self.open_after(number, 0);
        true
    }
}

/// Returns a copy with a wrong incarnation for every peer.
fn forged(known: &KnownIncarnations) -> KnownIncarnations {
    let (member, own) = (known.member(), known.local_incarnation());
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
