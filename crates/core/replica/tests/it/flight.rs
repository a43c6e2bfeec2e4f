//! The flight recorder: what was recorded can be done again, and a recording says when it can't.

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
    DiskLane, Divergence, FlightRecorder, Input, MembershipChange, Options, Output, RaftMessage,
    ReadConsistency, Recording, Replica, RequestToken, WatchId,
};
use synod_wal::{DiskOp, ModelDisk, Unwritten};

use crate::world::{DiskImage, SYNOD, fresh, put, seconds, small};

/// A replica on a disk that does everything at once, with a recorder beside it.
struct Flight {
    replica: Replica,
    recorder: FlightRecorder,
    disk: ModelDisk,
    now: Time,
    last_token: u64,
}

impl Flight {
    fn open(disk: ModelDisk, bytes_max: usize) -> Self {
        let (now, image) = (seconds(5), DiskImage(&disk));
        let mut recorder = FlightRecorder::new(bytes_max, now, &small(), &fresh(), 7, &image);
        let opened = Replica::open(now, small(), fresh(), 7, &image).expect("intact");
        let (replica, outputs) = opened;
        recorder.opened(now, &replica, &outputs);
        let mut flight = Self { replica, recorder, disk, now, last_token: 0 };
        flight.carry_out(outputs);
        flight
    }

    fn carry_out(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            if let Output::Disk(job) = output {
                job.ops.iter().for_each(|op| self.disk.execute(op));
                self.step(vec![Input::DiskDone { lane: job.lane, ticket: job.ticket }]);
            }
        }
    }

    fn step(&mut self, inputs: Vec<Input>) {
        self.now = self.now + Duration::from_millis(3);
        for input in inputs {
            self.recorder.take(self.now, &input);
            self.replica.take(self.now, input);
        }
        let outputs = self.replica.flush(self.now);
        self.recorder.flush(self.now, &outputs);
        self.carry_out(outputs);
    }

    fn token(&mut self) -> RequestToken {
        self.last_token += 1;
        RequestToken::new(self.last_token)
    }

    fn propose(&mut self, command: Command) -> Input {
        let request = CommandRequest { origin: RequestOrigin::default(), time: self.now, command };
        Input::Propose { token: self.token(), request }
    }

    fn live(&mut self, rounds: u32) {
        let grant = Command::LeaseGrant { id: LeaseId::new(9), ttl: Duration::from_secs(2) };
        let (grant, token) = (self.propose(grant), self.token());
        let watch = WatchId::new(1);
        let (keyspace, range) = (SYNOD, KeyRange::all());
        let open = Input::WatchOpen { token, watch, keyspace, range, from: None, credit: 3 };
        self.step(vec![grant, open]);
        for n in 0..rounds {
            let puts = (0..n % 4 + 1).map(|m| put(&format!("k{m}"), &n.to_string()));
            let mut inputs: Vec<Input> = puts.map(|command| self.propose(command)).collect();
            let request = RangeRequest::new(SYNOD, KeyRange::all());
            let consistency = ReadConsistency::Linearizable;
            inputs.push(Input::Read { token: self.token(), request, consistency });
            self.step(inputs);
        }
        let mut txn = Txn::default();
        for _ in 0..40 {
            txn = Txn::new(vec![Op::Txn(txn)]);
        }
        let unreadable = self.propose(Command::Txn(txn));
        let token = self.token();
        self.step(vec![unreadable, Input::Snapshot { token }]);
        self.now = self.now + Duration::from_secs(3);
        self.step(vec![Input::Timeout]);
        assert_eq!(self.replica.keyspaces().leases().count(), 0);
    }
}

const PLENTY: usize = 1 << 20;

#[test]
fn a_recording_that_reaches_back_is_replayed_to_the_same_state() {
    let mut flight = Flight::open(ModelDisk::new(), PLENTY);
    flight.live(60);
    let restarted = Flight::open(flight.disk.clone(), PLENTY);
    for mut flight in [flight, restarted] {
        flight.live(20);
        let recording = Recording::read(&flight.recorder.recording()).expect("whole");
        assert!(recording.is_replayable());
        assert_eq!(recording.opened_with().0, &fresh());
        let mut steps = 0;
        let replayed = recording.replay(|_, _, _| steps += 1).expect("it opens again");
        let replayed = replayed.expect("the same path");
        assert_eq!(steps, recording.steps().len());
        assert_eq!(replayed.keyspaces().digest(), flight.replica.keyspaces().digest());
        assert_eq!(replayed.applied_position(), flight.replica.applied_position());
    }
}

#[test]
fn a_start_that_copied_a_part_of_the_log_is_replayed() {
    let mut flight = Flight::open(ModelDisk::new(), PLENTY);
    flight.live(30);
    let late = flight.propose(put("late", "1"));
    flight.replica.take(flight.now, late);
    let outputs = flight.replica.flush(flight.now);
    let (mut disk, mut lacking) = (flight.disk, None);
    for output in outputs {
        let Output::Disk(job) = output else { continue };
        for op in &job.ops {
            match op {
                // The kernel goes on as if it had not failed.
                DiskOp::Sync { file } => {
                    disk.fail_sync(*file, Unwritten::Kept, |_| false);
                    lacking = Some(*file);
                }
                op => disk.execute(op),
            }
        }
    }
    let mut restarted = Flight::open(disk, PLENTY);
    restarted.live(1);
    assert_eq!(restarted.replica.recovery_report().copied, Vec::from_iter(lacking));
    let recording = Recording::read(&restarted.recorder.recording()).expect("whole");
    let replayed = recording.replay(|_, _, _| ()).expect("it opens again");
    let replayed = replayed.expect("the same path");
    assert_eq!(replayed.keyspaces().digest(), restarted.replica.keyspaces().digest());
}

#[test]
fn a_path_that_does_not_follow_from_the_inputs_is_told() {
    let mut flight = Flight::open(ModelDisk::new(), PLENTY);
    flight.live(5);
    // Something was done that the replica did not put out.
    let input = flight.propose(put("a", "b"));
    flight.recorder.take(flight.now, &input);
    flight.recorder.flush(flight.now, &[]);
    let recording = Recording::read(&flight.recorder.recording()).expect("whole");
    let step = recording.steps().len() - 1;
    let replayed = recording.replay(|_, _, _| ()).expect("it opens again");
    assert_eq!(replayed.err(), Some(Divergence { step }));
}

#[test]
fn a_full_recorder_keeps_the_newest_and_says_so() {
    let mut flight = Flight::open(ModelDisk::new(), 10_000);
    flight.live(200);
    let bytes = flight.recorder.recording();
    assert!(bytes.len() < 11_000, "{} bytes", bytes.len());
    let recording = Recording::read(&bytes).expect("whole");
    assert!(!recording.is_replayable() && recording.dropped() > 0);
    let (_, last) =
        recording.steps().iter().rev().find_map(|step| step.inputs.last()).expect("one");
    assert!(matches!(last, Input::DiskDone { .. } | Input::Timeout), "{last:?}");

    // A disk that holds more than the bound is left out.
    let mut restarted = Flight::open(flight.disk.clone(), 1000);
    restarted.live(1);
    let recording = Recording::read(&restarted.recorder.recording()).expect("whole");
    assert!(!recording.is_replayable());
}

#[test]
fn a_damaged_recording_is_refused() {
    let mut flight = Flight::open(ModelDisk::new(), PLENTY);
    flight.live(1);
    let bytes = flight.recorder.recording();
    assert!(Recording::is_one(&bytes));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 16;
        assert!(Recording::read(&damaged).is_err(), "byte {at}");
        assert!(Recording::read(&bytes[..at]).is_err(), "cut at {at}");
    }
}

/// One of each kind.
fn inputs() -> Vec<Input> {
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
    let mut inputs: Vec<Input> =
        changes.into_iter().map(|change| Input::ChangeMembership { token, change }).collect();
    inputs.extend([
        Input::DiskDone { lane: DiskLane::Log, ticket: Ticket::new(10) },
        Input::DiskDone { lane: DiskLane::Snapshot, ticket: Ticket::new(11) },
        Input::DiskFailed { reason: "gone".into() },
        Input::DiskRead { ticket: Ticket::new(12), bytes: None },
        Input::DiskRead { ticket: Ticket::new(13), bytes: Some(Bytes::from("bytes")) },
        Input::LeaseKeepAlive { token, lease },
        Input::LeaseKeys { token, lease },
        Input::LeaseList { token },
        Input::LeaseStatus { token, lease },
        Input::Propose { token, request },
        Input::Read { token, request: range.clone(), consistency: ReadConsistency::Linearizable },
        Input::Read { token, request: range, consistency: ReadConsistency::Serializable },
        Input::ReadRecords {
            token,
            keyspace: SYNOD,
            pick: RecordSelector::After(Position::new(18)),
            bytes_max: 19,
            consistency: ReadConsistency::Linearizable,
        },
        Input::ReadRecords {
            token,
            keyspace: SYNOD,
            pick: RecordSelector::BackwardFrom(Position::new(20)),
            bytes_max: 21,
            consistency: ReadConsistency::Serializable,
        },
        Input::ReadRecords {
            token,
            keyspace: SYNOD,
            pick: RecordSelector::Last("stream".into()),
            bytes_max: 22,
            consistency: ReadConsistency::Serializable,
        },
        Input::Receive { from: member, message: RaftMessage { term: Term::new(14), body } },
        Input::Snapshot { token },
        Input::Timeout,
        Input::TransferLeadership { token, to: Some(member) },
        Input::TransferLeadership { token, to: None },
        Input::WatchClose { watch },
        Input::WatchCredit { watch, batches: 15 },
        Input::WatchOpen {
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
fn every_input_reads_back_as_it_was() {
    let disk = ModelDisk::new();
    let image = DiskImage(&disk);
    let record_file_bytes = Options::default().record_file_bytes;
    let options = Options { record_file_bytes, ..small() };
    let mut recorder = FlightRecorder::new(PLENTY, seconds(1), &options, &fresh(), 7, &image);
    for input in inputs() {
        recorder.take(seconds(2), &input);
    }
    recorder.flush(seconds(3), &[]);
    let recording = Recording::read(&recorder.recording()).expect("whole");
    let [step] = recording.steps() else { panic!("one step") };
    let read: Vec<Input> = step.inputs.iter().map(|(_, input)| input.clone()).collect();
    assert_eq!(read, inputs());
    assert!(step.inputs.iter().all(|(at, _)| *at == seconds(2)));
    assert_eq!(step.flushed, seconds(3));
    assert_eq!(format!("{:?}", recording.opened_with().1), format!("{options:?}"));
}
