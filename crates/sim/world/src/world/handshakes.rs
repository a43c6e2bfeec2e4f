//! Simulates the peer identity handshake, for faults that change a member's identity.
//!
//! In production, both ends of a new connection verify the other's incarnation (the random id of
//! its data directory) before any message passes (`synod-peer-identity`). Scripts with such faults
//! run the same code, and members redial periodically. In other scripts all members are always
//! connected. The simulator checks that a member exits on its peers' reports only if it really lost
//! its data or was removed.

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
    removal_indexes: BTreeMap<MemberId, LogIndex>,
    /// Members whose committed removal some member has seen.
    committed_removals: BTreeSet<MemberId>,
    /// Until this time a directory is forged, or peers may still hold reports that came from it.
    forged_until: Time,
}

#[derive(Debug, Default)]
struct IdentityState {
    /// The incarnations stored in the member's directory; `None` if it is empty.
    incarnations: Option<KnownIncarnations>,
    peer_reports: ExclusionReports,
    /// Whether its directory was empty on startup.
    is_new: bool,
    /// Whether it restarted under its old id with missing or stale data.
    has_lost_data: bool,
    /// The value of `incarnations` before it was forged.
    original_incarnations: Option<KnownIncarnations>,
}

impl SimHandshakes {
    pub(crate) fn new(script: &Script, members_max: usize) -> Self {
        let is_enabled = script.faults.iter().any(|timed| {
            needs_peer_progress(&timed.item)
                || matches!(
                    timed.item,
                    Fault::RestartRemoved { .. }
                        | Fault::ForgeIncarnations { .. }
                        | Fault::RestartEmpty { .. }
                )
        });
        let count = if is_enabled { members_max } else { 0 };
        Self {
            is_enabled,
            identities: (0..count).map(|_| IdentityState::default()).collect(),
            ..Self::default()
        }
    }

    fn identity(&mut self, number: u32) -> &mut IdentityState {
        &mut self.identities[number as usize - 1]
    }

    /// Returns the incarnations stored in a member's directory.
    pub(crate) fn incarnations_mut(&mut self, number: u32) -> &mut Option<KnownIncarnations> {
        &mut self.identity(number).incarnations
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
            self.removal_indexes.entry(member).or_insert(after.next());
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
        identity.is_new = identity.incarnations.is_none();
        identity.peer_reports = ExclusionReports::default();
        let create =
            || KnownIncarnations::new(id, BTreeMap::new(), Incarnation::from_random(random));
        identity.incarnations.get_or_insert_with(create);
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
        let reaches = |from, to| self.ctx.network.is_reachable(self.ctx.now, from, to);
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
        let is_removed = |(id, index): &(&MemberId, &LogIndex)| {
            applied >= **index && membership.members().all(|member| member != **id)
        };
        let removed_ids: BTreeSet<MemberId> =
            self.handshakes.removal_indexes.iter().filter(is_removed).map(|(id, _)| *id).collect();
        self.handshakes.committed_removals.extend(&removed_ids);
        if let Some(incarnations) = &mut self.handshakes.identity(number).incarnations
            && incarnations.mark_removed(&removed_ids)
        {
            let is_kept =
                |from: u32, to| to != number || !removed_ids.contains(&MemberId::new(from.into()));
            self.handshakes.connections.retain(|(from, to), _| is_kept(*from, *to));
        }
    }

    fn handshake(&mut self, from: u32, to: u32) {
        let (caller, callee) = (self.member(from).id(), self.member(to).id());
        let generations = (self.generation_of(from), self.generation_of(to));
        let caller_peers =
            self.handshakes.identity(from).incarnations.as_ref().expect("member has started");
        let (incarnation, known_incarnation) =
            (caller_peers.local_incarnation(), caller_peers.get(callee));
        if known_incarnation.and_then(Incarnation::exclusion).is_some() {
            return;
        }
        let callee_peers =
            self.handshakes.identity(to).incarnations.as_mut().expect("member has started");
        let callee_incarnation = callee_peers.local_incarnation();
        match callee_peers.check_peer(caller, incarnation, known_incarnation) {
            PeerAdmission::Known | PeerAdmission::New => {
                callee_peers.insert(caller, incarnation);
                let identity = self.handshakes.identity(from);
                identity
                    .incarnations
                    .as_mut()
                    .expect("member has started")
                    .insert(callee, callee_incarnation);
                identity.peer_reports.on_response(callee, None);
                if self.exchange_reports(from, to) {
                    self.handshakes.connections.insert((from, to), generations);
                }
            }
            PeerAdmission::Rejected(reason) => {
                self.handshakes.identity(from).peer_reports.on_response(callee, Some(reason));
                self.check_peer_reports(from);
            }
            PeerAdmission::ClaimsExclusion(reason) => {
                self.handshakes.identity(to).peer_reports.on_claim(caller, reason);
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
        let is_log_empty = node.status().last_index == LogIndex::ZERO;
        let identity = self.handshakes.identity(number);
        let status = LocalMembership {
            member,
            voters: &voters,
            is_log_empty,
            is_first_start: identity.is_new,
        };
        if let Some(reason) = identity.peer_reports.decide(&status) {
            self.expel(number, reason);
        }
    }

    pub(crate) fn expel(&mut self, number: u32, reason: ExclusionReason) {
        let id = self.member(number).id();
        let has_lost_data = self.handshakes.identity(number).has_lost_data;
        if !has_lost_data && !self.handshakes.committed_removals.contains(&id) {
            let message =
                format!("n{number} exits as {reason:?}, though it belongs to the cluster");
            return self.ctx.fail("expelled", vec![number], message);
        }
        self.ctx
            .trace(number, None, || TraceEventKind::Fault { label: format!("exits: {reason:?}") });
        let identity = self.handshakes.identity(number);
        identity.incarnations.as_mut().expect("member has started").exclude_self(reason);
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
        let own_incarnation = self
            .handshakes
            .identity(number)
            .incarnations
            .as_ref()
            .map(KnownIncarnations::local_incarnation);
        let knows_incarnation = |other: &crate::member::SimMember<G>| {
            let incarnations =
                self.handshakes.identities[other.number as usize - 1].incarnations.as_ref();
            other.is_lost
                || other.number == number
                || incarnations.and_then(|incarnations| incarnations.get(id)) == own_incarnation
        };
        let is_founder = self.members[number as usize - 1].is_founder;
        if !is_founder || own_incarnation.is_none() || !self.members.iter().all(knows_incarnation) {
            return false;
        }
        self.crash(number, CrashRetention::Nothing, true);
        *self.handshakes.identity(number) =
            IdentityState { has_lost_data: true, ..IdentityState::default() };
        self.peer_progress.clear(number);
        let member = self.member(number);
        member.drive = SimDrive::default();
        member.damaged_until = Some(LogIndex::new(u64::MAX));
        self.ctx.observe(&Observation::Wiped { member: id });
        self.ctx.stats.wipes += 1;
        self.open_after(number, down_us);
        true
    }

    /// Restarts a member with wrong incarnations for all peers in its directory.
    pub(crate) fn forge_directory(&mut self, number: u32, for_us: u64) -> bool {
        let now = self.ctx.now;
        let other_voters = self.agreed_voter_count().saturating_sub(1);
        let is_busy = self.operator.is_changing_membership() || self.handshakes.is_forged(now);
        // With two voters, each would trust the other's report.
        if other_voters < 2 || is_busy || !self.member(number).is_up() {
            return false;
        }
        // An initial voter with an empty log would trust the first report.
        let has_log =
            |member: &crate::member::SimMember<G>| member.status().last_index > LogIndex::ZERO;
        let identity = self.handshakes.identity(number);
        if identity.has_lost_data
            || !self.members.iter().all(|member| member.is_lost || has_log(member))
        {
            return false;
        }
        let incarnations = identity.incarnations.take().expect("member has started");
        identity.incarnations = Some(forge_incarnations(&incarnations));
        identity.original_incarnations = Some(incarnations);
        // Within this time after the repair, the peers redial and replace the false reports.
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
        let Some(original) = self.handshakes.identity(number).original_incarnations.take() else {
            return;
        };
        self.handshakes.identity(number).incarnations = Some(original);
        self.crash_for(number, CrashRetention::All, RESTART_US, false);
    }

    /// Restarts a removed member that has exited. Its directory is forged: it has wrong
    /// incarnations for all peers, and no record that the member was excluded.
    pub(crate) fn restart_removed(&mut self, number: u32) -> bool {
        let mut rng = self.ctx.rngs.rng(RngDomain::Crash, u64::from(number) << 32, 0);
        let Some(member) = self.members.get_mut((number as usize).wrapping_sub(1)) else {
            return false;
        };
        let is_intact = member.damaged_until.is_none()
            && !member.may_refuse_start
            && member.swapped_with.is_none();
        let is_removed = self.handshakes.removal_indexes.contains_key(&member.id());
        let identity = self.handshakes.identity(number);
        if !member.is_lost || !is_removed || !is_intact || identity.has_lost_data {
            return false;
        }
        identity.incarnations = identity.incarnations.as_ref().map(forge_incarnations);
        member.is_lost = false;
        // Only its process exited, so all writes survive.
        member.drive.crash(CrashRetention::All, &mut rng);
        self.open_after(number, 0);
        true
    }
}

/// Returns a copy with a wrong incarnation for every peer.
fn forge_incarnations(incarnations: &KnownIncarnations) -> KnownIncarnations {
    let (member, own_incarnation) = (incarnations.member(), incarnations.local_incarnation());
    let forge_entry = |(id, known_incarnation): (MemberId, Incarnation)| {
        let known_incarnation = if id == member {
            own_incarnation
        } else {
            Incarnation::from_random(known_incarnation.get().wrapping_add(5))
        };
        (id, known_incarnation)
    };
    KnownIncarnations::new(member, incarnations.iter().map(forge_entry).collect(), own_incarnation)
}
