//! A small world for a few members: a network that loses, repeats and reorders, disks that finish
//! late and forget what was not synced, state machines that apply at leisure. All from one seed.
//!
//! After every step the invariants of the paper (figure 3) are checked against what the world has
//! seen, not against what members believe.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use synod_base::{
    Bytes, HardState, LogIndex, LogPosition, MemberId, Term, Ticket, Time, Xoshiro256, checksum,
    encode_to_vec,
};
use synod_raft::{
    AppendOutcome, Body, Entry, Input, Membership, MembershipChange, Message, Options, Output,
    Outputs, Payload, Persist, Raft, Refusal, Restored, Role, SnapshotMeta, Token,
};

/// How bad the world is, in parts per million.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Faults {
    pub(crate) loss: u32,
    pub(crate) repeat: u32,
    pub(crate) reorder: u32,
}

impl Faults {
    pub(crate) const NONE: Self = Self { loss: 0, repeat: 0, reorder: 0 };
}

/// What a disk remembers.
#[derive(Clone, Debug, Default)]
struct Disk {
    hard_state: HardState,
    /// The position before the first entry.
    base: LogPosition,
    entries: Vec<Entry>,
    snapshots: BTreeMap<LogPosition, (SnapshotMeta, Bytes)>,
    unknown: LogPosition,
    membership: Membership,
}

impl Disk {
    fn last(&self) -> LogPosition {
        self.entries.last().map_or(self.base, |entry| entry.position)
    }

    fn apply(&mut self, persist: Persist) {
        if let Some(hard_state) = persist.hard_state {
            assert!(hard_state.term >= self.hard_state.term, "terms on disk never fall");
            if hard_state.term == self.hard_state.term && self.hard_state.vote.is_some() {
                assert_eq!(hard_state.vote, self.hard_state.vote, "a vote is given once");
            }
            self.hard_state = hard_state;
        }
        if let Some(last) = persist.last {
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
        if persist.is_known {
            assert!(self.last() >= self.unknown, "the claim is settled by what is on disk");
            self.unknown = LogPosition::ZERO;
        }
    }

    /// What a start finds: the newest snapshot, and the log behind it if the two fit.
    fn restored(&self, id: MemberId) -> Restored {
        let snapshot = self.snapshots.last_key_value().map(|(_, (meta, _))| meta.clone());
        let base = snapshot.as_ref().map_or(LogPosition::ZERO, |meta| meta.position);
        let fits = base == self.base || self.entries.iter().any(|entry| entry.position == base);
        let behind = self.entries.iter().filter(|entry| entry.index() > base.index).cloned();
        Restored {
            id,
            hard_state: self.hard_state,
            membership: snapshot
                .as_ref()
                .map_or_else(|| self.membership.clone(), |meta| meta.membership.clone()),
            entries: if fits { behind.collect() } else { Vec::new() },
            snapshot,
            unknown: self.unknown,
        }
    }
}

/// The state: a digest of everything applied.
#[derive(Clone, Debug, Default)]
struct Machine {
    applied: LogIndex,
    position: LogPosition,
    digest: u64,
    membership: Membership,
}

impl Machine {
    fn apply(&mut self, entry: &Entry) {
        assert_eq!(entry.index(), self.applied.next(), "entries are applied without gaps");
        self.applied = entry.index();
        self.position = entry.position;
        self.digest = checksum(self.digest ^ entry.term().get(), &encode_to_vec(&entry.payload));
        if let Payload::Membership(membership) = &entry.payload {
            self.membership = membership.clone();
        }
    }

    /// A file of several chunks.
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

struct Held {
    to: MemberId,
    message: Message,
    after: Ticket,
}

struct Member {
    raft: Option<Raft>,
    incarnation: u64,
    disk: Disk,
    writing: VecDeque<Persist>,
    held: Vec<Held>,
    machine: Machine,
    incoming: Option<(SnapshotMeta, Vec<u8>)>,
    was_leader: bool,
    commit_seen: LogIndex,
}

enum Event {
    Applied { index: LogIndex },
    Deliver { from: MemberId, message: Message },
    DiskDone,
    Feed(Input),
}

pub(crate) struct World {
    pub(crate) random: Xoshiro256,
    pub(crate) now: Time,
    pub(crate) faults: Faults,
    options: Options,
    members: BTreeMap<MemberId, Member>,
    /// By due time and number: to whom, in which incarnation.
    events: BTreeMap<(Time, u64), (MemberId, u64, Event)>,
    event_count: u64,
    cut_links: BTreeSet<(MemberId, MemberId)>,
    next_token: u64,
    /// Proposals that are not answered, and who was given them.
    proposed: BTreeMap<Token, MemberId>,
    /// Those that are in the log, and those of which a member said that they never will be.
    done: BTreeSet<Token>,
    not_done: BTreeSet<Token>,
    /// What was outstanding when a read began.
    reads: BTreeMap<Token, LogIndex>,
    pub(crate) reads_answered: u64,
    pub(crate) changed: u64,
    pub(crate) transferred: u64,
    pub(crate) snapshots_installed: u64,
    // What the world knows.
    leaders: BTreeMap<Term, MemberId>,
    made: Made,
    committed: Vec<LogPosition>,
    digests: BTreeMap<LogIndex, u64>,
    votes: BTreeMap<(Term, MemberId), MemberId>,
}

pub(crate) fn member(number: u64) -> MemberId {
    MemberId::new(number)
}

pub(crate) fn options() -> Options {
    Options {
        append_bytes_max: 60,
        in_flight_bytes_max: 200,
        in_flight_max: 4,
        uncommitted_bytes_max: 1000,
        apply_bytes_max: 100,
        kept_bytes_max: 100,
        snapshot_chunk_bytes: 64,
        snapshot_window: 2,
        ..Options::default()
    }
}

impl World {
    /// `voters` members that vote, and then `others` that nobody knows yet.
    pub(crate) fn new(seed: u64, voters: u64, others: u64) -> Self {
        let mut world = Self {
            random: Xoshiro256::new(seed),
            now: Time::ZERO,
            faults: Faults::NONE,
            options: options(),
            members: BTreeMap::new(),
            events: BTreeMap::new(),
            event_count: 0,
            cut_links: BTreeSet::new(),
            next_token: 0,
            proposed: BTreeMap::new(),
            done: BTreeSet::new(),
            not_done: BTreeSet::new(),
            reads: BTreeMap::new(),
            reads_answered: 0,
            changed: 0,
            transferred: 0,
            snapshots_installed: 0,
            leaders: BTreeMap::new(),
            made: BTreeMap::new(),
            committed: Vec::new(),
            digests: BTreeMap::from([(LogIndex::ZERO, 0)]),
            votes: BTreeMap::new(),
        };
        let membership = Membership::new((1..=voters).map(member));
        for number in 1..=voters + others {
            let known = if number <= voters { membership.clone() } else { Membership::default() };
            let disk = Disk { membership: known.clone(), ..Disk::default() };
            let new = Member {
                raft: None,
                incarnation: 0,
                disk,
                writing: VecDeque::new(),
                held: Vec::new(),
                machine: Machine { membership: known, ..Machine::default() },
                incoming: None,
                was_leader: false,
                commit_seen: LogIndex::ZERO,
            };
            world.members.insert(member(number), new);
            world.start(member(number));
        }
        world
    }

    pub(crate) fn ids(&self) -> Vec<MemberId> {
        self.members.keys().copied().collect()
    }

    pub(crate) fn raft(&self, id: MemberId) -> Option<&Raft> {
        self.members[&id].raft.as_ref()
    }

    /// The leader of the highest term.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        let rafts = self.members.values().filter_map(|member| member.raft.as_ref());
        let leaders = rafts.map(Raft::status).filter(|status| status.role == Role::Leader);
        leaders.max_by_key(|status| status.term).map(|status| status.id)
    }

    pub(crate) fn committed(&self) -> usize {
        self.committed.len()
    }

    /// How many proposals nobody has answered. Those that a member took to its grave don't count.
    pub(crate) fn unanswered(&self) -> usize {
        self.proposed.len()
    }

    pub(crate) fn applied(&self, id: MemberId) -> LogIndex {
        self.members[&id].machine.applied
    }

    pub(crate) fn digest(&self, id: MemberId) -> u64 {
        self.members[&id].machine.digest
    }

    pub(crate) fn cut(&mut self, from: MemberId, to: MemberId) {
        self.cut_links.insert((from, to));
    }

    pub(crate) fn isolate(&mut self, id: MemberId) {
        for other in self.ids() {
            self.cut(id, other);
            self.cut(other, id);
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

    pub(crate) fn token(&mut self) -> Token {
        self.next_token += 1;
        Token::new(self.next_token)
    }

    pub(crate) fn propose(&mut self, id: MemberId, command: &str) {
        let token = self.token();
        if self.members[&id].raft.is_some() {
            self.proposed.insert(token, id);
        }
        self.feed(id, Input::Propose { token, command: Bytes::from(command) });
    }

    pub(crate) fn read(&mut self, id: MemberId) {
        let token = self.token();
        self.reads.insert(token, LogIndex::new(self.committed.len() as u64));
        self.feed(id, Input::Read { token });
    }

    pub(crate) fn change(&mut self, id: MemberId, change: MembershipChange) {
        let token = self.token();
        self.feed(id, Input::ChangeMembership { token, change });
    }

    pub(crate) fn transfer(&mut self, id: MemberId, to: Option<MemberId>) {
        let token = self.token();
        self.feed(id, Input::TransferLeadership { token, to });
    }

    /// Cuts a snapshot of what is applied and reported.
    pub(crate) fn cut_snapshot(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).expect("it exists");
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
        self.feed(id, Input::SnapshotCut { snapshot: meta });
    }

    /// Stops a member. Of the writes under way some reach the disk, in order.
    pub(crate) fn crash(&mut self, id: MemberId) {
        self.proposed.retain(|_, proposer| *proposer != id);
        let random = &mut self.random;
        let member = self.members.get_mut(&id).expect("it exists");
        member.raft = None;
        member.incarnation += 1;
        let survivors = random.below(member.writing.len() as u64 + 1) as usize;
        for persist in member.writing.drain(..).take(survivors) {
            let before = persist.last.unwrap_or(member.disk.last());
            note_made(&mut self.made, before, &persist.entries);
            member.disk.apply(persist);
        }
        member.held.clear();
        member.incoming = None;
        member.was_leader = false;
    }

    /// Whether anyone still misses entries that its disk lost.
    pub(crate) fn anyone_damaged(&self) -> bool {
        self.members.values().any(|member| member.disk.unknown != LogPosition::ZERO)
    }

    /// Takes durable entries away from a member that is down, which knows that it lost some.
    pub(crate) fn damage(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).expect("it exists");
        assert!(member.raft.is_none(), "damage is found at the start");
        if member.disk.entries.is_empty() {
            return;
        }
        member.disk.unknown = member.disk.unknown.max(member.disk.last());
        let kept = self.random.below(member.disk.entries.len() as u64) as usize;
        member.disk.entries.truncate(kept);
    }

    pub(crate) fn start(&mut self, id: MemberId) {
        let seed = self.random.next_u64();
        let member = self.members.get_mut(&id).expect("it exists");
        let restored = member.disk.restored(id);
        let base = restored.snapshot.as_ref().map_or(LogPosition::ZERO, |meta| meta.position);
        member.disk.base = base;
        member.disk.entries.clone_from(&restored.entries);
        member.machine = Machine {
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
        self.check(id);
    }

    /// Gives a member an input.
    pub(crate) fn feed(&mut self, id: MemberId, input: Input) {
        let now = self.now;
        let Some(raft) = self.members.get_mut(&id).and_then(|member| member.raft.as_mut()) else {
            return;
        };
        let outputs = raft.step(now, input);
        self.execute(id, outputs);
        self.check(id);
    }

    /// Lets the world go on for a while.
    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        let mut steps = 0;
        while self.step(end) {
            steps += 1;
            assert!(steps < 400_000, "the world is busy with itself");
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
            (Some((at, id)), event) if at <= end && event.is_none_or(|(due, _)| at <= due) => {
                self.now = self.now.max(at);
                self.feed(id, Input::Timeout);
                let after = self.raft(id).and_then(Raft::next_timeout);
                assert!(after.is_none_or(|after| after > self.now), "a timeout moves on");
                true
            }
            (_, Some(key)) if key.0 <= end => {
                self.now = self.now.max(key.0);
                let (to, incarnation, event) = self.events.remove(&key).expect("it is there");
                self.happen(to, incarnation, event);
                true
            }
            _ => false,
        }
    }

    fn happen(&mut self, to: MemberId, incarnation: u64, event: Event) {
        let member = self.members.get_mut(&to).expect("it exists");
        if let Event::Deliver { from, message } = event {
            self.feed(to, Input::Receive { from, message });
            return;
        }
        if member.incarnation != incarnation || member.raft.is_none() {
            return;
        }
        match event {
            Event::Applied { index } => self.feed(to, Input::Applied { index }),
            Event::Deliver { .. } => unreachable!("handled above"),
            Event::DiskDone => self.finish_writes(to),
            Event::Feed(Input::SnapshotReceived { snapshot, .. }) => {
                self.finish_snapshot(to, snapshot);
            }
            Event::Feed(input) => self.feed(to, input),
        }
    }

    /// Some of the writes under way become durable.
    fn finish_writes(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).expect("it exists");
        if member.writing.is_empty() {
            return;
        }
        let count = 1 + self.random.below(member.writing.len() as u64) as usize;
        let mut ticket = Ticket::ZERO;
        for persist in member.writing.drain(..count) {
            ticket = persist.ticket;
            let before = persist.last.unwrap_or(member.disk.last());
            note_made(&mut self.made, before, &persist.entries);
            member.disk.apply(persist);
        }
        let held = std::mem::take(&mut member.held);
        let (released, held) = held.into_iter().partition(|held| held.after <= ticket);
        member.held = held;
        self.feed(id, Input::Durable { ticket });
        let released: Vec<Held> = released;
        for held in released {
            self.send(id, held.to, &held.message);
        }
        let latency = self.latency();
        self.schedule(latency, id, Event::DiskDone);
    }

    fn finish_snapshot(&mut self, id: MemberId, snapshot: LogPosition) {
        let member = self.members.get_mut(&id).expect("it exists");
        let Some((meta, bytes)) = member
            .incoming
            .take_if(|(meta, bytes)| meta.position == snapshot && meta.len == bytes.len() as u64)
        else {
            return;
        };
        let is_intact = checksum(0, &bytes) == meta.checksum;
        assert!(is_intact, "chunks were checked");
        // Now and then the disk spoils it.
        let is_intact = !self.random.chance(100_000);
        if is_intact {
            member.disk.snapshots.insert(snapshot, (meta, Bytes::from(bytes)));
            let newest = *member.disk.snapshots.last_key_value().expect("not empty").0;
            member.disk.snapshots.retain(|position, _| *position == newest);
        }
        self.feed(id, Input::SnapshotReceived { snapshot, is_intact });
    }

    fn execute(&mut self, id: MemberId, outputs: Outputs) {
        for output in outputs {
            let member = self.members.get_mut(&id).expect("it exists");
            match output {
                Output::Apply { entries } => self.apply(id, &entries),
                Output::Changed { .. } => self.changed += 1,
                Output::InstallSnapshot { snapshot } => self.install(id, &snapshot),
                Output::Persist(persist) => {
                    member.writing.push_back(persist);
                    let latency = self.latency();
                    self.schedule(latency, id, Event::DiskDone);
                }
                Output::Refused { token, refusal } => {
                    let is_proposal = self.proposed.remove(&token).is_some();
                    if is_proposal && !matches!(refusal, Refusal::Unknown(_)) {
                        assert!(!self.done.contains(&token), "{token:?} was done: {refusal}");
                        self.not_done.insert(token);
                    }
                }
                Output::ReadReady { token, index } => {
                    if let Some(floor) = self.reads.remove(&token) {
                        assert!(index >= floor, "a read at {index} misses entry {floor}");
                        self.reads_answered += 1;
                    }
                }
                Output::ReadSnapshot { to, snapshot, offset, len } => {
                    let file = member.disk.snapshots.get(&snapshot);
                    let bytes = file.map(|(_, bytes)| {
                        let offset = offset as usize;
                        let end = bytes.len().min(offset + len as usize);
                        Bytes::from(&bytes[offset..end])
                    });
                    let input = Input::SnapshotChunk { to, snapshot, offset, bytes };
                    let latency = self.latency();
                    self.schedule(latency, id, Event::Feed(input));
                }
                Output::Send { to, message, after } => {
                    let durable = member.writing.front().map_or(Ticket::new(u64::MAX), |persist| {
                        Ticket::new(persist.ticket.get() - 1)
                    });
                    match after {
                        Some(after) if after > durable => {
                            member.held.push(Held { to, message, after });
                        }
                        _ => self.send(id, to, &message),
                    }
                }
                Output::Transferred { .. } => self.transferred += 1,
                Output::WriteSnapshot { snapshot, offset, bytes } => {
                    let position = snapshot.position;
                    let (meta, held) = match member.incoming.take() {
                        Some((meta, held)) if meta == snapshot && offset > 0 => (meta, held),
                        _ => (snapshot, Vec::new()),
                    };
                    assert_eq!(offset, held.len() as u64, "chunks are written in order");
                    let held = [&held[..], &bytes].concat();
                    let is_whole = held.len() as u64 == meta.len;
                    member.incoming = Some((meta, held));
                    if is_whole {
                        let input = Input::SnapshotReceived { snapshot: position, is_intact: true };
                        let latency = self.latency();
                        self.schedule(latency, id, Event::Feed(input));
                    }
                }
            }
        }
    }

    fn apply(&mut self, id: MemberId, entries: &[Entry]) {
        let member = self.members.get_mut(&id).expect("it exists");
        assert!(!entries.is_empty(), "an apply says something");
        for entry in entries {
            assert!(
                member.disk.entries.iter().any(|on_disk| on_disk == entry),
                "{} is applied before it is durable here",
                entry.position
            );
            member.machine.apply(entry);
            let at = entry.index().get() as usize - 1;
            match self.committed.get(at) {
                Some(known) => assert_eq!(known, &entry.position, "state machine safety"),
                None => {
                    assert_eq!(at, self.committed.len(), "commits have no gap");
                    self.committed.push(entry.position);
                    if let Payload::Command(command) = &entry.payload {
                        assert!(self.done.insert(command.token), "{command:?} is done twice");
                        assert!(!self.not_done.contains(&command.token), "{command:?}: refused");
                    }
                }
            }
            if let Payload::Command(command) = &entry.payload
                && self.proposed.get(&command.token) == Some(&id)
            {
                self.proposed.remove(&command.token);
            }
            let digest = member.machine.digest;
            let known = *self.digests.entry(entry.index()).or_insert(digest);
            assert_eq!(known, digest, "equal logs make equal states at {}", entry.index());
        }
        let index = member.machine.applied;
        let latency = self.latency();
        self.schedule(latency, id, Event::Applied { index });
    }

    fn install(&mut self, id: MemberId, meta: &SnapshotMeta) {
        let member = self.members.get_mut(&id).expect("it exists");
        assert!(meta.position.index > member.machine.applied, "a snapshot brings news");
        let (known, bytes) = &member.disk.snapshots[&meta.position];
        assert_eq!(known, meta);
        let digest = u64::from_le_bytes(bytes[..8].try_into().expect("eight bytes"));
        assert_eq!(self.digests[&meta.position.index], digest, "the snapshot holds the state");
        member.machine = Machine {
            applied: meta.position.index,
            position: meta.position,
            digest,
            membership: meta.membership.clone(),
        };
        self.snapshots_installed += 1;
    }

    fn send(&mut self, from: MemberId, to: MemberId, message: &Message) {
        if let Body::VoteResponse { granted: true } = message.body {
            let vote = *self.votes.entry((message.term, from)).or_insert(to);
            assert_eq!(vote, to, "{from} votes once in term {}", message.term);
        }
        self.check_durable(from, to, message);
        if let Body::AppendEntries { prev, entries, .. } = &message.body {
            note_made(&mut self.made, *prev, entries);
        }
        if self.cut_links.contains(&(from, to)) || self.random.chance(self.faults.loss) {
            return;
        }
        let copies = 1 + u64::from(self.random.chance(self.faults.repeat));
        for _ in 0..copies {
            let mut latency = self.latency();
            if self.random.chance(self.faults.reorder) {
                latency += Duration::from_micros(self.random.below(300_000));
            }
            // Through the codec: what is not in the bytes does not arrive.
            let bytes = encode_to_vec(message);
            let message = synod_base::decode_all(&bytes).expect("what was encoded decodes");
            self.schedule(latency, to, Event::Deliver { from, message });
        }
    }

    fn latency(&mut self) -> Duration {
        Duration::from_micros(200 + self.random.below(3000))
    }

    fn schedule(&mut self, latency: Duration, to: MemberId, event: Event) {
        let incarnation = self.members[&to].incarnation;
        self.event_count += 1;
        self.events.insert((self.now + latency, self.event_count), (to, incarnation, event));
    }

    /// Figure 3 of the paper, as far as this member is concerned.
    fn check(&mut self, id: MemberId) {
        let member = self.members.get_mut(&id).expect("it exists");
        let Some(raft) = &member.raft else { return };
        let status = raft.status();
        assert!(status.commit >= member.commit_seen, "the commit index never falls");
        let has_committed = status.commit > member.commit_seen;
        member.commit_seen = status.commit;
        assert!(status.applied <= status.commit && status.commit <= status.last.index);
        let is_leader = status.role == Role::Leader;
        if is_leader {
            let leader = *self.leaders.entry(status.term).or_insert(id);
            assert_eq!(leader, id, "term {} has two leaders", status.term);
        }
        if is_leader && !std::mem::replace(&mut member.was_leader, is_leader) {
            assert!(status.last.index.get() >= self.committed.len() as u64, "leader completeness");
            for position in &self.committed {
                if position.index >= status.first_kept {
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
            let behind = (status.commit.get() + 1..=status.last.index.get()).map(LogIndex::new);
            let changes = behind.filter_map(|index| raft.entry(index)).filter(|entry| {
                entry.term() == status.term && matches!(entry.payload, Payload::Membership(_))
            });
            assert!(changes.count() <= 1, "one membership at a time waits to be committed");
        }
        if is_leader && has_committed {
            self.check_commit(id);
        }
    }

    /// What a message says that leaves is on its sender's disk.
    fn check_durable(&self, from: MemberId, to: MemberId, message: &Message) {
        let disk = &self.members[&from].disk;
        let (durable, term) = (disk.hard_state, message.term);
        match &message.body {
            Body::PreVote { .. } | Body::PreVoteResponse { granted: true } => return,
            Body::AppendResponse { outcome: AppendOutcome::Matched { last }, .. } => {
                let snapshot = disk.snapshots.keys().map(|position| position.index).max();
                let last_durable = disk.last().index.max(snapshot.unwrap_or_default());
                assert!(*last <= last_durable, "{from} acknowledges {last} before it is durable");
            }
            Body::RequestVote { .. } => {
                assert!(
                    durable.term > term || durable.vote == Some(from),
                    "{from} votes for itself"
                );
            }
            Body::VoteResponse { granted: true } => {
                assert!(durable.term > term || durable.vote == Some(to), "{from} votes for {to}");
            }
            _ => {}
        }
        assert!(durable.term >= term, "{from} speaks in term {term} before it is durable");
    }

    /// What a leader has just called committed is on the disks of a quorum, in both halves.
    fn check_commit(&self, id: MemberId) {
        let raft = self.raft(id).expect("it runs");
        let commit = raft.status().commit;
        let Some(position) = raft.position_of(commit) else { return };
        let has = |member: &&MemberId| {
            let disk = &self.members[*member].disk;
            disk.entries.iter().any(|entry| entry.position == position)
                || disk.base.index >= commit
                || disk.snapshots.keys().any(|snapshot| snapshot.index >= commit)
                || disk.unknown >= position
        };
        let membership = raft.membership();
        for half in [membership.voters(), membership.outgoing()] {
            let count = half.iter().filter(has).count();
            assert!(
                half.is_empty() || 2 * count > half.len(),
                "commit {commit} is on {count} disks of {half:?}"
            );
        }
    }
}

type Made = BTreeMap<LogPosition, (LogPosition, Payload)>;

/// Log matching: an entry's position tells what it says, and which entry is before it. Only entries
/// count that left their maker, or that a disk has kept: a term that was lost with a power cut,
/// before anyone knew of it, may come again.
fn note_made(made: &mut Made, mut before: LogPosition, entries: &[Entry]) {
    for entry in entries {
        let new = (before, entry.payload.clone());
        let known = made.entry(entry.position).or_insert_with(|| new.clone());
        assert_eq!(known, &new, "log matching at {}", entry.position);
        before = entry.position;
    }
}
