//! Simulates members that are cloned, or rolled back to an old copy of their directory.
//!
//! In scripts with such faults, members track each other's progress with the production code
//! (`synod-peer-identity`). Two oracles check the result:
//!
//! - `expelled`: only a rolled-back member or a clone may be rejected, never the clone's original.
//!   No member may report lost writes, because only a minority is rolled back.
//! - `unseen`: a member that lost an acknowledged write must not connect to a peer that knows of
//!   the acknowledgement. A clone must not be readmitted once it and its original have connected
//!   alternately.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synod_base::{LogPosition, MemberId, Ticket, Time};
use synod_peer_identity::{
    CloneCheck, CloneDetector, ExclusionReason, KnownIncarnations, MemberProgress, ProgressReport,
    RollbackDetector,
};
use synod_raft::{Membership, Raft};
use synod_record::{CrashRetention, Fault, Observation, Script, TraceEventKind};
use synod_wal::ModelDisk;

use crate::node::{NodeEffect, NodeInput, SimNode};
use crate::world::World;

/// As in production, peer progress is saved and shared at most this often.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(400);

/// The run id of a clone. An original uses its generation.
const CLONE_RUN_ID: u64 = u64::MAX;

/// Each member's record of its peers' progress. Empty if the script has no copy faults.
#[derive(Debug, Default)]
pub(crate) struct SimProgressStores(Vec<SimProgressStore>);

#[derive(Debug, Default)]
struct SimProgressStore {
    /// The in-memory state of the member's latest process.
    tracker: Option<RollbackDetector>,
    clone_detectors: BTreeMap<u32, CloneDetector>,
    saved_progress: Vec<(MemberId, MemberProgress)>,
    published_at: Time,
    /// Whether the member can detect that its directory is a copy, which production does by
    /// comparing inodes. It then starts on probation, until its peers have reported their view of
    /// its progress.
    is_copy: bool,
    directory_copy: Option<DirectoryCopy>,
    witness: Option<RollbackWitness>,
    /// Set while a clone runs: the peers that have admitted it, each with the generations of the
    /// original and the peer.
    clone_admissions: Option<BTreeSet<(u32, (u32, u32))>>,
}

#[derive(Debug)]
struct DirectoryCopy {
    disk: ModelDisk,
    known_incarnations: Option<KnownIncarnations>,
    saved_progress: Vec<(MemberId, MemberProgress)>,
    membership: Membership,
    progress: MemberProgress,
}

/// The leader at the time of a member's rollback. It knows the last entry that the member
/// acknowledged, so it must detect the rollback.
#[derive(Clone, Copy, Debug)]
struct RollbackWitness {
    number: u32,
    /// The generation of the witness's process that holds the acknowledgement in memory. `None`
    /// once it is saved to disk and survives restarts.
    generation: Option<u32>,
    acknowledged: LogPosition,
}

impl SimProgressStores {
    pub(crate) fn new(script: &Script, members_max: usize) -> Self {
        let is_needed = script.faults.iter().any(|timed| needs_peer_progress(&timed.item));
        Self(
            (0..if is_needed { members_max } else { 0 })
                .map(|_| SimProgressStore::default())
                .collect(),
        )
    }

    fn get_mut(&mut self, number: u32) -> &mut SimProgressStore {
        &mut self.0[number as usize - 1]
    }

    fn tracker(&mut self, number: u32) -> Option<&mut RollbackDetector> {
        self.0.get_mut(number as usize - 1)?.tracker.as_mut()
    }

    /// Returns whether the member may handle this input.
    pub(crate) fn admits<G: SimNode>(&mut self, number: u32, input: &NodeInput<G>) -> bool {
        let (Some(tracker), NodeInput::Receive { from, message }) = (self.tracker(number), input)
        else {
            return true;
        };
        G::raft_message(message).is_none_or(|message| tracker.admit(*from, message))
    }

    /// Updates peer progress after a step, and drops messages that the member may not send.
    pub(crate) fn on_step<G: SimNode>(
        &mut self,
        number: u32,
        node: &G,
        durable: Ticket,
        effects: &mut Vec<NodeEffect<G>>,
    ) {
        let (Some(tracker), Some(raft)) = (self.tracker(number), node.raft()) else { return };
        tracker.observe(raft, durable > Ticket::ZERO);
        effects.retain(|effect| match effect {
            NodeEffect::Send { message, .. } => {
                G::raft_message(message).is_none_or(|message| tracker.allows(message))
            }
            _ => true,
        });
    }

    /// Clears a member's saved peer progress when its directory is lost.
    pub(crate) fn clear(&mut self, number: u32) {
        for store in &mut self.0 {
            store.witness.take_if(|witness| witness.number == number);
        }
        if let Some(store) = self.0.get_mut(number as usize - 1) {
            store.saved_progress.clear();
        }
    }
}

pub(crate) fn needs_peer_progress(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Cloned { .. } | Fault::CopyDirectory { .. } | Fault::RollBackDirectory { .. }
    )
}

impl<G: SimNode> World<'_, G> {
    fn raft_of(&self, number: u32) -> Option<&Raft> {
        self.members[number as usize - 1].node.as_ref()?.raft()
    }

    /// Loads a member's saved peer progress on startup.
    pub(crate) fn load_peer_progress(&mut self, number: u32) {
        let index = number as usize - 1;
        let node = self.members[index].node.as_mut().expect("member is running");
        let Some(store) = self.peer_progress.0.get_mut(index) else { return };
        store
            .saved_progress
            .iter()
            .for_each(|(_, progress)| node.restore_commit(progress.position));
        let Some(raft) = node.raft() else { return };
        let mut tracker = RollbackDetector::new(raft, &store.saved_progress);
        if store.is_copy {
            let membership = raft.membership();
            tracker.start_probation([membership.voters(), membership.outgoing()].concat(), None);
        }
        store.tracker = Some(tracker);
        store.clone_detectors.clear();
    }

    /// Runs a member's periodic peer progress checks.
    pub(crate) fn tick_peer_progress(&mut self, number: u32) {
        let Some(tracker) = self.peer_progress.tracker(number) else { return };
        if let Some(entry) = tracker.take_lost_entry() {
            let message = format!("n{number} reports that the cluster has lost entry {entry}");
            return self.ctx.fail("expelled", vec![number], message);
        }
        let is_lost =
            |id: &MemberId| self.members.iter().any(|entry| entry.id() == *id && entry.is_lost);
        if tracker.pending_voters().iter().any(is_lost) {
            // An awaited voter is permanently gone. The operator ends the probation only for a
            // member that has already caught up.
            if self.handshakes.has_lost_data(number) {
                return self.expel(number, ExclusionReason::Replaced);
            }
            tracker.start_probation([], None);
        }
        if self.member(number).damaged_until.is_none() {
            self.handshakes.set_lost_data(number, false);
        }
        self.dial_from_clone(number);
        if self.ctx.now.since(self.peer_progress.get_mut(number).published_at) >= PUBLISH_INTERVAL {
            self.publish_progress(number);
        }
    }

    /// Saves the member's peer progress and sends it to the peers that dialed it.
    fn publish_progress(&mut self, number: u32) {
        let (generation, store) = (self.generation_of(number), self.peer_progress.get_mut(number));
        let tracker = store.tracker.as_ref().expect("member has started");
        let report = tracker.report();
        store.saved_progress = tracker.watermarks().collect();
        store.is_copy &= tracker.is_on_probation();
        store.published_at = self.ctx.now;
        for witness in self.peer_progress.0.iter_mut().filter_map(|entry| entry.witness.as_mut()) {
            witness.generation.take_if(|witness_generation| {
                (witness.number, *witness_generation) == (number, generation)
            });
        }
        for caller in (1..).take(self.members.len()) {
            if self.is_connected(caller, number) && self.can_dial(caller, number) {
                self.apply_report(caller, number, &report, true);
            }
        }
    }

    /// Applies a peer's report. Returns whether the member keeps running.
    fn apply_report(
        &mut self,
        number: u32,
        from: u32,
        report: &ProgressReport,
        is_dialer: bool,
    ) -> bool {
        let tracker = self.peer_progress.tracker(number).expect("member has started");
        if tracker.on_report(MemberId::new(from.into()), report).is_err() {
            self.expel(number, ExclusionReason::Replaced);
            return false;
        }
        if is_dialer {
            tracker.merge(&report.watermarks);
        }
        true
    }

    /// Exchanges the handshake's progress reports. Returns whether the connection is established.
    pub(crate) fn exchange_reports(&mut self, from: u32, to: u32) -> bool {
        let mut report =
            |number| self.peer_progress.tracker(number).map(|tracker| tracker.report());
        let (Some(caller_report), Some(callee_report)) = (report(from), report(to)) else {
            return true;
        };
        if self.observe_dial(from, to, self.generation_of(from).into()) == CloneCheck::RejectedClone
        {
            let message = format!("n{to} rejects n{from} instead of its clone");
            self.ctx.fail("expelled", vec![from, to], message);
        }
        let is_established = self.apply_report(from, to, &callee_report, true)
            && self.apply_report(to, from, &caller_report, false);
        if is_established {
            self.check_witness(from, to);
            self.check_witness(to, from);
        }
        is_established
    }

    /// Fails the run if `other` has accepted member `number` although it knows of an acknowledged
    /// entry that the member has lost.
    fn check_witness(&mut self, number: u32, other: u32) {
        let Some(witness) = self.peer_progress.get_mut(number).witness else { return };
        let Some(status) = self.raft_of(number).map(Raft::status) else { return };
        let knows_acknowledgement =
            witness.generation.is_none_or(|generation| generation == self.generation_of(other));
        let acknowledged = witness.acknowledged;
        if witness.number == other
            && knows_acknowledgement
            && status.last.max(status.lost_up_to) < acknowledged
        {
            let message =
                format!("n{other} is connected to n{number}, which has lost entry {acknowledged}");
            self.ctx.fail("unseen", vec![number, other], message);
        }
    }

    /// Records that the process `run_id` dials `to` as member `from`.
    fn observe_dial(&mut self, from: u32, to: u32, run_id: u64) -> CloneCheck {
        let connected_run_id = self.is_connected(to, from).then(|| self.generation_of(from).into());
        let detector = self.peer_progress.get_mut(to).clone_detectors.entry(from).or_default();
        detector.on_connect(detector.generation(), run_id, connected_run_id)
    }

    /// Dials the peers from the member's clone. A clone at another address gets no messages, and
    /// only displaces the original's connections.
    fn dial_from_clone(&mut self, number: u32) {
        for other in (1..).take(self.members.len()) {
            let is_original_connected =
                self.is_connected(number, other) && self.is_connected(other, number);
            if self.peer_progress.get_mut(number).clone_admissions.is_none()
                || !is_original_connected
            {
                continue;
            }
            if self.observe_dial(number, other, CLONE_RUN_ID) == CloneCheck::RejectedClone {
                self.peer_progress.get_mut(number).clone_admissions = None;
                self.ctx.trace(number, None, || TraceEventKind::Fault {
                    label: "clone is refused".into(),
                });
                return;
            }
            self.handshakes.disconnect(number, other);
            let generations = (self.generation_of(number), self.generation_of(other));
            let admitted = self
                .peer_progress
                .get_mut(number)
                .clone_admissions
                .as_mut()
                .expect("clone is running");
            if !admitted.insert((other, generations)) {
                let message = format!("n{other} admits n{number} and its clone alternately");
                return self.ctx.fail("unseen", vec![number, other], message);
            }
        }
    }

    pub(crate) fn clone_member(&mut self, number: u32) -> bool {
        self.peer_progress.get_mut(number).clone_admissions.get_or_insert_default();
        true
    }

    /// Copies the current directory of an undamaged member.
    pub(crate) fn copy_directory(&mut self, number: u32) -> bool {
        let member = &self.members[number as usize - 1];
        let is_intact = member.damaged_until.is_none() && !member.has_corrupt_snapshot();
        let Some(membership) = self.raft_of(number).map(|raft| raft.membership().clone()) else {
            return false;
        };
        if !is_intact
            || member.was_sole_voter
            || member.may_refuse_start
            || member.drive.model.has_cache_only_writes()
        {
            return false;
        }
        let (id, mut disk) = (member.id(), member.drive.model.clone());
        disk.crash(|| true);
        let (known_incarnations, store) =
            (self.handshakes.incarnations_mut(number).clone(), self.peer_progress.get_mut(number));
        let copy_progress = store.tracker.as_ref().expect("member has started").report().progress;
        let saved_progress = store.saved_progress.clone();
        store.directory_copy = Some(DirectoryCopy {
            disk,
            known_incarnations,
            saved_progress,
            membership,
            progress: copy_progress,
        });
        self.ctx.observe(&Observation::Copied { member: id });
        true
    }

    /// Restarts a member from its directory copy.
    ///
    /// A disk image (`is_image`) preserves inodes, so only the peers can detect the rollback. If
    /// some peer would miss it, writes could be lost undetectably, so the image is treated as a
    /// plain file copy.
    pub(crate) fn roll_back(&mut self, number: u32, is_image: bool, down_us: u64) -> bool {
        let id = self.member(number).id();
        let (Some(copy), Some(leader)) =
            (self.peer_progress.get_mut(number).directory_copy.take(), self.confirmed_leader())
        else {
            return false;
        };
        let Some(raft) = self.raft_of(leader) else { return false };
        let is_swapped = self.members[number as usize - 1].swapped_with.is_some();
        if is_swapped || *raft.membership() != copy.membership {
            return false;
        }
        let newest = raft.status().last.index;
        let matched = raft.progress().find(|(member, _)| *member == id);
        let acknowledged = matched.and_then(|(_, progress)| raft.position_of(progress.matched));
        let generation = Some(self.generation_of(leader));
        let is_copy = !is_image || !self.all_peers_detect_rollback(number, copy.progress);
        self.crash(number, CrashRetention::Nothing, false);
        self.peer_progress.clear(number);
        let store = self.peer_progress.get_mut(number);
        (store.saved_progress, store.is_copy) = (copy.saved_progress, is_copy);
        store.witness = acknowledged.map(|acknowledged| RollbackWitness {
            number: leader,
            generation,
            acknowledged,
        });
        *self.handshakes.incarnations_mut(number) = copy.known_incarnations;
        self.handshakes.set_lost_data(number, true);
        let member = self.member(number);
        (member.drive.model, member.damaged_until) = (copy.disk, Some(newest));
        self.ctx.observe(&Observation::RolledBack { member: id });
        self.open_after(number, down_us);
        true
    }

    fn all_peers_detect_rollback(&self, number: u32, copy_progress: MemberProgress) -> bool {
        let id = MemberId::new(number.into());
        let mut others = self.members.iter().zip(&self.peer_progress.0);
        others.all(|(member, store)| {
            let is_ahead = |(peer, progress): &(MemberId, MemberProgress)| {
                *peer == id && progress.position > copy_progress.position
            };
            member.number == number || member.is_lost || store.saved_progress.iter().any(is_ahead)
        })
    }
}
