//! A replica with its disk, driven step by step.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use synod_base::{Bytes, ClusterId, GroupId, KeyspaceId, LeaseId, LogIndex, MemberId, Revision};
use synod_base::{Position, Time, decode_all};
use synod_keyspace::{
    Append, ApplyEffects, Command, CommandOutcome, CommandRequest, Event, KeyRange, Keyspaces, Op,
    Put, RangeRequest, RecordSelector, RequestOrigin, StoredRecord, StreamRecord, Txn,
};
use synod_raft::EntryPayload;
use synod_replica::{
    BootstrapConfig, DirectoryImage, DiskJob, DiskJobFailure, DiskLane, Error, ImageReadError,
    Input, MachineOpenError, MachineResponse, MachineWarning, Membership, Options, Output, Outputs,
    ReadConsistency, Replica, RequestToken, StoreIdentity, WatchId,
};
use synod_wal::{DiskOp, FileName, FrameKind, FrameStream, ModelDisk};

pub(crate) const SYNOD: KeyspaceId = KeyspaceId::new(1);

pub(crate) const IDENTITY: StoreIdentity =
    StoreIdentity { cluster: ClusterId::new(0xc1), member: MemberId::new(1) };

/// A cluster of one.
pub(crate) fn fresh() -> BootstrapConfig {
    BootstrapConfig { identity: IDENTITY, membership: Membership::new([IDENTITY.member]) }
}

/// Small sizes, so that a short run crosses segments, snapshots and chunks.
pub(crate) fn small() -> Options {
    Options {
        group: GroupId::new(1),
        segment_bytes: 2048,
        record_file_bytes: 1500,
        snapshot_after_bytes: 4096,
        snapshot_chunk_bytes: 300,
        pending_bytes_max: 64 << 10,
        request_bytes_max: 32 << 10,
        ..Options::default()
    }
}

/// As [`small`], but snapshots are cut only when asked for.
pub(crate) fn without_snapshots() -> Options {
    Options { snapshot_after_bytes: u64::MAX, ..small() }
}

pub(crate) fn seconds(seconds: u64) -> Time {
    Time::ZERO + Duration::from_secs(seconds)
}

/// The model disk as the replica reads it.
pub(crate) struct DiskImage<'a>(pub(crate) &'a ModelDisk);

impl DirectoryImage for DiskImage<'_> {
    fn files(&self) -> Vec<FileName> {
        self.0.files()
    }

    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError> {
        let unreadable = || ImageReadError { file, reason: "bad".into(), is_corruption: true };
        self.0.read(file, offset, len).ok_or_else(unreadable)
    }

    fn is_on_disk(&self, file: FileName, offset: u64, bytes: &[u8]) -> bool {
        self.0.is_on_disk(file, offset, bytes.len())
    }
}

/// A replica, its disk, and everything it has said.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) now: Time,
    pub(crate) options: Options,
    pub(crate) replica: Replica,
    pub(crate) disk: ModelDisk,
    log_jobs: VecDeque<Job>,
    snapshot_jobs: VecDeque<Job>,
    reads: VecDeque<Input>,
    pub(crate) bytes_read: usize,
    pub(crate) replies: BTreeMap<RequestToken, Result<MachineResponse, Error>>,
    pub(crate) batches: Vec<(WatchId, Vec<Arc<Event>>, Revision)>,
    pub(crate) ended: Vec<(WatchId, Error)>,
    /// Which keyspaces had new records, and up to where.
    pub(crate) extended: Vec<(KeyspaceId, Position)>,
    pub(crate) halted: Option<String>,
    pub(crate) warnings: Vec<MachineWarning>,
    /// Bytes that the disk has for snapshots and the log.
    pub(crate) room: usize,
    last_token: u64,
    /// Everything that was written to the log.
    pub(crate) entries: BTreeMap<LogIndex, CommandRequest>,
}

#[derive(Debug)]
struct Job {
    lane: DiskLane,
    ticket: synod_base::Ticket,
    ops: VecDeque<DiskOp>,
}

thread_local! {
    static OPENED: Cell<u64> = const { Cell::new(0) };
}

impl World {
    pub(crate) fn new(options: Options) -> Self {
        Self::open(options, ModelDisk::new(), seconds(1)).expect("an empty directory opens")
    }

    pub(crate) fn open(
        options: Options,
        disk: ModelDisk,
        now: Time,
    ) -> Result<Self, MachineOpenError> {
        // Another one each time, as the replica asks for.
        let seed = OPENED.with(|opened| opened.replace(opened.get() + 1));
        let (replica, outputs) = Replica::open(now, options, fresh(), seed, &DiskImage(&disk))?;
        let mut world = Self {
            now,
            options,
            replica,
            disk,
            log_jobs: VecDeque::new(),
            snapshot_jobs: VecDeque::new(),
            reads: VecDeque::new(),
            bytes_read: 0,
            replies: BTreeMap::new(),
            batches: Vec::new(),
            ended: Vec::new(),
            extended: Vec::new(),
            halted: None,
            warnings: Vec::new(),
            room: usize::MAX,
            last_token: 0,
            entries: BTreeMap::new(),
        };
        world.on_outputs(outputs);
        Ok(world)
    }

    /// Starts again from what the disk holds. What the entries were is remembered as far as the
    /// new replica has them.
    pub(crate) fn reopen(self) -> Result<Self, MachineOpenError> {
        let mut entries = self.entries;
        let last_token = self.last_token;
        let mut world = Self::open(self.options, self.disk, self.now)?;
        world.last_token = last_token;
        let last = world.replica.status().last.index;
        entries.retain(|index, _| *index <= last);
        entries.append(&mut world.entries);
        world.entries = entries;
        Ok(world)
    }

    /// What this disk would give, once the disk is done after a start: this world goes on.
    pub(crate) fn fork(&self, disk: ModelDisk) -> Result<Self, MachineOpenError> {
        let mut fork = Self::open(self.options, disk, self.now)?;
        fork.last_token = self.last_token;
        let last = fork.replica.status().last.index;
        for (index, request) in self.entries.range(..=last) {
            fork.entries.entry(*index).or_insert_with(|| request.clone());
        }
        fork.settle();
        Ok(fork)
    }

    pub(crate) fn step(&mut self, input: Input) {
        let outputs = self.replica.step(self.now, input);
        self.on_outputs(outputs);
    }

    pub(crate) fn token(&mut self) -> RequestToken {
        self.last_token += 1;
        RequestToken::new(self.last_token)
    }

    /// Proposes a command under a new token, by which its entry can be told: it is the signature.
    pub(crate) fn propose(&mut self, command: Command) -> RequestToken {
        let token = self.token();
        let signature = Some(Bytes::from(&token.get().to_le_bytes()));
        let origin = RequestOrigin { signature, ..RequestOrigin::default() };
        let request = CommandRequest { origin, time: self.now, command };
        self.step(Input::Propose { token, request });
        token
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> RequestToken {
        self.propose(put(key, value))
    }

    /// Proposes and lets the disk finish.
    pub(crate) fn settled(&mut self, command: Command) -> Result<ApplyEffects, Error> {
        let token = self.propose(command);
        self.settle();
        match self.replies.remove(&token).expect("it is answered once the disk is done") {
            Ok(MachineResponse::Applied(applied)) => Ok(applied),
            Ok(other) => panic!("a proposal answered with {other:?}"),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn grant(&mut self, id: u64, ttl: u64) -> LeaseId {
        let command = Command::LeaseGrant { id: LeaseId::new(id), ttl: Duration::from_secs(ttl) };
        match self.settled(command).expect("granted").outcome {
            CommandOutcome::LeaseGranted(lease) => lease.id,
            other => panic!("a grant answered with {other:?}"),
        }
    }

    pub(crate) fn read(&mut self, key: &str) -> RequestToken {
        let token = self.token();
        let request = RangeRequest::new(SYNOD, KeyRange::key(key));
        self.step(Input::Read { token, request, consistency: ReadConsistency::Linearizable });
        token
    }

    /// The value of `key`, once the disk is done.
    pub(crate) fn value(&mut self, key: &str) -> Option<String> {
        self.settle();
        let token = self.read(key);
        match self.replies.remove(&token) {
            Some(Ok(MachineResponse::Range(range))) => {
                range.kvs.first().map(|kv| kv.value.to_text_lossy())
            }
            other => panic!("a read answered with {other:?}"),
        }
    }

    /// Reads records, and lets the disk have done so.
    pub(crate) fn records(
        &mut self,
        pick: RecordSelector,
        bytes_max: usize,
    ) -> (Vec<StoredRecord>, Position) {
        let (token, consistency) = (self.token(), ReadConsistency::Linearizable);
        let keyspace = SYNOD;
        self.step(Input::ReadRecords { token, keyspace, pick, bytes_max, consistency });
        self.settle_reads();
        match self.replies.remove(&token) {
            Some(Ok(MachineResponse::Records { records, next, .. })) => {
                (records.iter().map(|record| (**record).clone()).collect(), next)
            }
            other => panic!("records answered with {other:?}"),
        }
    }

    pub(crate) fn settle_reads(&mut self) {
        while let Some(read) = self.reads.pop_front() {
            self.step(read);
        }
    }

    pub(crate) fn snapshot(&mut self) -> RequestToken {
        let token = self.token();
        self.step(Input::Snapshot { token });
        token
    }

    /// Whether the disk has something to do in this lane.
    pub(crate) fn has_work(&self, lane: DiskLane) -> bool {
        !self.jobs(lane).is_empty()
    }

    fn jobs(&self, lane: DiskLane) -> &VecDeque<Job> {
        match lane {
            DiskLane::Log => &self.log_jobs,
            DiskLane::Snapshot => &self.snapshot_jobs,
        }
    }

    /// Executes one disk operation of the lane, and reports the job when it was its last.
    pub(crate) fn disk_step(&mut self, lane: DiskLane) {
        let jobs = match lane {
            DiskLane::Log => &mut self.log_jobs,
            DiskLane::Snapshot => &mut self.snapshot_jobs,
        };
        let Some(job) = jobs.front_mut() else { return };
        if let Some(op) = job.ops.pop_front()
            && let Err(failure) = execute(&mut self.disk, &op, self.room)
        {
            let ticket = jobs.pop_front().expect("there is one").ticket;
            return self.step(match lane {
                DiskLane::Log => Input::DiskFailed { reason: failure.reason },
                DiskLane::Snapshot => Input::SnapshotFailed { ticket, failure },
            });
        }
        if job.ops.is_empty() {
            let job = jobs.pop_front().expect("there is one");
            self.step(Input::DiskDone { lane: job.lane, ticket: job.ticket });
        }
    }

    /// Executes the next job of the lane.
    pub(crate) fn disk_job(&mut self, lane: DiskLane) {
        for _ in 0..self.next_ops(lane).len().max(1) {
            self.disk_step(lane);
        }
    }

    /// What the next job of the lane is to do.
    pub(crate) fn next_ops(&self, lane: DiskLane) -> Vec<DiskOp> {
        self.jobs(lane).front().map(|job| job.ops.iter().cloned().collect()).unwrap_or_default()
    }

    /// Takes the next job of the snapshots' lane away from the disk.
    pub(crate) fn next_snapshot_job(&mut self) -> Option<synod_base::Ticket> {
        self.snapshot_jobs.pop_front().map(|job| job.ticket)
    }

    /// Lets the disk finish everything.
    pub(crate) fn settle(&mut self) {
        while self.has_work(DiskLane::Log) || self.has_work(DiskLane::Snapshot) {
            self.disk_step(DiskLane::Log);
            self.disk_step(DiskLane::Snapshot);
        }
    }

    /// Moves time to the replica's next timeout and reports it.
    pub(crate) fn run_timeout(&mut self) {
        self.now = self.replica.next_timeout().expect("a timer runs").max(self.now);
        self.step(Input::Timeout);
    }

    /// The state that the entries up to `index` give, and the answer to each.
    pub(crate) fn replay(
        &self,
        index: LogIndex,
    ) -> (Keyspaces, BTreeMap<u64, Result<ApplyEffects, synod_keyspace::Error>>) {
        let mut keyspaces = Keyspaces::new(synod_keyspace::KeyspacesConfig::default());
        let mut answers = BTreeMap::new();
        for (at, request) in self.entries.range(..=index) {
            let answer = keyspaces.apply(*at, request);
            if let Some(signature) = &request.origin.signature {
                let token = decode_all(signature).expect("signed with a number");
                answers.insert(token, answer);
            }
        }
        (keyspaces, answers)
    }

    fn on_outputs(&mut self, outputs: Outputs) {
        for output in outputs {
            match output {
                Output::Disk(DiskJob { lane, ticket, ops }) => {
                    if lane == DiskLane::Log {
                        ops.iter().for_each(|op| self.note_entries(op));
                    }
                    let job = Job { lane, ticket, ops: ops.into() };
                    match lane {
                        DiskLane::Log => self.log_jobs.push_back(job),
                        DiskLane::Snapshot => self.snapshot_jobs.push_back(job),
                    }
                }
                Output::DiskRead { ticket, file, offset, len } => {
                    self.bytes_read += len;
                    let bytes = self.disk.read(file, offset, len).map(Bytes::from);
                    self.reads.push_back(Input::DiskRead { ticket, bytes });
                }
                Output::RecordsAppended { keyspace, last } => self.extended.push((keyspace, last)),
                Output::Halt { reason } => self.halted = Some(reason),
                Output::Reply { token, result } => {
                    let earlier = self.replies.insert(token, result);
                    assert!(earlier.is_none(), "{token:?} is answered twice");
                }
                Output::Send { message, .. } => panic!("nobody to tell {message:?}"),
                Output::Warn(warning) => self.warnings.push(warning),
                Output::WatchBatch { watch, events, revision } => {
                    self.batches.push((watch, events, revision));
                }
                Output::WatchEnded { watch, error } => self.ended.push((watch, error)),
            }
        }
    }

    fn note_entries(&mut self, op: &DiskOp) {
        let DiskOp::Write { file: FileName::Segment { sequence, .. }, offset, bytes } = op else {
            return;
        };
        let stream = FrameStream::segment(IDENTITY.cluster, *sequence);
        let mut at = 0;
        while at < bytes.len()
            && let Ok(frame) = stream.decode(&bytes[at..], offset + at as u64)
        {
            at += frame.end;
            if frame.head.kind == FrameKind::Entry {
                let payload = decode_all(frame.payload).expect("an entry is a payload");
                self.entries.insert(frame.head.index, request(&payload));
            }
        }
    }
}

/// Executes an operation on a disk that has room for so many bytes.
pub(crate) fn execute(
    disk: &mut ModelDisk,
    op: &DiskOp,
    room: usize,
) -> Result<(), DiskJobFailure> {
    if let DiskOp::Write { file, offset, bytes } = op {
        let len = |file| disk.len(file).unwrap_or(0);
        let end = usize::try_from(*offset).expect("short files") + bytes.len();
        let used: usize = disk.files().into_iter().map(len).sum();
        if end > len(*file) && used + end - len(*file) > room {
            let reason = format!("{file}: no space left");
            return Err(DiskJobFailure { file: Some(*file), is_full: true, reason });
        }
    }
    disk.execute(op);
    Ok(())
}

/// Every record in the files of a disk, in order.
pub(crate) fn stored(disk: &ModelDisk) -> Vec<StoredRecord> {
    let mut stored = Vec::new();
    for file in disk.files() {
        let FileName::Records { keyspace, first } = file else { continue };
        let (stream, bytes) = (FrameStream::records(keyspace, first), disk.content(file));
        let (bytes, mut at) = (bytes.expect("it can be read"), 0);
        while at < bytes.len() {
            let frame = stream.decode(&bytes[at..], at as u64).expect("nothing but records");
            at += frame.end;
            if frame.head.kind != FrameKind::Record {
                continue;
            }
            stored.push(StoredRecord::decode(keyspace, frame.payload).expect("a record"));
        }
    }
    stored
}

/// Appends a record to a stream.
pub(crate) fn append(stream: &str, body: &str) -> Command {
    let record = StreamRecord { kind: "said".into(), body: body.into(), ..StreamRecord::default() };
    Command::Txn(Txn::new(vec![Op::Append(Append::new(SYNOD, stream, vec![record]))]))
}

/// What an entry does to the state.
pub(crate) fn request(payload: &EntryPayload) -> CommandRequest {
    match payload {
        EntryPayload::Command(command) => {
            decode_all(&command.bytes).expect("a command is a request")
        }
        EntryPayload::Membership(_) | EntryPayload::Noop => CommandRequest {
            origin: RequestOrigin::default(),
            time: Time::ZERO,
            command: Command::Noop,
        },
    }
}

pub(crate) fn put(key: &str, value: &str) -> Command {
    Command::Txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, value))]))
}
