//! Measures the inputs per second that the leader of three members handles with batched commands.
//!
//! One iteration is one batch: the commands, the flush that writes and sends them, the disk
//! completion, both followers' replies, the flush that applies them, and the apply completion. The
//! followers are mocked, so that only the leader is measured.

use divan::Bencher;
use divan::counter::ItemsCount;

use synod_base::{Bytes, HardState, LogIndex, LogPosition, MemberId, Ticket, Time};
use synod_raft::{
    AppendOutcome, Membership, MessageBody, Raft, RaftInput, RaftMessage, RaftOptions, RaftOutput,
    RaftOutputs, RaftRole, RaftToken, RestoredState, SnapshotMeta,
};

fn main() {
    divan::main();
}

fn receive(raft: &mut Raft, from: u64, body: MessageBody) {
    let term = match &body {
        MessageBody::PreVoteResponse { .. } => raft.status().term.next(),
        _ => raft.status().term,
    };
    let from = MemberId::new(from);
    raft.handle(Time::ZERO, RaftInput::Receive { from, message: RaftMessage { term, body } });
}

fn receive_ack(raft: &mut Raft, from: u64, last: LogIndex) {
    let outcome = AppendOutcome::Matched { last };
    receive(raft, from, MessageBody::AppendResponse { outcome, round: 1 });
}

fn persist_ticket(outputs: &RaftOutputs) -> Option<Ticket> {
    outputs.iter().find_map(|output| match output {
        RaftOutput::Persist(persist) => Some(persist.ticket),
        _ => None,
    })
}

fn membership() -> Membership {
    Membership::new((1..=3).map(MemberId::new))
}

fn leader() -> Raft {
    let restored = RestoredState {
        id: MemberId::new(1),
        hard_state: HardState::default(),
        snapshot: None,
        membership: membership(),
        entries: Vec::new(),
        lost_up_to: LogPosition::ZERO,
    };
    let (mut raft, _) = Raft::open(Time::ZERO, RaftOptions::default(), 1, restored);
    let _ = raft.step(raft.next_timeout().expect("election timer is set"), RaftInput::Timeout);
    receive(&mut raft, 2, MessageBody::PreVoteResponse { granted: true });
    receive(&mut raft, 2, MessageBody::VoteResponse { granted: true });
    let outputs = raft.flush(Time::ZERO);
    assert_eq!(raft.status().role, RaftRole::Leader);
    commit_all(&mut raft, &outputs);
    raft
}

/// Persists, replicates and applies all entries. Returns the number of inputs used.
fn commit_all(raft: &mut Raft, outputs: &RaftOutputs) -> usize {
    let last = raft.status().last.index;
    let ticket = persist_ticket(outputs).expect("there are new entries");
    raft.handle(Time::ZERO, RaftInput::Durable { ticket });
    receive_ack(raft, 2, last);
    receive_ack(raft, 3, last);
    let outputs = raft.flush(Time::ZERO);
    assert!(outputs.iter().any(|output| matches!(output, RaftOutput::Apply { .. })));
    raft.handle(Time::ZERO, RaftInput::Applied { index: last });
    divan::black_box(raft.flush(Time::ZERO));
    4
}

/// Commits a batch of commands, with an occasional snapshot to bound memory. Returns the number of
/// inputs used.
fn run_batch(raft: &mut Raft, command: &Bytes, size: usize) -> usize {
    for number in 0..size {
        let token = RaftToken::new(number as u64);
        raft.handle(Time::ZERO, RaftInput::Propose { token, command: command.clone() });
    }
    let outputs = raft.flush(Time::ZERO);
    let inputs = size + commit_all(raft, &outputs);
    let status = raft.status();
    if status.applied.get() > status.snapshot.index.get() + 100_000 {
        let snapshot =
            SnapshotMeta { position: status.last, membership: membership(), len: 1, checksum: 0 };
        raft.handle(Time::ZERO, RaftInput::SnapshotCreated { snapshot });
    }
    inputs
}

#[divan::bench(name = "leader/inputs", args = [1, 8, 64, 512])]
fn leader_inputs(bencher: Bencher<'_, '_>, size: usize) {
    let mut raft = leader();
    let command = Bytes::from(vec![7; 128]);
    bencher.counter(ItemsCount::new(size + 4)).bench_local(|| run_batch(&mut raft, &command, size));
}
