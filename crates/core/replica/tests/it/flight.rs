//! Tests that flight recordings replay exactly, or report that they cannot.

use std::time::Duration;

use synod_base::{
    Bytes, KeyspaceId, LeaseId, LogIndex, LogPosition, MemberId, Position, Revision, Term, Ticket,
    Time,
};
use synod_keyspace::{
    Command, CommandRequest, KeyRange, Op, RangeRequest, RecordSelector, RequestOrigin, Txn,
};
use synod_raft::{AppendOutcome, MessageBody};
use synod_replica::{
    DiskLane, FlightRecorder, FlightRecording, MembershipChange, RaftMessage, ReadConsistency,
    ReplayDivergence, Replica, ReplicaInput, ReplicaOptions, ReplicaOutput, RequestToken, WatchId,
};
use synod_wal::{DiskOp, ModelDisk, SyncFailureMode};

use crate::fixture::{DiskImage, SYNOD, put, seconds, small_options, sole_voter};

/// A replica with a flight recorder and a disk that completes jobs instantly.
struct RecordedReplica {
    replica: Replica,
    recorder: FlightRecorder,
    disk: ModelDisk,
    now: Time,
    last_token: u64,
}

impl RecordedReplica {
    fn open(disk: ModelDisk, bytes_max: usize) -> Self {
        let (now, image) = (seconds(5), DiskImage(&disk));
        let mut recorder =
            FlightRecorder::new(bytes_max, now, &small_options(), &sole_voter(), 7, &image);
        let opened = Replica::open(now, small_options(), sole_voter(), 7, &image).expect("intact");
        let (replica, outputs) = opened;
        recorder.record_open(now, &replica, &outputs);
        let mut node = Self { replica, recorder, disk, now, last_token: 0 };
        node.execute(outputs);
        node
    }

    fn execute(&mut self, outputs: Vec<ReplicaOutput>) {
        for output in outputs {
            if let ReplicaOutput::Disk(job) = output {
                job.ops.iter().for_each(|op| self.disk.execute(op));
                self.step(vec![ReplicaInput::DiskDone { lane: job.lane, ticket: job.ticket }]);
            }
        }
    }

    fn step(&mut self, inputs: Vec<ReplicaInput>) {
        self.now = self.now + Duration::from_millis(3);
        for input in inputs {
            self.recorder.record_input(self.now, &input);
            self.replica.handle(self.now, input);
        }
        let outputs = self.replica.flush(self.now);
        self.recorder.flush(self.now, &outputs);
        self.execute(outputs);
    }

    fn token(&mut self) -> RequestToken {
        self.last_token += 1;
        RequestToken::new(self.last_token)
    }

    fn propose(&mut self, command: Command) -> ReplicaInput {
        let request = CommandRequest { origin: RequestOrigin::default(), time: self.now, command };
        ReplicaInput::Propose { token: self.token(), request }
    }

    fn run_workload(&mut self, rounds: u32) {
        let grant = Command::LeaseGrant { id: LeaseId::new(9), ttl: Duration::from_secs(2) };
        let (grant, token) = (self.propose(grant), self.token());
        let watch = WatchId::new(1);
        let (keyspace, range) = (SYNOD, KeyRange::all());
        let open = ReplicaInput::WatchOpen { token, watch, keyspace, range, from: None, credit: 3 };
        self.step(vec![grant, open]);
        for n in 0..rounds {
            let puts = (0..n % 4 + 1).map(|m| put(&format!("k{m}"), &n.to_string()));
            let mut inputs: Vec<ReplicaInput> = puts.map(|command| self.propose(command)).collect();
            let request = RangeRequest::new(SYNOD, KeyRange::all());
            let consistency = ReadConsistency::Linearizable;
            inputs.push(ReplicaInput::Read { token: self.token(), request, consistency });
            self.step(inputs);
        }
        let mut txn = Txn::default();
        for _ in 0..40 {
            txn = Txn::new(vec![Op::Txn(txn)]);
        }
        let too_deeply_nested = self.propose(Command::Txn(txn));
        let token = self.token();
        self.step(vec![too_deeply_nested, ReplicaInput::Snapshot { token }]);
        self.now = self.now + Duration::from_secs(3);
        self.step(vec![ReplicaInput::Timeout]);
        assert_eq!(self.replica.keyspaces().leases().count(), 0);
    }
}

const LARGE_LIMIT: usize = 1 << 20;

#[test]
fn complete_recording_replays_to_same_state() {
    let mut node = RecordedReplica::open(ModelDisk::new(), LARGE_LIMIT);
    node.run_workload(60);
    let restarted = RecordedReplica::open(node.disk.clone(), LARGE_LIMIT);
    for mut node in [node, restarted] {
        node.run_workload(20);
        let recording =
            FlightRecording::read(&node.recorder.recording()).expect("decode recording");
        assert!(recording.is_replayable());
        assert_eq!(recording.opened_with().0, &sole_voter());
        let mut steps = 0;
        let replayed = recording.replay(|_, _, _| steps += 1).expect("reopen replica");
        let replayed = replayed.expect("replay does not diverge");
        assert_eq!(steps, recording.steps().len());
        assert_eq!(replayed.keyspaces().digest(), node.replica.keyspaces().digest());
        assert_eq!(replayed.applied_position(), node.replica.applied_position());
    }
}

#[test]
fn replays_startup_after_failed_sync() {
    let mut node = RecordedReplica::open(ModelDisk::new(), LARGE_LIMIT);
    node.run_workload(30);
    let late = node.propose(put("late", "1"));
    node.replica.handle(node.now, late);
    let outputs = node.replica.flush(node.now);
    let (mut disk, mut unsynced) = (node.disk, None);
    for output in outputs {
        let ReplicaOutput::Disk(job) = output else { continue };
        for op in &job.ops {
            match op {
                // The page cache keeps the data despite the failed sync.
                DiskOp::Sync { file } => {
                    disk.fail_sync(*file, SyncFailureMode::Kept, |_| false);
                    unsynced = Some(*file);
                }
                op => disk.execute(op),
            }
        }
    }
    let mut restarted = RecordedReplica::open(disk, LARGE_LIMIT);
    restarted.run_workload(1);
    assert_eq!(restarted.replica.recovery_report().unsynced_files, Vec::from_iter(unsynced));
    let recording =
        FlightRecording::read(&restarted.recorder.recording()).expect("decode recording");
    let replayed = recording.replay(|_, _, _| ()).expect("reopen replica");
    let replayed = replayed.expect("replay does not diverge");
    assert_eq!(replayed.keyspaces().digest(), restarted.replica.keyspaces().digest());
}

#[test]
fn replay_reports_divergence() {
    let mut node = RecordedReplica::open(ModelDisk::new(), LARGE_LIMIT);
    node.run_workload(5);
    // Record outputs that the replica did not produce.
    let input = node.propose(put("a", "b"));
    node.recorder.record_input(node.now, &input);
    node.recorder.flush(node.now, &[]);
    let recording = FlightRecording::read(&node.recorder.recording()).expect("decode recording");
    let step = recording.steps().len() - 1;
    let replayed = recording.replay(|_, _, _| ()).expect("reopen replica");
    assert_eq!(replayed.err(), Some(ReplayDivergence { step }));
}

#[test]
fn full_recorder_drops_oldest_steps() {
    let mut node = RecordedReplica::open(ModelDisk::new(), 10_000);
    node.run_workload(200);
    let bytes = node.recorder.recording();
    assert!(bytes.len() < 11_000, "{} bytes", bytes.len());
    let recording = FlightRecording::read(&bytes).expect("decode recording");
    assert!(!recording.is_replayable() && recording.dropped_steps() > 0);
    let (_, last) =
        recording.steps().iter().rev().find_map(|step| step.inputs.last()).expect("one");
    assert!(matches!(last, ReplicaInput::DiskDone { .. } | ReplicaInput::Timeout), "{last:?}");

    // A disk image over the limit is omitted.
    let mut restarted = RecordedReplica::open(node.disk.clone(), 1000);
    restarted.run_workload(1);
    let recording =
        FlightRecording::read(&restarted.recorder.recording()).expect("decode recording");
    assert!(!recording.is_replayable());
}

#[test]
fn rejects_corrupt_recording() {
    let mut node = RecordedReplica::open(ModelDisk::new(), LARGE_LIMIT);
    node.run_workload(1);
    let bytes = node.recorder.recording();
    assert!(FlightRecording::has_magic(&bytes));
    for offset in 0..bytes.len() {
        let mut corrupt = bytes.clone();
        corrupt[offset] ^= 16;
        assert!(FlightRecording::read(&corrupt).is_err(), "byte {offset}");
        assert!(FlightRecording::read(&bytes[..offset]).is_err(), "cut at {offset}");
    }
}

fn sample_inputs() -> Vec<ReplicaInput> {
    let (token, watch) = (RequestToken::new(1), WatchId::new(2));
    let member = MemberId::new(3);
    let lease = LeaseId::new(4);
    let changes = [
        MembershipChange::AddLearner(member),
        MembershipChange::Promote(member),
        MembershipChange::Remove(member),
        MembershipChange::Replace { voters: vec![member, MemberId::new(9)] },
    ];
    let outcome = AppendOutcome::Mismatch {
        prev: LogIndex::new(5),
        hint: LogPosition::new(Term::new(6), LogIndex::new(7)),
        has_lost_entries: true,
    };
    let body = MessageBody::AppendResponse { outcome, round: 8 };
    let request = CommandRequest {
        origin: RequestOrigin::default(),
        time: Time::from_nanos(9),
        command: put("key", "value"),
    };
    let range = RangeRequest::new(SYNOD, KeyRange::prefix("a"));
    let mut inputs: Vec<ReplicaInput> = changes
        .into_iter()
        .map(|change| ReplicaInput::ChangeMembership { token, change })
        .collect();
    inputs.extend([
        ReplicaInput::DiskDone { lane: DiskLane::Log, ticket: Ticket::new(10) },
        ReplicaInput::DiskDone { lane: DiskLane::Snapshot, ticket: Ticket::new(11) },
        ReplicaInput::DiskFailed { reason: "gone".into() },
        ReplicaInput::DiskRead { ticket: Ticket::new(12), bytes: None },
        ReplicaInput::DiskRead { ticket: Ticket::new(13), bytes: Some(Bytes::from("bytes")) },
        ReplicaInput::LeaseKeepAlive { token, lease },
        ReplicaInput::LeaseKeys { token, lease },
        ReplicaInput::LeaseList { token },
        ReplicaInput::LeaseStatus { token, lease },
        ReplicaInput::Propose { token, request },
        ReplicaInput::Read {
            token,
            request: range.clone(),
            consistency: ReadConsistency::Linearizable,
        },
        ReplicaInput::Read { token, request: range, consistency: ReadConsistency::Serializable },
        ReplicaInput::ReadRecords {
            token,
            keyspace: SYNOD,
            selector: RecordSelector::After(Position::new(18)),
            bytes_max: 19,
            consistency: ReadConsistency::Linearizable,
        },
        ReplicaInput::ReadRecords {
            token,
            keyspace: SYNOD,
            selector: RecordSelector::BackwardFrom(Position::new(20)),
            bytes_max: 21,
            consistency: ReadConsistency::Serializable,
        },
        ReplicaInput::ReadRecords {
            token,
            keyspace: SYNOD,
            selector: RecordSelector::Last("stream".into()),
            bytes_max: 22,
            consistency: ReadConsistency::Serializable,
        },
        ReplicaInput::Receive { from: member, message: RaftMessage { term: Term::new(14), body } },
        ReplicaInput::Snapshot { token },
        ReplicaInput::Timeout,
        ReplicaInput::TransferLeadership { token, to: Some(member) },
        ReplicaInput::TransferLeadership { token, to: None },
        ReplicaInput::WatchClose { watch },
        ReplicaInput::WatchCredit { watch, batches: 15 },
        ReplicaInput::WatchOpen {
            token,
            watch,
            keyspace: KeyspaceId::new(16),
            range: KeyRange::key("k"),
            from: Some(Revision::new(17)),
            credit: 18,
        },
    ]);
    inputs
}

#[test]
fn inputs_round_trip() {
    let disk = ModelDisk::new();
    let image = DiskImage(&disk);
    let record_file_bytes = ReplicaOptions::default().record_file_bytes;
    let options = ReplicaOptions { record_file_bytes, ..small_options() };
    let mut recorder =
        FlightRecorder::new(LARGE_LIMIT, seconds(1), &options, &sole_voter(), 7, &image);
    for input in sample_inputs() {
        recorder.record_input(seconds(2), &input);
    }
    recorder.flush(seconds(3), &[]);
    let recording = FlightRecording::read(&recorder.recording()).expect("decode recording");
    let [step] = recording.steps() else { panic!("one step") };
    let read: Vec<ReplicaInput> = step.inputs.iter().map(|(_, input)| input.clone()).collect();
    assert_eq!(read, sample_inputs());
    assert!(step.inputs.iter().all(|(time, _)| *time == seconds(2)));
    assert_eq!(step.flushed_at, seconds(3));
    assert_eq!(format!("{:?}", recording.opened_with().1), format!("{options:?}"));
}
