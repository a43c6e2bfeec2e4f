//! A small seeded cluster simulator. The network drops, duplicates and reorders messages, disks
//! complete late and lose unsynced writes, and state machines apply with a delay.
//!
//! After every step, the invariants of the Raft paper (figure 3) are checked against the
//! simulator's own observations rather than the members' view.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use synod_base::{
    Bytes, HardState, LogIndex, LogPosition, MemberId, Term, Ticket, Time, Xoshiro256, checksum,
    encode_to_vec,
};
use synod_raft::{
    AppendOutcome, EntryPayload, LogEntry, Membership, MembershipChange, MessageBody,
    PersistRequest, Raft, RaftError, RaftInput, RaftMessage, RaftOptions, RaftOutput, RaftOutputs,
    RaftRole, RaftToken, RestoredState, SnapshotMeta,
};

/// Message fault rates in parts per million.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageFaultRates {
    pub(crate) loss: u32,
    pub(crate) duplicate: u32,
    pub(crate) reorder: u32,
}

impl MessageFaultRates {
    pub(crate) const NONE: Self = Self { loss: 0, duplicate: 0, reorder: 0 };
}

/// A member's durable state.
#[derive(Clone, Debug, Default)]
struct MockDisk {
    hard_state: HardState,
    /// The position before the first entry.
    base: LogPosition,
    entries: Vec<LogEntry>,
    snapshots: BTreeMap<LogPosition, (SnapshotMeta, Bytes)>,
    lost_up_to: LogPosition,
    membership: Membership,
}

impl MockDisk {
    fn last(&self) -> LogPosition {
        self.entries.last().map_or(self.base, |entry| entry.position)
    }

    fn apply(&mut self, persist: PersistRequest) {
        if let Some(hard_state) = persist.hard_state {
            assert!(
                hard_state.term >= self.hard_state.term,
                "the persisted term must not decrease"
            );
            if hard_state.term == self.hard_state.term && self.hard_state.vote.is_some() {
                assert_eq!(
                    hard_state.vote, self.hard_state.vote,
                    "a vote must not change within a term"
                );
            }
            self.hard_state = hard_state;
        }
        if let Some(last) = persist.truncate_to {
            if last.index < self.base.index || last.index > self.last().index {
                self.base = last;
                self.entries.clear();
            } else {
                self.entries.retain(|entry| entry.index() <= last.index);
                if self.last() != last {
                    self.base = last;
                    self.entries.clear();
                }
            }
        }
        for entry in persist.entries {
            assert_eq!(entry.index(), self.last().index.next(), "the log on disk has no gap");
            self.entries.push(entry);
        }
        if persist.is_repaired {
            assert!(self.last() >= self.lost_up_to, "a repaired log must reach the lost position");
            self.lost_up_to = LogPosition::ZERO;
        }
    }

    /// Returns the state recovered at startup: the latest snapshot, and the later entries if the
    /// log matches it.
    fn restored(&self, id: MemberId) -> RestoredState {
        let snapshot = self.snapshots.last_key_value().map(|(_, (meta, _))| meta.clone());
        let base = snapshot.as_ref().map_or(LogPosition::ZERO, |meta| meta.position);
        let log_matches =
            base == self.base || self.entries.iter().any(|entry| entry.position == base);
        let tail = self.entries.iter().filter(|entry| entry.index() > base.index).cloned();
        RestoredState {
            id,
            hard_state: self.hard_state,
            membership: snapshot
                .as_ref()
                .map_or_else(|| self.membership.clone(), |meta| meta.membership.clone()),
            entries: if log_matches { tail.collect() } else { Vec::new() },
            snapshot,
            lost_up_to: self.lost_up_to,
        }
    }
}

/// A state machine whose state is a digest of all applied entries.
#[derive(Clone, Debug, Default)]
struct DigestMachine {
    applied: LogIndex,
    position: LogPosition,
    digest: u64,
    membership: Membership,
}

impl DigestMachine {
    fn apply(&mut self, entry: &LogEntry) {
        assert_eq!(entry.index(), self.applied.next(), "entries are applied without gaps");
        self.applied = entry.index();
        self.position = entry.position;
        self.digest = checksum(self.digest ^ entry.term().get(), &encode_to_vec(&entry.payload));
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.membership = membership.clone();
        }
    }

    /// Builds a snapshot that spans several chunks.
    fn snapshot(&self) -> (SnapshotMeta, Bytes) {
        let bytes: Vec<u8> = (0..40).flat_map(|_| self.digest.to_le_bytes()).collect();
        let meta = SnapshotMeta {
            position: self.position,
            membership: self.membership.clone(),
            len: bytes.len() as u64,
            checksum: checksum(0, &bytes),
        };
        (meta, Bytes::from(bytes))
    }
}

/// A message that waits for a disk write.
struct HeldMessage {
    to: MemberId,
    message: RaftMessage,
    after: Ticket,
}

struct MockMember {
    raft: Option<Raft>,
    incarnation: u64,
    disk: MockDisk,
    pending_writes: VecDeque<PersistRequest>,
    held_messages: Vec<HeldMessage>,
    machine: DigestMachine,
    incoming_snapshot: Option<(SnapshotMeta, Vec<u8>)>,
    was_leader: bool,
    commit_seen: LogIndex,
}

enum ScheduledEvent {
    Applied { index: LogIndex },
    Deliver { from: MemberId, message: RaftMessage },
    DiskDone,
    Input(RaftInput),
}

pub(crate) struct RaftSimulation {
    pub(crate) rng: Xoshiro256,
    pub(crate) now: Time,
    pub(crate) faults: MessageFaultRates,
    options: RaftOptions,
    members: BTreeMap<MemberId, MockMember>,
    /// Events with their target member and its incarnation, keyed by due time and sequence number.
    events: BTreeMap<(Time, u64), (MemberId, u64, ScheduledEvent)>,
    event_count: u64,
    cut_links: BTreeSet<(MemberId, MemberId)>,
    next_token: u64,
    /// Pending proposals and the members that received them.
    proposers: BTreeMap<RaftToken, MemberId>,
    committed_tokens: BTreeSet<RaftToken>,
    rejected_tokens: BTreeSet<RaftToken>,
    /// The cluster's commit index at the start of each pending read.
    reads: BTreeMap<RaftToken, LogIndex>,
    pub(crate) reads_completed: u64,
    pub(crate) changes_completed: u64,
    pub(crate) transfers_completed: u64,
    pub(crate) snapshots_installed: u64,
    // Observations for the invariant checks.
    leaders: BTreeMap<Term, MemberId>,
    seen_entries: SeenEntries,
    committed: Vec<LogPosition>,
    digests: BTreeMap<LogIndex, u64>,
    votes: BTreeMap<(Term, MemberId), MemberId>,
}

pub(crate) fn member(number: u64) -> MemberId {
    MemberId::new(number)
}

pub(crate) fn options() -> RaftOptions {
    RaftOptions {
        append_bytes_max: 60,
        in_flight_bytes_max: 200,
        in_flight_max: 4,
        uncommitted_bytes_max: 1000,
        apply_bytes_max: 100,
        retained_bytes_max: 100,
        snapshot_chunk_bytes: 64,
        snapshot_window: 2,
        ..RaftOptions::default()
    }
}

impl RaftSimulation {
    /// Starts `voters` voting members, and `spares` members that are not in the cluster yet.
    pub(crate) fn new(seed: u64, voters: u64, spares: u64) -> Self {
        let mut cluster = Self {
            rng: Xoshiro256::new(seed),
            now: Time::ZERO,
            faults: MessageFaultRates::NONE,
            options: options(),
            members: BTreeMap::new(),
            events: BTreeMap::new(),
            event_count: 0,
            cut_links: BTreeSet::new(),
            next_token: 0,
            proposers: BTreeMap::new(),
            committed_tokens: BTreeSet::new(),
            rejected_tokens: BTreeSet::new(),
            reads: BTreeMap::new(),
            reads_completed: 0,
            changes_completed: 0,
            transfers_completed: 0,
            snapshots_installed: 0,
            leaders: BTreeMap::new(),
            seen_entries: BTreeMap::new(),
            committed: Vec::new(),
            digests: BTreeMap::from([(LogIndex::ZERO, 0)]),
            votes: BTreeMap::new(),
        };
        let membership = Membership::new((1..=voters).map(member));
        for number in 1..=voters + spares {
            let initial_membership =
                if number <= voters { membership.clone() } else { Membership::default() };
            let disk = MockDisk { membership: initial_membership.clone(), ..MockDisk::default() };
            let mock_member = MockMember {
                raft: None,
                incarnation: 0,
                disk,
                pending_writes: VecDeque::new(),
                held_messages: Vec::new(),
                machine: DigestMachine {
                    membership: initial_membership,
                    ..DigestMachine::default()
                },
                incoming_snapshot: None,
                was_leader: false,
                commit_seen: LogIndex::ZERO,
            };
            cluster.members.insert(member(number), mock_member);
            cluster.start(member(number));
        }
        cluster
    }

    pub(crate) fn ids(&self) -> Vec<MemberId> {
        self.members.keys().copied().collect()
    }

    pub(crate) fn raft(&self, id: MemberId) -> Option<&Raft> {
        self.members[&id].raft.as_ref()
    }

    /// Returns the leader with the highest term.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        let rafts = self.members.values().filter_map(|member| member.raft.as_ref());
        let leaders = rafts.map(Raft::status).filter(|status| status.role == RaftRole::Leader);
        leaders.max_by_key(|status| status.term).map(|status| status.id)
    }

    pub(crate) fn committed_count(&self) -> usize {
        self.committed.len()
    }

    /// Returns the number of pending proposals, excluding any lost in a crash.
    pub(crate) fn pending_proposals(&self) -> usize {
        self.proposers.len()
    }

    pub(crate) fn applied(&self, id: MemberId) -> LogIndex {
        self.members[&id].machine.applied
    }

    pub(crate) fn digest(&self, id: MemberId) -> u64 {
        self.members[&id].machine.digest
    }

    pub(crate) fn cut_link(&mut self, from: MemberId, to: MemberId) {
        self.cut_links.insert((from, to));
    }

    pub(crate) fn isolate(&mut self, id: MemberId) {
        for other in self.ids() {
            self.cut_link(id, other);
            self.cut_link(other, id);
        }
    }

    pub(crate) fn heal(&mut self) {
        self.cut_links.clear();
    }

    pub(crate) fn start_all(&mut self) {
        for id in self.ids() {
            if self.members[&id].raft.is_none() {
                self.start(id);
            }
        }
    }

    pub(crate) fn token(&mut self) -> RaftToken {
        self.next_token += 1;
        RaftToken::new(self.next_token)
    }

    pub(crate) fn propose(&mut self, id: MemberId, command: &str) {
        let token = self.token();
        if self.members[&id].raft.is_some() {
            self.proposers.insert(token, id);
        }
        self.step_member(id, RaftInput::Propose { token, command: Bytes::from(command) });
    }

    pub(crate) fn read(&mut self, id: MemberId) {
        let token = self.token();
        self.reads.insert(token, LogIndex::new(self.committed.len() as u64));
        self.step_member(id, RaftInput::Read { token });
    }

    pub(crate) fn change_membership(&mut self, id: MemberId, change: MembershipChange) {
        let token = self.token();
        self.step_member(id, RaftInput::ChangeMembership { token, change });
    }

    pub(crate) fn transfer(&mut self, id: MemberId, to: Option<MemberId>) {
        let token = self.token();
        self.step_member(id, RaftInput::TransferLeadership { token, to });
    }

    /// Creates a snapshot if there are newly applied entries and all of them were reported to Raft.
    pub(crate) fn create_snapshot(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).expect("member exists");
        let Some(raft) = &member.raft else { return };
        let newest = member.disk.snapshots.last_key_value().map(|(position, _)| position.index);
        if member.machine.applied != raft.status().applied
            || newest.is_some_and(|newest| newest >= member.machine.applied)
            || member.machine.applied == LogIndex::ZERO
        {
            return;
        }
        let (meta, bytes) = member.machine.snapshot();
        member.disk.snapshots.insert(meta.position, (meta.clone(), bytes));
        let old: Vec<_> = member.disk.snapshots.keys().rev().skip(1).copied().collect();
        for position in old {
            member.disk.snapshots.remove(&position);
        }
        self.step_member(id, RaftInput::SnapshotCreated { snapshot: meta });
    }

    /// Crashes a member. A random prefix of its pending writes reaches the disk.
    pub(crate) fn crash(&mut self, id: MemberId) {
        self.proposers.retain(|_, proposer| *proposer != id);
        let rng = &mut self.rng;
        let member = self.members.get_mut(&id).expect("member exists");
        member.raft = None;
        member.incarnation += 1;
        let persisted_count = rng.below(member.pending_writes.len() as u64 + 1) as usize;
        for persist in member.pending_writes.drain(..).take(persisted_count) {
            let prev = persist.truncate_to.unwrap_or(member.disk.last());
            check_log_matching(&mut self.seen_entries, prev, &persist.entries);
            member.disk.apply(persist);
        }
        member.held_messages.clear();
        member.incoming_snapshot = None;
        member.was_leader = false;
    }

    /// Returns whether any member still lacks entries that its disk lost.
    pub(crate) fn has_corrupt_log(&self) -> bool {
        self.members.values().any(|member| member.disk.lost_up_to != LogPosition::ZERO)
    }

    /// Drops a random suffix of a stopped member's durable log. The member detects the loss at
    /// startup.
    pub(crate) fn corrupt_log(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).expect("member exists");
        assert!(member.raft.is_none(), "member must be stopped");
        if member.disk.entries.is_empty() {
            return;
        }
        member.disk.lost_up_to = member.disk.lost_up_to.max(member.disk.last());
        let kept_count = self.rng.below(member.disk.entries.len() as u64) as usize;
        member.disk.entries.truncate(kept_count);
    }

    pub(crate) fn start(&mut self, id: MemberId) {
        let seed = self.rng.next_u64();
        let member = self.members.get_mut(&id).expect("member exists");
        let restored = member.disk.restored(id);
        let base = restored.snapshot.as_ref().map_or(LogPosition::ZERO, |meta| meta.position);
        member.disk.base = base;
        member.disk.entries.clone_from(&restored.entries);
        member.machine = DigestMachine {
            applied: base.index,
            position: base,
            digest: restored.snapshot.as_ref().map_or(0, |meta| {
                let (_, bytes) = &member.disk.snapshots[&meta.position];
                u64::from_le_bytes(bytes[..8].try_into().expect("eight bytes"))
            }),
            membership: restored.membership.clone(),
        };
        member.commit_seen = base.index;
        let (raft, outputs) = Raft::open(self.now, self.options, seed, restored);
        member.raft = Some(raft);
        self.execute(id, outputs);
        self.check_invariants(id);
    }

    /// Passes an input to a member, executes the outputs and checks the invariants.
    pub(crate) fn step_member(&mut self, id: MemberId, input: RaftInput) {
        let now = self.now;
        let Some(raft) = self.members.get_mut(&id).and_then(|member| member.raft.as_mut()) else {
            return;
        };
        let outputs = raft.step(now, input);
        self.execute(id, outputs);
        self.check_invariants(id);
    }

    /// Runs the simulation for `duration`.
    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        let mut steps = 0;
        while self.step(end) {
            steps += 1;
            assert!(steps < 400_000, "livelock: too many steps");
        }
        self.now = end;
    }

    fn step(&mut self, end: Time) -> bool {
        let timeout = self
            .members
            .iter()
            .filter_map(|(id, member)| Some((member.raft.as_ref()?.next_timeout()?, *id)))
            .min();
        let event = self.events.keys().next().copied();
        match (timeout, event) {
            (Some((deadline, id)), event)
                if deadline <= end && event.is_none_or(|(due, _)| deadline <= due) =>
            {
                self.now = self.now.max(deadline);
                self.step_member(id, RaftInput::Timeout);
                let next_timeout = self.raft(id).and_then(Raft::next_timeout);
                assert!(
                    next_timeout.is_none_or(|next_timeout| next_timeout > self.now),
                    "the next timeout must be in the future"
                );
                true
            }
            (_, Some(key)) if key.0 <= end => {
                self.now = self.now.max(key.0);
                let (to, incarnation, event) = self.events.remove(&key).expect("event exists");
                self.handle_event(to, incarnation, event);
                true
            }
            _ => false,
        }
    }

    fn handle_event(&mut self, to: MemberId, incarnation: u64, event: ScheduledEvent) {
        let member = self.members.get_mut(&to).expect("member exists");
        if let ScheduledEvent::Deliver { from, message } = event {
            self.step_member(to, RaftInput::Receive { from, message });
            return;
        }
        if member.incarnation != incarnation || member.raft.is_none() {
            return;
        }
        match event {
            ScheduledEvent::Applied { index } => self.step_member(to, RaftInput::Applied { index }),
            ScheduledEvent::Deliver { .. } => unreachable!("handled above"),
            ScheduledEvent::DiskDone => self.finish_writes(to),
            ScheduledEvent::Input(RaftInput::SnapshotReceived { snapshot, .. }) => {
                self.finish_snapshot(to, snapshot);
            }
            ScheduledEvent::Input(input) => self.step_member(to, input),
        }
    }

    /// Makes a random prefix of the pending writes durable.
    fn finish_writes(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).expect("member exists");
        if member.pending_writes.is_empty() {
            return;
        }
        let count = 1 + self.rng.below(member.pending_writes.len() as u64) as usize;
        let mut ticket = Ticket::ZERO;
        for persist in member.pending_writes.drain(..count) {
            ticket = persist.ticket;
            let prev = persist.truncate_to.unwrap_or(member.disk.last());
            check_log_matching(&mut self.seen_entries, prev, &persist.entries);
            member.disk.apply(persist);
        }
        let held = std::mem::take(&mut member.held_messages);
        let (released, held) = held.into_iter().partition(|held| held.after <= ticket);
        member.held_messages = held;
        self.step_member(id, RaftInput::Durable { ticket });
        let released: Vec<HeldMessage> = released;
        for held in released {
            self.send(id, held.to, &held.message);
        }
        let latency = self.latency();
        self.schedule(latency, id, ScheduledEvent::DiskDone);
    }

    fn finish_snapshot(&mut self, id: MemberId, snapshot: LogPosition) {
        let member = self.members.get_mut(&id).expect("member exists");
        let Some((meta, bytes)) = member
            .incoming_snapshot
            .take_if(|(meta, bytes)| meta.position == snapshot && meta.len == bytes.len() as u64)
        else {
            return;
        };
        let is_intact = checksum(0, &bytes) == meta.checksum;
        assert!(is_intact, "chunks were checked");
        // Occasionally simulate disk corruption.
        let is_intact = !self.rng.chance(100_000);
        if is_intact {
            member.disk.snapshots.insert(snapshot, (meta, Bytes::from(bytes)));
            let newest = *member.disk.snapshots.last_key_value().expect("not empty").0;
            member.disk.snapshots.retain(|position, _| *position == newest);
        }
        self.step_member(id, RaftInput::SnapshotReceived { snapshot, is_intact });
    }

    fn execute(&mut self, id: MemberId, outputs: RaftOutputs) {
        for output in outputs {
            let member = self.members.get_mut(&id).expect("member exists");
            match output {
                RaftOutput::Apply { entries } => self.apply(id, &entries),
                RaftOutput::Changed { .. } => self.changes_completed += 1,
                RaftOutput::InstallSnapshot { snapshot } => self.install(id, &snapshot),
                RaftOutput::Persist(persist) => {
                    member.pending_writes.push_back(persist);
                    let latency = self.latency();
                    self.schedule(latency, id, ScheduledEvent::DiskDone);
                }
                RaftOutput::Rejected { token, error } => {
                    let is_proposal = self.proposers.remove(&token).is_some();
                    if is_proposal && !matches!(error, RaftError::Unknown(_)) {
                        assert!(
                            !self.committed_tokens.contains(&token),
                            "{token:?} was committed but rejected: {error}"
                        );
                        self.rejected_tokens.insert(token);
                    }
                }
                RaftOutput::ReadReady { token, index } => {
                    if let Some(commit_at_start) = self.reads.remove(&token) {
                        assert!(
                            index >= commit_at_start,
                            "a read at {index} misses entry {commit_at_start}"
                        );
                        self.reads_completed += 1;
                    }
                }
                RaftOutput::ReadSnapshot { to, snapshot, offset, len } => {
                    let file = member.disk.snapshots.get(&snapshot);
                    let bytes = file.map(|(_, bytes)| {
                        let offset = offset as usize;
                        let end = bytes.len().min(offset + len as usize);
                        Bytes::from(&bytes[offset..end])
                    });
                    let input = RaftInput::SnapshotChunk { to, snapshot, offset, bytes };
                    let latency = self.latency();
                    self.schedule(latency, id, ScheduledEvent::Input(input));
                }
                RaftOutput::Send { to, message, after } => {
                    let durable =
                        member.pending_writes.front().map_or(Ticket::new(u64::MAX), |persist| {
                            Ticket::new(persist.ticket.get() - 1)
                        });
                    match after {
                        Some(after) if after > durable => {
                            member.held_messages.push(HeldMessage { to, message, after });
                        }
                        _ => self.send(id, to, &message),
                    }
                }
                RaftOutput::Transferred { .. } => self.transfers_completed += 1,
                RaftOutput::WriteSnapshot { snapshot, offset, bytes } => {
                    let position = snapshot.position;
                    let (meta, received_bytes) = match member.incoming_snapshot.take() {
                        Some((meta, received_bytes)) if meta == snapshot && offset > 0 => {
                            (meta, received_bytes)
                        }
                        _ => (snapshot, Vec::new()),
                    };
                    assert_eq!(offset, received_bytes.len() as u64, "chunks are written in order");
                    let received_bytes = [&received_bytes[..], &bytes].concat();
                    let is_complete = received_bytes.len() as u64 == meta.len;
                    member.incoming_snapshot = Some((meta, received_bytes));
                    if is_complete {
                        let input =
                            RaftInput::SnapshotReceived { snapshot: position, is_intact: true };
                        let latency = self.latency();
                        self.schedule(latency, id, ScheduledEvent::Input(input));
                    }
                }
            }
        }
    }

    fn apply(&mut self, id: MemberId, entries: &[LogEntry]) {
        let member = self.members.get_mut(&id).expect("member exists");
        assert!(!entries.is_empty(), "an apply batch must not be empty");
        for entry in entries {
            assert!(
                member.disk.entries.iter().any(|on_disk| on_disk == entry),
                "{} is applied before it is durable here",
                entry.position
            );
            member.machine.apply(entry);
            let offset = entry.index().get() as usize - 1;
            match self.committed.get(offset) {
                Some(known) => assert_eq!(known, &entry.position, "state machine safety"),
                None => {
                    assert_eq!(offset, self.committed.len(), "commits have no gap");
                    self.committed.push(entry.position);
                    if let EntryPayload::Command(command) = &entry.payload {
                        assert!(
                            self.committed_tokens.insert(command.token),
                            "{command:?} was committed twice"
                        );
                        assert!(
                            !self.rejected_tokens.contains(&command.token),
                            "{command:?}: committed after rejection"
                        );
                    }
                }
            }
            if let EntryPayload::Command(command) = &entry.payload
                && self.proposers.get(&command.token) == Some(&id)
            {
                self.proposers.remove(&command.token);
            }
            let digest = member.machine.digest;
            let known = *self.digests.entry(entry.index()).or_insert(digest);
            assert_eq!(known, digest, "equal logs make equal states at {}", entry.index());
        }
        let index = member.machine.applied;
        let latency = self.latency();
        self.schedule(latency, id, ScheduledEvent::Applied { index });
    }

    fn install(&mut self, id: MemberId, meta: &SnapshotMeta) {
        let member = self.members.get_mut(&id).expect("member exists");
        assert!(
            meta.position.index > member.machine.applied,
            "a snapshot must be ahead of the applied index"
        );
        let (known, bytes) = &member.disk.snapshots[&meta.position];
        assert_eq!(known, meta);
        let digest = u64::from_le_bytes(bytes[..8].try_into().expect("eight bytes"));
        assert_eq!(self.digests[&meta.position.index], digest, "the snapshot holds the state");
        member.machine = DigestMachine {
            applied: meta.position.index,
            position: meta.position,
            digest,
            membership: meta.membership.clone(),
        };
        self.snapshots_installed += 1;
    }

    fn send(&mut self, from: MemberId, to: MemberId, message: &RaftMessage) {
        if let MessageBody::VoteResponse { granted: true } = message.body {
            let vote = *self.votes.entry((message.term, from)).or_insert(to);
            assert_eq!(vote, to, "{from} votes once in term {}", message.term);
        }
        self.check_durable(from, to, message);
        if let MessageBody::AppendEntries { prev, entries, .. } = &message.body {
            check_log_matching(&mut self.seen_entries, *prev, entries);
        }
        if self.cut_links.contains(&(from, to)) || self.rng.chance(self.faults.loss) {
            return;
        }
        let copies = 1 + u64::from(self.rng.chance(self.faults.duplicate));
        for _ in 0..copies {
            let mut latency = self.latency();
            if self.rng.chance(self.faults.reorder) {
                latency += Duration::from_micros(self.rng.below(300_000));
            }
            // Round-trip through the codec to catch fields that are not encoded.
            let bytes = encode_to_vec(message);
            let message = synod_base::decode_all(&bytes).expect("message round-trips");
            self.schedule(latency, to, ScheduledEvent::Deliver { from, message });
        }
    }

    fn latency(&mut self) -> Duration {
        Duration::from_micros(200 + self.rng.below(3000))
    }

    fn schedule(&mut self, latency: Duration, to: MemberId, event: ScheduledEvent) {
        let incarnation = self.members[&to].incarnation;
        self.event_count += 1;
        self.events.insert((self.now + latency, self.event_count), (to, incarnation, event));
    }

    /// Checks one member against figure 3 of the Raft paper.
    fn check_invariants(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).expect("member exists");
        let Some(raft) = &member.raft else { return };
        let status = raft.status();
        assert!(status.commit >= member.commit_seen, "the commit index must not decrease");
        let has_committed = status.commit > member.commit_seen;
        member.commit_seen = status.commit;
        assert!(status.applied <= status.commit && status.commit <= status.last.index);
        let is_leader = status.role == RaftRole::Leader;
        if is_leader {
            let leader = *self.leaders.entry(status.term).or_insert(id);
            assert_eq!(leader, id, "term {} has two leaders", status.term);
        }
        if is_leader && !std::mem::replace(&mut member.was_leader, is_leader) {
            assert!(status.last.index.get() >= self.committed.len() as u64, "leader completeness");
            for position in &self.committed {
                if position.index >= status.first_retained {
                    assert_eq!(
                        raft.position_of(position.index),
                        Some(*position),
                        "leader completeness"
                    );
                }
            }
        }
        member.was_leader = is_leader;
        if is_leader {
            let uncommitted =
                (status.commit.get() + 1..=status.last.index.get()).map(LogIndex::new);
            let changes = uncommitted.filter_map(|index| raft.entry(index)).filter(|entry| {
                entry.term() == status.term && matches!(entry.payload, EntryPayload::Membership(_))
            });
            assert!(changes.count() <= 1, "at most one membership may be uncommitted");
        }
        if is_leader && has_committed {
            self.check_commit(id);
        }
    }

    /// Checks that the term, vote or acknowledgement in an outgoing message is durable on the
    /// sender.
    fn check_durable(&self, from: MemberId, to: MemberId, message: &RaftMessage) {
        let disk = &self.members[&from].disk;
        let (durable, term) = (disk.hard_state, message.term);
        match &message.body {
            MessageBody::PreVote { .. } | MessageBody::PreVoteResponse { granted: true } => return,
            MessageBody::AppendResponse { outcome: AppendOutcome::Matched { last }, .. } => {
                let snapshot = disk.snapshots.keys().map(|position| position.index).max();
                let last_durable = disk.last().index.max(snapshot.unwrap_or_default());
                assert!(*last <= last_durable, "{from} acknowledges {last} before it is durable");
            }
            MessageBody::RequestVote { .. } => {
                assert!(
                    durable.term > term || durable.vote == Some(from),
                    "{from} votes for itself"
                );
            }
            MessageBody::VoteResponse { granted: true } => {
                assert!(durable.term > term || durable.vote == Some(to), "{from} votes for {to}");
            }
            _ => {}
        }
        assert!(durable.term >= term, "{from} sends a message in term {term} before it is durable");
    }

    /// Checks that the leader's commit index is durable on a majority of both the old and the new
    /// voters.
    fn check_commit(&self, id: MemberId) {
        let raft = self.raft(id).expect("member is running");
        let commit = raft.status().commit;
        let Some(position) = raft.position_of(commit) else { return };
        let has_entry = |member: &&MemberId| {
            let disk = &self.members[*member].disk;
            disk.entries.iter().any(|entry| entry.position == position)
                || disk.base.index >= commit
                || disk.snapshots.keys().any(|snapshot| snapshot.index >= commit)
                || disk.lost_up_to >= position
        };
        let membership = raft.membership();
        for voters in [membership.voters(), membership.outgoing()] {
            let count = voters.iter().filter(has_entry).count();
            assert!(
                voters.is_empty() || 2 * count > voters.len(),
                "commit {commit} is on {count} disks of {voters:?}"
            );
        }
    }
}

type SeenEntries = BTreeMap<LogPosition, (LogPosition, EntryPayload)>;

/// Checks log matching: a position determines the entry's payload and predecessor. Only entries
/// that were sent or persisted count, because a term that was lost in a crash before any peer saw
/// it may be reused.
fn check_log_matching(seen: &mut SeenEntries, mut prev: LogPosition, entries: &[LogEntry]) {
    for entry in entries {
        let new = (prev, entry.payload.clone());
        let known = seen.entry(entry.position).or_insert_with(|| new.clone());
        assert_eq!(known, &new, "log matching at {}", entry.position);
        prev = entry.position;
    }
}
