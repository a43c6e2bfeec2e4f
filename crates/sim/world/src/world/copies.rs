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

use crate::guest::{Effect, Guest, Take};
use crate::world::World;

/// As in production, notes are written down and passed on at most this often.
const PAUSE: Duration = Duration::from_millis(400);

/// The run of a clone. An original's is its epoch.
const CLONE: u64 = u64::MAX;

/// Each member's notes; none in scripts without such faults.
#[derive(Debug, Default)]
pub(crate) struct Notebooks(Vec<Notebook>);

#[derive(Debug, Default)]
struct Notebook {
    /// Of the member's latest life.
    memory: Option<RollbackDetector>,
    runs: BTreeMap<u32, CloneDetector>,
    written: Vec<(MemberId, MemberProgress)>,
    published: Time,
    /// Its files have other inodes than the directory has noted.
    is_copy: bool,
    kept: Option<Kept>,
    witness: Option<Witness>,
    /// While a clone runs: who has admitted it beside the original, with the lives of both.
    clone: Option<BTreeSet<(u32, (u32, u32))>>,
}

/// A copy of a directory.
#[derive(Debug)]
struct Kept {
    disk: ModelDisk,
    known: Option<KnownIncarnations>,
    written: Vec<(MemberId, MemberProgress)>,
    membership: Membership,
    reach: MemberProgress,
}

/// The leader at the time when a member was put back.
#[derive(Clone, Copy, Debug)]
struct Witness {
    number: u32,
    /// The life in which it knows; `None` once it has written its notes down.
    epoch: Option<u32>,
    acknowledged: LogPosition,
}

impl Notebooks {
    pub(crate) fn new(script: &Script, members_max: usize) -> Self {
        let is_needed = script.faults.iter().any(|timed| needs_notes(&timed.item));
        Self((0..if is_needed { members_max } else { 0 }).map(|_| Notebook::default()).collect())
    }

    fn of(&mut self, number: u32) -> &mut Notebook {
        &mut self.0[number as usize - 1]
    }

    fn memory(&mut self, number: u32) -> Option<&mut RollbackDetector> {
        self.0.get_mut(number as usize - 1)?.memory.as_mut()
    }

    /// Whether a member may take this input.
    pub(crate) fn admits<G: Guest>(&mut self, number: u32, take: &Take<G>) -> bool {
        let (Some(memory), Take::Receive { from, message }) = (self.memory(number), take) else {
            return true;
        };
        G::raft_message(message).is_none_or(|message| memory.admit(*from, message))
    }

    /// A member has made a step: it takes notes, and drops the messages that it may not send.
    pub(crate) fn on_step<G: Guest>(
        &mut self,
        number: u32,
        guest: &G,
        durable: Ticket,
        effects: &mut Vec<Effect<G>>,
    ) {
        let (Some(memory), Some(raft)) = (self.memory(number), guest.raft()) else { return };
        memory.observe(raft, durable > Ticket::ZERO);
        effects.retain(|effect| match effect {
            Effect::Send { message, .. } => {
                G::raft_message(message).is_none_or(|message| memory.allows(message))
            }
            _ => true,
        });
    }

    /// The directory of a member is gone, and with it what the member knew of others.
    pub(crate) fn forget(&mut self, number: u32) {
        for notebook in &mut self.0 {
            notebook.witness.take_if(|witness| witness.number == number);
        }
        if let Some(notebook) = self.0.get_mut(number as usize - 1) {
            notebook.written.clear();
        }
    }
}

pub(crate) fn needs_notes(fault: &Fault) -> bool {
    matches!(fault, Fault::Cloned { .. } | Fault::Copied { .. } | Fault::PutBack { .. })
}

impl<G: Guest> World<'_, G> {
    fn raft_of(&self, number: u32) -> Option<&Raft> {
        self.members[number as usize - 1].guest.as_ref()?.raft()
    }

    /// A member was opened.
    pub(crate) fn open_notebook(&mut self, number: u32) {
        let place = number as usize - 1;
        let guest = self.members[place].guest.as_mut().expect("it was opened");
        let Some(notebook) = self.notebooks.0.get_mut(place) else { return };
        notebook.written.iter().for_each(|(_, note)| guest.recall_committed(note.position));
        let Some(raft) = guest.raft() else { return };
        let mut memory = RollbackDetector::new(raft, &notebook.written);
        if notebook.is_copy {
            let membership = raft.membership();
            memory.start_probation([membership.voters(), membership.outgoing()].concat(), None);
        }
        notebook.memory = Some(memory);
        notebook.runs.clear();
    }

    /// What a member that is up does now and then.
    pub(crate) fn keep_notes(&mut self, number: u32) {
        let Some(memory) = self.notebooks.memory(number) else { return };
        if let Some(entry) = memory.take_lost_entry() {
            let what = format!("n{number} says that the cluster has lost entry {entry}");
            return self.hub.fail("expelled", vec![number], what);
        }
        let is_lost = |id: &MemberId| self.members.iter().any(|at| at.id() == *id && at.is_lost);
        if memory.pending_voters().iter().any(is_lost) {
            // That voter never comes. The operator vouches only for a member that has caught up before.
            if self.meetings.is_forgetful(number) {
                return self.end(number, ExclusionReason::Replaced);
            }
            memory.start_probation([], None);
        }
        if self.member(number).damaged.is_none() {
            self.meetings.set_forgetful(number, false);
        }
        self.let_clone_call(number);
        if self.hub.now.since(self.notebooks.of(number).published) >= PAUSE {
            self.publish(number);
        }
    }

    /// A member writes its notes down, and passes them on to those who have called it.
    fn publish(&mut self, number: u32) {
        let (epoch, notebook) = (self.epoch_of(number), self.notebooks.of(number));
        let memory = notebook.memory.as_ref().expect("it has entered");
        let report = memory.report();
        notebook.written = memory.watermarks().collect();
        notebook.is_copy &= memory.is_on_probation();
        notebook.published = self.hub.now;
        for witness in self.notebooks.0.iter_mut().filter_map(|at| at.witness.as_mut()) {
            witness.epoch.take_if(|known| (witness.number, *known) == (number, epoch));
        }
        for caller in (1..).take(self.members.len()) {
            if self.is_connected(caller, number) && self.can_call(caller, number) {
                self.hear(caller, number, &report, true);
            }
        }
    }

    /// Returns whether the member lives on.
    fn hear(&mut self, number: u32, from: u32, report: &ProgressReport, has_called: bool) -> bool {
        let memory = self.notebooks.memory(number).expect("it has entered");
        if memory.on_report(MemberId::new(from.into()), report).is_err() {
            self.end(number, ExclusionReason::Replaced);
            return false;
        }
        if has_called {
            memory.merge(&report.watermarks);
        }
        true
    }

    /// The reports with which a connection begins. Returns whether it comes about.
    pub(crate) fn exchange_reports(&mut self, from: u32, to: u32) -> bool {
        let mut report = |number| self.notebooks.memory(number).map(|memory| memory.report());
        let (Some(callers), Some(callees)) = (report(from), report(to)) else { return true };
        if self.sight(from, to, self.epoch_of(from).into()) == CloneCheck::RejectedClone {
            let what = format!("n{to} refuses n{from} in the place of its clone");
            self.hub.fail("expelled", vec![from, to], what);
        }
        let is_made = self.hear(from, to, &callees, true) && self.hear(to, from, &callers, false);
        if is_made {
            self.check_witness(from, to);
            self.check_witness(to, from);
        }
        is_made
    }

    fn check_witness(&mut self, number: u32, other: u32) {
        let Some(witness) = self.notebooks.of(number).witness else { return };
        let Some(status) = self.raft_of(number).map(Raft::status) else { return };
        let knows = witness.epoch.is_none_or(|epoch| epoch == self.epoch_of(other));
        let had = witness.acknowledged;
        if witness.number == other && knows && status.last.max(status.lost_up_to) < had {
            let what = format!("n{other} talks to n{number}, which has lost entry {had}");
            self.hub.fail("unseen", vec![number, other], what);
        }
    }

    /// `run` calls `to` as the member `from`.
    fn sight(&mut self, from: u32, to: u32, run: u64) -> CloneCheck {
        let resident = self.is_connected(to, from).then(|| self.epoch_of(from).into());
        let runs = self.notebooks.of(to).runs.entry(from).or_default();
        runs.on_connect(runs.generation(), run, resident)
    }

    /// A clone at another address gets no messages. It only takes its original's connections.
    fn let_clone_call(&mut self, number: u32) {
        for other in (1..).take(self.members.len()) {
            let is_beside = self.is_connected(number, other) && self.is_connected(other, number);
            if self.notebooks.of(number).clone.is_none() || !is_beside {
                continue;
            }
            if self.sight(number, other, CLONE) == CloneCheck::RejectedClone {
                self.notebooks.of(number).clone = None;
                self.hub.tell(number, None, || TraceEventKind::Fault {
                    label: "clone is refused".into(),
                });
                return;
            }
            self.meetings.disconnect(number, other);
            let lives = (self.epoch_of(number), self.epoch_of(other));
            let admitted = self.notebooks.of(number).clone.as_mut().expect("it was looked at");
            if !admitted.insert((other, lives)) {
                let what = format!("n{other} admits n{number} and its clone in turns");
                return self.hub.fail("unseen", vec![number, other], what);
            }
        }
    }

    pub(crate) fn clone_member(&mut self, number: u32) -> bool {
        self.notebooks.of(number).clone.get_or_insert_default();
        true
    }

    /// Somebody copies the directory of a sound member, as it is at this moment.
    pub(crate) fn copy_directory(&mut self, number: u32) -> bool {
        let member = &self.members[number as usize - 1];
        let is_sound = member.damaged.is_none() && !member.has_rotten_snapshot();
        let Some(membership) = self.raft_of(number).map(|raft| raft.membership().clone()) else {
            return false;
        };
        if !is_sound || member.was_alone || member.may_refuse || member.drive.model.has_unwritten()
        {
            return false;
        }
        let (id, mut disk) = (member.id(), member.drive.model.clone());
        disk.crash(|| true);
        let (known, notebook) = (self.meetings.known(number).clone(), self.notebooks.of(number));
        let reach = notebook.memory.as_ref().expect("it has entered").report().progress;
        let written = notebook.written.clone();
        notebook.kept = Some(Kept { disk, known, written, membership, reach });
        self.hub.observe(&Observation::Copied { member: id });
        true
    }

    /// A member is started from its copy. An image that not all others would refuse can lose writes unseen, so it
    /// becomes a plain copy.
    pub(crate) fn put_back(&mut self, number: u32, is_image: bool, down_us: u64) -> bool {
        let id = self.member(number).id();
        let (Some(kept), Some(leader)) =
            (self.notebooks.of(number).kept.take(), self.sure_leader())
        else {
            return false;
        };
        let Some(raft) = self.raft_of(leader) else { return false };
        let is_swapped = self.members[number as usize - 1].swapped.is_some();
        if is_swapped || *raft.membership() != kept.membership {
            return false;
        }
        let newest = raft.status().last.index;
        let matched = raft.progress().find(|(member, _)| *member == id);
        let acknowledged = matched.and_then(|(_, progress)| raft.position_of(progress.matched));
        let epoch = Some(self.epoch_of(leader));
        let is_copy = !is_image || !self.is_remembered_by_all(number, kept.reach);
        self.crash(number, CrashRetention::Nothing, false);
        self.notebooks.forget(number);
        let notebook = self.notebooks.of(number);
        (notebook.written, notebook.is_copy) = (kept.written, is_copy);
        notebook.witness =
            acknowledged.map(|acknowledged| Witness { number: leader, epoch, acknowledged });
        *self.meetings.known(number) = kept.known;
        self.meetings.set_forgetful(number, true);
        let member = self.member(number);
        (member.drive.model, member.damaged) = (kept.disk, Some(newest));
        self.hub.observe(&Observation::RolledBack { member: id });
        self.open_after(number, down_us);
        true
    }

    fn is_remembered_by_all(&self, number: u32, reach: MemberProgress) -> bool {
        let id = MemberId::new(number.into());
        let mut others = self.members.iter().zip(&self.notebooks.0);
        others.all(|(member, notebook)| {
            let is_more = |(noted, had): &(MemberId, MemberProgress)| {
                *noted == id && had.position > reach.position
            };
            member.number == number || member.is_lost || notebook.written.iter().any(is_more)
        })
    }
}
