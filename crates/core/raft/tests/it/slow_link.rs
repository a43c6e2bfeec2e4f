//! Tests pacing between two voters with default options, over a serial link with limited bandwidth.

use std::collections::VecDeque;
use std::time::Duration;

use synod_base::{Bytes, HardState, LogIndex, LogPosition, Term, Time, encode_to_vec};
use synod_raft::{
    EntryPayload, Membership, Raft, RaftInput, RaftMessage, RaftOptions, RaftOutput, RaftRole,
    RaftToken, RestoredState, SnapshotMeta,
};

use crate::simulation::member;

const LATENCY: Duration = Duration::from_millis(1);
const COMMAND_BYTES: usize = 4 << 10;
const SNAPSHOT_BYTES: u64 = 1 << 20;

/// Bytes per second: 2 Mbit/s and 1 Gbit/s.
const SLOW_RATE: u64 = 250_000;
const FAST_RATE: u64 = 125_000_000;

/// Two linked members whose disks and state machines complete instantly.
struct LinkedPair {
    now: Time,
    rate: u64,
    members: [Raft; 2],
    /// The messages in flight to each member, with their arrival times.
    links: [VecDeque<(Time, RaftMessage)>; 2],
    /// The number of commands that each member has applied.
    applied: [usize; 2],
    is_snapshot_installed: bool,
    largest_message: usize,
    leader: usize,
    term: Term,
}

impl LinkedPair {
    fn new(rate: u64, options: RaftOptions) -> Self {
        let members = [1, 2].map(|number| open(number, options, Time::ZERO, HardState::default()));
        let mut pair = Self {
            now: Time::ZERO,
            rate,
            members,
            links: Default::default(),
            applied: [0; 2],
            is_snapshot_installed: false,
            largest_message: 0,
            leader: 0,
            term: Term::ZERO,
        };
        while pair.members.iter().any(|raft| raft.status().commit == LogIndex::ZERO) {
            pair.next_event();
        }
        pair.leader = usize::from(pair.members[1].role() == RaftRole::Leader);
        pair.term = pair.members[pair.leader].status().term;
        pair
    }

    /// Proposes a batch of commands on `node` and runs until both members have applied them.
    fn burst(&mut self, node: usize, commands: usize) {
        let before = self.applied[node];
        let command = Bytes::from(vec![7; COMMAND_BYTES]);
        let propose = |number: usize| RaftInput::Propose {
            token: RaftToken::new(number as u64 + 1),
            command: command.clone(),
        };
        self.handle_inputs(node, (before..before + commands).map(propose).collect());
        self.run_until(|pair| pair.applied == [before + commands; 2]);
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let end = self.now + Duration::from_secs(60);
        while !is_done(self) {
            self.next_event();
            let status = self.members[self.leader].status();
            assert_eq!(
                (status.role, status.term),
                (RaftRole::Leader, self.term),
                "at {}",
                self.now
            );
            assert!(self.now < end, "timed out with {:?} commands applied", self.applied);
        }
    }

    fn next_event(&mut self) {
        let arrivals = (0..2).filter_map(|node| Some((self.links[node].front()?.0, node, true)));
        let timers =
            (0..2).filter_map(|node| Some((self.members[node].next_timeout()?, node, false)));
        let (due, node, is_message) = arrivals.chain(timers).min().expect("a timer is set");
        self.now = self.now.max(due);
        let from = member(2 - node as u64);
        let message =
            is_message.then(|| self.links[node].pop_front().expect("link is not empty").1);
        let input =
            message.map_or(RaftInput::Timeout, |message| RaftInput::Receive { from, message });
        self.handle_inputs(node, vec![input]);
    }

    fn handle_inputs(&mut self, node: usize, mut inputs: Vec<RaftInput>) {
        while !inputs.is_empty() {
            inputs.into_iter().for_each(|input| self.members[node].handle(self.now, input));
            let outputs = self.members[node].flush(self.now);
            inputs = outputs.into_iter().filter_map(|output| self.execute(node, output)).collect();
        }
    }

    fn execute(&mut self, node: usize, output: RaftOutput) -> Option<RaftInput> {
        match output {
            RaftOutput::Apply { entries } => {
                let payloads = entries.iter().map(|entry| &entry.payload);
                self.applied[node] +=
                    payloads.filter(|payload| matches!(payload, EntryPayload::Command(_))).count();
                return entries.last().map(|entry| RaftInput::Applied { index: entry.index() });
            }
            RaftOutput::InstallSnapshot { .. } => self.is_snapshot_installed = true,
            RaftOutput::Persist(persist) => {
                return Some(RaftInput::Durable { ticket: persist.ticket });
            }
            RaftOutput::ReadSnapshot { to, snapshot, offset, len } => {
                let len = u64::from(len).min(SNAPSHOT_BYTES - offset);
                let bytes =
                    Some(Bytes::from(vec![7; usize::try_from(len).expect("fits in usize")]));
                return Some(RaftInput::SnapshotChunk { to, snapshot, offset, bytes });
            }
            RaftOutput::Send { message, .. } => self.send(1 - node, message),
            RaftOutput::WriteSnapshot { snapshot, offset, bytes } => {
                let is_complete = offset + bytes.len() as u64 == snapshot.len;
                let snapshot = snapshot.position;
                return is_complete
                    .then_some(RaftInput::SnapshotReceived { snapshot, is_intact: true });
            }
            other => panic!("unexpected output: {other:?}"),
        }
        None
    }

    fn send(&mut self, to: usize, message: RaftMessage) {
        let len = encode_to_vec(&message).len();
        self.largest_message = self.largest_message.max(len);
        let free_at =
            self.links[to].back().map_or(Time::ZERO, |(due, _)| *due).max(self.now + LATENCY);
        let transfer_time = Duration::from_nanos(len as u64 * 1_000_000_000 / self.rate);
        self.links[to].push_back((free_at + transfer_time, message));
    }
}

fn voters() -> Membership {
    Membership::new([1, 2].map(member))
}

fn open(number: u64, options: RaftOptions, now: Time, hard_state: HardState) -> Raft {
    let (id, membership, lost_up_to) = (member(number), voters(), LogPosition::ZERO);
    let restored =
        RestoredState { id, hard_state, snapshot: None, membership, entries: vec![], lost_up_to };
    Raft::open(now, options, number, restored).0
}

#[test]
fn burst_saturates_slow_link_without_election() {
    // A forwarded command crosses the link twice.
    for (is_forwarded, millis_max) in [(false, 4000), (true, 6500)] {
        let mut pair = LinkedPair::new(SLOW_RATE, RaftOptions::default());
        let started = pair.now;
        // The link needs 3.3 seconds for this burst.
        pair.burst(pair.leader ^ usize::from(is_forwarded), 200);
        let elapsed = pair.now.since(started);
        assert!(elapsed < Duration::from_millis(millis_max), "{elapsed:?}");
    }
}

#[test]
fn snapshot_on_slow_link_causes_no_election() {
    let options = RaftOptions { retained_bytes_max: 0, ..RaftOptions::default() };
    let mut pair = LinkedPair::new(SLOW_RATE, options);
    let (leader, follower) = (pair.leader, 1 - pair.leader);
    pair.burst(leader, 1);
    let position = pair.members[leader].status().last;
    let snapshot =
        SnapshotMeta { position, membership: voters(), len: SNAPSHOT_BYTES, checksum: 0 };
    pair.handle_inputs(leader, vec![RaftInput::SnapshotCreated { snapshot }]);
    // The follower has lost its log.
    let hard_state = HardState { term: pair.term, vote: None };
    pair.members[follower] = open(follower as u64 + 1, options, pair.now, hard_state);
    let command = Bytes::from("next");
    pair.handle_inputs(leader, vec![RaftInput::Propose { token: RaftToken::new(2), command }]);
    pair.run_until(|pair| pair.is_snapshot_installed);
}

#[test]
fn fast_link_ramps_up_to_full_messages() {
    for is_forwarded in [false, true] {
        let options = RaftOptions::default();
        let mut pair = LinkedPair::new(FAST_RATE, options);
        let started = pair.now;
        // The link needs 200 ms for this burst.
        pair.burst(pair.leader ^ usize::from(is_forwarded), 6000);
        let elapsed = pair.now.since(started);
        assert!(elapsed < Duration::from_millis(500), "{elapsed:?}");
        assert!(
            pair.largest_message > options.append_bytes_max - 2 * COMMAND_BYTES,
            "{}",
            pair.largest_message
        );
    }
}

#[test]
fn adapts_to_decreasing_bandwidth() {
    let mut pair = LinkedPair::new(4 * SLOW_RATE, RaftOptions::default());
    pair.burst(pair.leader, 500);
    for rate in [2 * SLOW_RATE, SLOW_RATE, SLOW_RATE / 2] {
        pair.rate = rate;
        pair.burst(pair.leader, 150);
    }
}
