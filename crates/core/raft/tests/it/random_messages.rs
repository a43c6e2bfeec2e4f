//! Fuzzes a member with arbitrary peer messages. Raft's guarantees do not hold then, but the member
//! must not panic.

use std::collections::VecDeque;

use synod_base::{
    Bytes, HardState, LogIndex, LogPosition, MemberId, Term, Time, Xoshiro256, checksum,
};
use synod_raft::{
    AppendOutcome, EntryPayload, LogEntry, Membership, MessageBody, Raft, RaftCommand, RaftInput,
    RaftMessage, RaftOutput, RaftOutputs, RaftToken, RestoredState, SnapshotMeta,
};

use crate::simulation::{member, options};

const SEEDS: u64 = 2_000;
const STEPS: usize = 200;

/// Generates random messages. All numbers are small, so that many messages are nearly valid.
struct MessageFuzzer(Xoshiro256);

impl MessageFuzzer {
    fn index(&mut self) -> LogIndex {
        LogIndex::new(self.0.below(8))
    }

    fn position(&mut self) -> LogPosition {
        LogPosition::new(Term::new(self.0.below(4)), self.index())
    }

    fn flag(&mut self) -> bool {
        self.0.chance(500_000)
    }

    fn membership(&mut self) -> Membership {
        Membership::new((1..=self.0.below(4)).map(member))
    }

    fn command(&mut self) -> RaftCommand {
        RaftCommand { token: RaftToken::new(self.0.below(9)), bytes: Bytes::from("x") }
    }

    /// Generates entries that usually form a valid sequence.
    fn entries(&mut self, prev: LogPosition) -> Vec<LogEntry> {
        let mut last = prev;
        let mut entries = Vec::new();
        for _ in 0..self.0.below(4) {
            let term = last.term.get().max(1) + self.0.below(2);
            last = LogPosition::new(Term::new(term), last.index.next());
            let payload = match self.0.below(4) {
                0 => EntryPayload::Membership(self.membership()),
                1 => EntryPayload::Noop,
                _ => EntryPayload::Command(self.command()),
            };
            entries.push(LogEntry { position: last, payload });
        }
        entries
    }

    fn outcome(&mut self) -> AppendOutcome {
        if self.flag() {
            return AppendOutcome::Matched { last: self.index() };
        }
        let (prev, hint) = (self.index(), self.position());
        AppendOutcome::Mismatch { prev, hint, has_lost_entries: self.flag() }
    }

    fn chunk(&mut self) -> MessageBody {
        let (position, membership) = (self.position(), self.membership());
        let snapshot = SnapshotMeta { position, membership, len: 2, checksum: self.0.below(2) };
        let (offset, bytes) = (self.0.below(3), Bytes::from("x"));
        MessageBody::SnapshotChunk { snapshot, offset, digest: checksum(offset, &bytes), bytes }
    }

    fn body(&mut self) -> MessageBody {
        match self.0.below(16) {
            0..=2 => {
                let prev = self.position();
                let entries = self.entries(prev);
                let (commit, fully_replicated) = (self.index(), self.index());
                MessageBody::AppendEntries {
                    prev,
                    entries,
                    commit,
                    fully_replicated,
                    round: self.0.below(4),
                }
            }
            3 | 4 => {
                MessageBody::AppendResponse { outcome: self.outcome(), round: self.0.below(4) }
            }
            5 => MessageBody::Committed { last: self.position() },
            6 => {
                let commands = (0..self.0.below(4)).map(|_| self.command()).collect();
                MessageBody::Forward { stream: self.0.below(2), first: self.0.below(4), commands }
            }
            7 => MessageBody::ForwardMissing { stream: self.0.below(2), next: self.0.below(4) },
            8 => MessageBody::PreVote { last: self.position() },
            9 => MessageBody::PreVoteResponse { granted: self.flag() },
            10 => MessageBody::ReadIndex { id: self.0.below(4) },
            11 => MessageBody::ReadIndexResponse { id: self.0.below(4), index: self.index() },
            12 => MessageBody::RequestVote { last: self.position(), is_transfer: self.flag() },
            13 => self.chunk(),
            14 => MessageBody::SnapshotResponse {
                snapshot: self.position(),
                next: self.0.below(4),
                is_done: self.flag(),
            },
            _ if self.flag() => MessageBody::TimeoutNow,
            _ => MessageBody::VoteResponse { granted: true },
        }
    }

    /// Generates a message in the member's current or next term, since other terms exercise little
    /// code.
    fn message(&mut self, raft: &Raft) -> RaftInput {
        let term = Term::new(raft.status().term.get() + u64::from(self.0.chance(100_000)));
        let (from, body) = (member(2 + self.0.below(2)), self.body());
        RaftInput::Receive { from, message: RaftMessage { term, body } }
    }
}

/// Returns the disk and state machine completions for `outputs`.
fn completions(outputs: RaftOutputs) -> impl Iterator<Item = RaftInput> {
    outputs.into_iter().filter_map(|output| match output {
        RaftOutput::Apply { entries } => {
            entries.last().map(|last| RaftInput::Applied { index: last.index() })
        }
        RaftOutput::Persist(persist) => Some(RaftInput::Durable { ticket: persist.ticket }),
        RaftOutput::WriteSnapshot { snapshot, offset, bytes } => {
            (offset + bytes.len() as u64 == snapshot.len).then_some(RaftInput::SnapshotReceived {
                snapshot: snapshot.position,
                is_intact: true,
            })
        }
        _ => None,
    })
}

#[test]
fn random_messages_never_panic() {
    let id: MemberId = member(1);
    for seed in 0..SEEDS {
        let mut fuzzer = MessageFuzzer(Xoshiro256::new(seed));
        let restored = RestoredState {
            id,
            hard_state: HardState::default(),
            snapshot: None,
            membership: Membership::new((1..=3).map(member)),
            entries: Vec::new(),
            lost_up_to: LogPosition::ZERO,
        };
        let mut now = Time::ZERO;
        let (mut raft, outputs) = Raft::open(now, options(), seed, restored);
        let mut pending: VecDeque<RaftInput> = completions(outputs).collect();
        for step in 0..STEPS {
            let input = match fuzzer.0.below(8) {
                0 | 1 if !pending.is_empty() => pending.pop_front().expect("queue is not empty"),
                2 => {
                    now = now.max(raft.next_timeout().unwrap_or(now));
                    RaftInput::Timeout
                }
                3 => {
                    let token = RaftToken::new((seed << 32) + step as u64);
                    RaftInput::Propose { token, command: Bytes::from("own") }
                }
                4 => RaftInput::Read { token: RaftToken::new(step as u64) },
                _ => fuzzer.message(&raft),
            };
            pending.extend(completions(raft.step(now, input)));
        }
    }
}
