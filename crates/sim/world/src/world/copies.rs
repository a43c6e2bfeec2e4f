//! Members whose directories are put back from old copies, or cloned.
//!
//! In scripts that have such faults, members keep notes on each other with the code of production
//! (`synod-peer-identity`). The world adds the truth, as two oracles:
//!
//! - `expelled`: only a member that was put back may be refused, and of a member and its clone only the clone.
//!   Nobody says that the cluster has lost writes, since only a minority is put back.
//! - `unseen`: a member that lacks a write which it had acknowledged gets no connection with the member that
//!   knew of that, and a clone is not admitted again once it and its original have called in turns.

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

/// As in production, notes are written down and passed on at most this often.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(400);

/// The run of a clone. An original's is its epoch.
const CLONE_RUN_ID: u64 = u64::MAX;

/// Each member's notes; none in scripts without such faults.
#[derive(Debug, Default)]
pub(crate) struct SimProgressStores(Vec<SimProgressStore>);

#[derive(Debug, Default)]
struct SimProgressStore {
    /// Of the member's latest life.
    tracker: Option<RollbackDetector>,
    runs: BTreeMap<u32, CloneDetector>,
    saved: Vec<(MemberId, MemberProgress)>,
    published_at: Time,
    /// Its files have other inodes than the directory has noted.
    is_copy: bool,
    directory_copy: Option<DirectoryCopy>,
    witness: Option<RollbackWitness>,
    /// While a clone runs: who has admitted it beside the original, with the lives of both.
    clone: Option<BTreeSet<(u32, (u32, u32))>>,
}

/// A copy of a directory.
#[derive(Debug)]
struct DirectoryCopy {
    disk: ModelDisk,
    known: Option<KnownIncarnations>,
    saved: Vec<(MemberId, MemberProgress)>,
    membership: Membership,
    progress: MemberProgress,
}

/// The leader at the time when a member was put back.
#[derive(Clone, Copy, Debug)]
struct RollbackWitness {
    number: u32,
    /// The life in which it knows; `None` once it has written its notes down.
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

    /// Whether a member may take this input.
    pub(crate) fn admits<G: SimNode>(&mut self, number: u32, input: &NodeInput<G>) -> bool {
        let (Some(tracker), NodeInput::Receive { from, message }) = (self.tracker(number), input)
        else {
            return true;
        };
        G::raft_message(message).is_none_or(|message| tracker.admit(*from, message))
    }

    /// A member has made a step: it takes notes, and drops the messages that it may not send.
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

    /// The directory of a member is gone, and with it what the member knew of others.
    pub(crate) fn clear(&mut self, number: u32) {
        for store in &mut self.0 {
            store.witness.take_if(|witness| witness.number == number);
        }
        if let Some(store) = self.0.get_mut(number as usize - 1) {
            store.saved.clear();
        }
    }
}

pub(crate) fn needs_peer_progress(fault: &Fault) -> bool {
    matches!(fault, Fault::Cloned { .. } | Fault::Copied { .. } | Fault::PutBack { .. })
}

impl<G: SimNode> World<'_, G> {
    fn raft_of(&self, number: u32) -> Option<&Raft> {
        self.members[number as usize - 1].node.as_ref()?.raft()
    }

    /// A member was opened.
    pub(crate) fn load_peer_progress(&mut self, number: u32) {
        let index = number as usize - 1;
        let node = self.members[index].node.as_mut().expect("it was opened");
        let Some(store) = self.peer_progress.0.get_mut(index) else { return };
        store.saved.iter().for_each(|(_, note)| node.recall_committed(note.position));
        let Some(raft) = node.raft() else { return };
        let mut tracker = RollbackDetector::new(raft, &store.saved);
        if store.is_copy {
            let membership = raft.membership();
            tracker.start_probation([membership.voters(), membership.outgoing()].concat(), None);
        }
        store.tracker = Some(tracker);
        store.runs.clear();
    }

    /// What a member that is up does now and then.
    pub(crate) fn tick_peer_progress(&mut self, number: u32) {
        let Some(tracker) = self.peer_progress.tracker(number) else { return };
        if let Some(entry) = tracker.take_lost_entry() {
            let message = format!("n{number} says that the cluster has lost entry {entry}");
            return self.ctx.fail("expelled", vec![number], message);
        }
        let is_lost =
            |id: &MemberId| self.members.iter().any(|entry| entry.id() == *id && entry.is_lost);
        if tracker.pending_voters().iter().any(is_lost) {
            // That voter never comes. The operator vouches only for a member that has caught up before.
            if self.handshakes.has_lost_data(number) {
                return self.expel(number, ExclusionReason::Replaced);
            }
            tracker.start_probation([], None);
        }
        if self.member(number).damaged.is_none() {
            self.handshakes.set_lost_data(number, false);
        }
        self.dial_from_clone(number);
        if self.ctx.now.since(self.peer_progress.get_mut(number).published_at) >= PUBLISH_INTERVAL {
            self.publish(number);
        }
    }

    /// A member writes its notes down, and passes them on to those who have called it.
    fn publish(&mut self, number: u32) {
        let (generation, store) = (self.generation_of(number), self.peer_progress.get_mut(number));
        let tracker = store.tracker.as_ref().expect("it has entered");
        let report = tracker.report();
        store.saved = tracker.watermarks().collect();
        store.is_copy &= tracker.is_on_probation();
        store.published_at = self.ctx.now;
        for witness in self.peer_progress.0.iter_mut().filter_map(|entry| entry.witness.as_mut()) {
            witness.generation.take_if(|known| (witness.number, *known) == (number, generation));
        }
        for caller in (1..).take(self.members.len()) {
            if self.is_connected(caller, number) && self.can_dial(caller, number) {
                self.apply_report(caller, number, &report, true);
            }
        }
    }

    /// Returns whether the member lives on.
    fn apply_report(
        &mut self,
        number: u32,
        from: u32,
        report: &ProgressReport,
        is_dialer: bool,
    ) -> bool {
        let tracker = self.peer_progress.tracker(number).expect("it has entered");
        if tracker.on_report(MemberId::new(from.into()), report).is_err() {
            self.expel(number, ExclusionReason::Replaced);
            return false;
        }
        if is_dialer {
            tracker.merge(&report.watermarks);
        }
        true
    }

    /// The reports with which a connection begins. Returns whether it comes about.
    pub(crate) fn exchange_reports(&mut self, from: u32, to: u32) -> bool {
        let mut report =
            |number| self.peer_progress.tracker(number).map(|tracker| tracker.report());
        let (Some(caller_report), Some(callee_report)) = (report(from), report(to)) else {
            return true;
        };
        if self.observe_dial(from, to, self.generation_of(from).into()) == CloneCheck::RejectedClone
        {
            let message = format!("n{to} refuses n{from} in the place of its clone");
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

    fn check_witness(&mut self, number: u32, other: u32) {
        let Some(witness) = self.peer_progress.get_mut(number).witness else { return };
        let Some(status) = self.raft_of(number).map(Raft::status) else { return };
        let knows =
            witness.generation.is_none_or(|generation| generation == self.generation_of(other));
        let acknowledged = witness.acknowledged;
        if witness.number == other && knows && status.last.max(status.lost_up_to) < acknowledged {
            let message =
                format!("n{other} talks to n{number}, which has lost entry {acknowledged}");
            self.ctx.fail("unseen", vec![number, other], message);
        }
    }

    /// `run` calls `to` as the member `from`.
    fn observe_dial(&mut self, from: u32, to: u32, run: u64) -> CloneCheck {
        let resident = self.is_connected(to, from).then(|| self.generation_of(from).into());
        let runs = self.peer_progress.get_mut(to).runs.entry(from).or_default();
        runs.on_connect(runs.generation(), run, resident)
    }

    /// A clone at another address gets no messages. It only takes its original's connections.
    fn dial_from_clone(&mut self, number: u32) {
        for other in (1..).take(self.members.len()) {
            let is_original_connected =
                self.is_connected(number, other) && self.is_connected(other, number);
            if self.peer_progress.get_mut(number).clone.is_none() || !is_original_connected {
                continue;
            }
            if self.observe_dial(number, other, CLONE_RUN_ID) == CloneCheck::RejectedClone {
                self.peer_progress.get_mut(number).clone = None;
                self.ctx.trace(number, None, || TraceEventKind::Fault {
                    label: "clone is refused".into(),
                });
                return;
            }
            self.handshakes.disconnect(number, other);
            let generations = (self.generation_of(number), self.generation_of(other));
            let admitted =
                self.peer_progress.get_mut(number).clone.as_mut().expect("it was looked at");
            if !admitted.insert((other, generations)) {
                let message = format!("n{other} admits n{number} and its clone in turns");
                return self.ctx.fail("unseen", vec![number, other], message);
            }
        }
    }

    pub(crate) fn clone_member(&mut self, number: u32) -> bool {
        self.peer_progress.get_mut(number).clone.get_or_insert_default();
        true
    }

    /// Somebody copies the directory of a sound member, as it is at this moment.
    pub(crate) fn copy_directory(&mut self, number: u32) -> bool {
        let member = &self.members[number as usize - 1];
        let is_intact = member.damaged.is_none() && !member.has_corrupt_snapshot();
        let Some(membership) = self.raft_of(number).map(|raft| raft.membership().clone()) else {
            return false;
        };
        if !is_intact
            || member.was_sole_voter
            || member.may_refuse
            || member.drive.model.has_unwritten()
        {
            return false;
        }
        let (id, mut disk) = (member.id(), member.drive.model.clone());
        disk.crash(|| true);
        let (known, store) =
            (self.handshakes.known(number).clone(), self.peer_progress.get_mut(number));
        let copy_progress = store.tracker.as_ref().expect("it has entered").report().progress;
        let saved = store.saved.clone();
        store.directory_copy =
            Some(DirectoryCopy { disk, known, saved, membership, progress: copy_progress });
        self.ctx.observe(&Observation::Copied { member: id });
        true
    }

    /// A member is started from its copy. An image that not all others would refuse can lose writes unseen, so it
    /// becomes a plain copy.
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
        (store.saved, store.is_copy) = (copy.saved, is_copy);
        store.witness = acknowledged.map(|acknowledged| RollbackWitness {
            number: leader,
            generation,
            acknowledged,
        });
        *self.handshakes.known(number) = copy.known;
        self.handshakes.set_lost_data(number, true);
        let member = self.member(number);
        (member.drive.model, member.damaged) = (copy.disk, Some(newest));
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
            member.number == number || member.is_lost || store.saved.iter().any(is_ahead)
        })
    }
}
