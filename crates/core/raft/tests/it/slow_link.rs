//! Two voters with the usual options, over a link that carries one message after the other.

use std::collections::VecDeque;
use std::time::Duration;

use synod_base::{Bytes, HardState, LogIndex, LogPosition, Term, Time, encode_to_vec};
use synod_raft::{
    Input, Membership, Message, Options, Output, Payload, Raft, Restored, Role, SnapshotMeta, Token,
};

use crate::network::member;

const LATENCY: Duration = Duration::from_millis(1);
const COMMAND_BYTES: usize = 4 << 10;
const SNAPSHOT_BYTES: u64 = 1 << 20;

/// Bytes per second: 2 Mbit/s and 1 Gbit/s.
const SLOW: u64 = 250_000;
const FAST: u64 = 125_000_000;

/// Disks and state machines take no time.
struct Pair {
    now: Time,
    rate: u64,
    members: [Raft; 2],
    /// What is on its way to each, and when it arrives.
    links: [VecDeque<(Time, Message)>; 2],
    /// Commands that each has applied.
    applied: [usize; 2],
    is_installed: bool,
    largest: usize,
    leader: usize,
    term: Term,
}

impl Pair {
    fn new(rate: u64, options: Options) -> Self {
        let members = [1, 2].map(|number| open(number, options, Time::ZERO, HardState::default()));
        let mut pair = Self {
            now: Time::ZERO,
            rate,
            members,
            links: Default::default(),
            applied: [0; 2],
            is_installed: false,
            largest: 0,
            leader: 0,
            term: Term::ZERO,
        };
        while pair.members.iter().any(|raft| raft.status().commit == LogIndex::ZERO) {
            pair.next_event();
        }
        pair.leader = usize::from(pair.members[1].role() == Role::Leader);
        pair.term = pair.members[pair.leader].status().term;
        pair
    }

    /// Proposes so many commands at once, and waits until both have applied them.
    fn burst(&mut self, at: usize, commands: usize) {
        let before = self.applied[at];
        let command = Bytes::from(vec![7; COMMAND_BYTES]);
        let propose = |number: usize| Input::Propose {
            token: Token::new(number as u64 + 1),
            command: command.clone(),
        };
        self.give(at, (before..before + commands).map(propose).collect());
        self.run_until(|pair| pair.applied == [before + commands; 2]);
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let end = self.now + Duration::from_secs(60);
        while !is_done(self) {
            self.next_event();
            let status = self.members[self.leader].status();
            assert_eq!((status.role, status.term), (Role::Leader, self.term), "at {}", self.now);
            assert!(self.now < end, "{:?} commands are applied", self.applied);
        }
    }

    fn next_event(&mut self) {
        let arrivals = (0..2).filter_map(|at| Some((self.links[at].front()?.0, at, true)));
        let timers = (0..2).filter_map(|at| Some((self.members[at].next_timeout()?, at, false)));
        let (due, at, is_message) = arrivals.chain(timers).min().expect("a timer is set");
        self.now = self.now.max(due);
        let from = member(2 - at as u64);
        let message = is_message.then(|| self.links[at].pop_front().expect("it was seen").1);
        let input = message.map_or(Input::Timeout, |message| Input::Receive { from, message });
        self.give(at, vec![input]);
    }

    fn give(&mut self, at: usize, mut inputs: Vec<Input>) {
        while !inputs.is_empty() {
            inputs.into_iter().for_each(|input| self.members[at].take(self.now, input));
            let outputs = self.members[at].flush(self.now);
            inputs = outputs.into_iter().filter_map(|output| self.carry_out(at, output)).collect();
        }
    }

    fn carry_out(&mut self, at: usize, output: Output) -> Option<Input> {
        match output {
            Output::Apply { entries } => {
                let payloads = entries.iter().map(|entry| &entry.payload);
                self.applied[at] += payloads.filter(|of| matches!(of, Payload::Command(_))).count();
                return entries.last().map(|entry| Input::Applied { index: entry.index() });
            }
            Output::InstallSnapshot { .. } => self.is_installed = true,
            Output::Persist(persist) => return Some(Input::Durable { ticket: persist.ticket }),
            Output::ReadSnapshot { to, snapshot, offset, len } => {
                let len = u64::from(len).min(SNAPSHOT_BYTES - offset);
                let bytes = Some(Bytes::from(vec![7; usize::try_from(len).expect("small")]));
                return Some(Input::SnapshotChunk { to, snapshot, offset, bytes });
            }
            Output::Send { message, .. } => self.send(1 - at, message),
            Output::WriteSnapshot { snapshot, offset, bytes } => {
                let is_whole = offset + bytes.len() as u64 == snapshot.len;
                let snapshot = snapshot.position;
                return is_whole.then_some(Input::SnapshotReceived { snapshot, is_intact: true });
            }
            other => panic!("nothing here leads to {other:?}"),
        }
        None
    }

    fn send(&mut self, to: usize, message: Message) {
        let len = encode_to_vec(&message).len();
        self.largest = self.largest.max(len);
        let free =
            self.links[to].back().map_or(Time::ZERO, |(due, _)| *due).max(self.now + LATENCY);
        let takes = Duration::from_nanos(len as u64 * 1_000_000_000 / self.rate);
        self.links[to].push_back((free + takes, message));
    }
}

fn voters() -> Membership {
    Membership::new([1, 2].map(member))
}

fn open(number: u64, options: Options, now: Time, hard_state: HardState) -> Raft {
    let (id, membership, unknown) = (member(number), voters(), LogPosition::ZERO);
    let restored =
        Restored { id, hard_state, snapshot: None, membership, entries: vec![], unknown };
    Raft::open(now, options, number, restored).0
}

#[test]
fn a_burst_over_a_slow_link_keeps_the_leader_and_fills_the_link() {
    // A forwarded command crosses the link twice.
    for (is_forwarded, millis_max) in [(false, 4000), (true, 6500)] {
        let mut pair = Pair::new(SLOW, Options::default());
        let began = pair.now;
        // What the link carries in 3.3 seconds.
        pair.burst(pair.leader ^ usize::from(is_forwarded), 200);
        let took = pair.now.since(began);
        assert!(took < Duration::from_millis(millis_max), "{took:?}");
    }
}

#[test]
fn a_snapshot_over_a_slow_link_keeps_the_leader() {
    let options = Options { kept_bytes_max: 0, ..Options::default() };
    let mut pair = Pair::new(SLOW, options);
    let (leader, follower) = (pair.leader, 1 - pair.leader);
    pair.burst(leader, 1);
    let position = pair.members[leader].status().last;
    let snapshot =
        SnapshotMeta { position, membership: voters(), len: SNAPSHOT_BYTES, checksum: 0 };
    pair.give(leader, vec![Input::SnapshotCut { snapshot }]);
    // The follower has lost its log.
    let hard_state = HardState { term: pair.term, vote: None };
    pair.members[follower] = open(follower as u64 + 1, options, pair.now, hard_state);
    let command = Bytes::from("next");
    pair.give(leader, vec![Input::Propose { token: Token::new(2), command }]);
    pair.run_until(|pair| pair.is_installed);
}

#[test]
fn a_fast_link_soon_gets_messages_of_the_full_size() {
    for is_forwarded in [false, true] {
        let options = Options::default();
        let mut pair = Pair::new(FAST, options);
        let began = pair.now;
        // What the link carries in 200 ms.
        pair.burst(pair.leader ^ usize::from(is_forwarded), 6000);
        let took = pair.now.since(began);
        assert!(took < Duration::from_millis(500), "{took:?}");
        assert!(pair.largest > options.append_bytes_max - 2 * COMMAND_BYTES, "{}", pair.largest);
    }
}

#[test]
fn a_link_that_gets_slower_gets_fewer_bytes() {
    let mut pair = Pair::new(4 * SLOW, Options::default());
    pair.burst(pair.leader, 500);
    for rate in [2 * SLOW, SLOW, SLOW / 2] {
        pair.rate = rate;
        pair.burst(pair.leader, 150);
    }
}
