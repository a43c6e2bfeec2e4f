//! A test fixture that drives one replica and its disk step by step.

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
    MachineOpenError, MachineResponse, MachineWarning, Membership, ReadConsistency, Replica,
    ReplicaInput, ReplicaOptions, ReplicaOutput, ReplicaOutputs, RequestToken, StoreIdentity,
    WatchId,
};
use synod_wal::{DiskOp, FileName, FrameCodec, FrameKind, ModelDisk};

/// The default keyspace.
pub(crate) const SYNOD: KeyspaceId = KeyspaceId::new(1);

pub(crate) const IDENTITY: StoreIdentity =
    StoreIdentity { cluster: ClusterId::new(0xc1), member: MemberId::new(1) };

/// Returns the bootstrap configuration of a one-member cluster.
pub(crate) fn sole_voter() -> BootstrapConfig {
    BootstrapConfig { identity: IDENTITY, membership: Membership::new([IDENTITY.member]) }
}

/// Returns options with small sizes, so that a short run spans several segments, snapshots and
/// chunks.
pub(crate) fn small_options() -> ReplicaOptions {
    ReplicaOptions {
        group: GroupId::new(1),
        segment_bytes: 2048,
        record_file_bytes: 1500,
        snapshot_after_bytes: 4096,
        snapshot_chunk_bytes: 300,
        pending_bytes_max: 64 << 10,
        request_bytes_max: 32 << 10,
        ..ReplicaOptions::default()
    }
}

/// Like [`small_options`], without automatic snapshots.
pub(crate) fn without_snapshots() -> ReplicaOptions {
    ReplicaOptions { snapshot_after_bytes: u64::MAX, ..small_options() }
}

pub(crate) fn seconds(seconds: u64) -> Time {
    Time::ZERO + Duration::from_secs(seconds)
}

/// Lets a replica read a model disk at startup.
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

/// A replica, its disk, and its collected outputs.
#[derive(Debug)]
pub(crate) struct ReplicaFixture {
    pub(crate) now: Time,
    pub(crate) options: ReplicaOptions,
    pub(crate) replica: Replica,
    pub(crate) disk: ModelDisk,
    log_jobs: VecDeque<QueuedDiskJob>,
    snapshot_jobs: VecDeque<QueuedDiskJob>,
    reads: VecDeque<ReplicaInput>,
    pub(crate) bytes_read: usize,
    pub(crate) replies: BTreeMap<RequestToken, Result<MachineResponse, Error>>,
    pub(crate) watch_batches: Vec<(WatchId, Vec<Arc<Event>>, Revision)>,
    pub(crate) watch_errors: Vec<(WatchId, Error)>,
    /// Notifications of new records: the keyspace and its last position.
    pub(crate) record_notifications: Vec<(KeyspaceId, Position)>,
    pub(crate) halted: Option<String>,
    pub(crate) warnings: Vec<MachineWarning>,
    /// The disk size in bytes.
    pub(crate) disk_capacity: usize,
    last_token: u64,
    /// All requests written to the log.
    pub(crate) entries: BTreeMap<LogIndex, CommandRequest>,
}

#[derive(Debug)]
struct QueuedDiskJob {
    lane: DiskLane,
    ticket: synod_base::Ticket,
    ops: VecDeque<DiskOp>,
}

thread_local! {
    static OPEN_COUNT: Cell<u64> = const { Cell::new(0) };
}

impl ReplicaFixture {
    pub(crate) fn new(options: ReplicaOptions) -> Self {
        Self::open(options, ModelDisk::new(), seconds(1)).expect("an empty directory opens")
    }

    pub(crate) fn open(
        options: ReplicaOptions,
        disk: ModelDisk,
        now: Time,
    ) -> Result<Self, MachineOpenError> {
        // `Replica::open` requires a different seed on every call.
        let seed = OPEN_COUNT.with(|opened| opened.replace(opened.get() + 1));
        let (replica, outputs) =
            Replica::open(now, options, sole_voter(), seed, &DiskImage(&disk))?;
        let mut node = Self {
            now,
            options,
            replica,
            disk,
            log_jobs: VecDeque::new(),
            snapshot_jobs: VecDeque::new(),
            reads: VecDeque::new(),
            bytes_read: 0,
            replies: BTreeMap::new(),
            watch_batches: Vec::new(),
            watch_errors: Vec::new(),
            record_notifications: Vec::new(),
            halted: None,
            warnings: Vec::new(),
            disk_capacity: usize::MAX,
            last_token: 0,
            entries: BTreeMap::new(),
        };
        node.on_outputs(outputs);
        Ok(node)
    }

    /// Restarts from the disk, keeping the items of `entries` that the new replica recovered.
    pub(crate) fn reopen(self) -> Result<Self, MachineOpenError> {
        let mut entries = self.entries;
        let last_token = self.last_token;
        let mut node = Self::open(self.options, self.disk, self.now)?;
        node.last_token = last_token;
        let last = node.replica.status().last.index;
        entries.retain(|index, _| *index <= last);
        entries.append(&mut node.entries);
        node.entries = entries;
        Ok(node)
    }

    /// Opens a second replica on `disk` and finishes its disk jobs. Leaves this replica unchanged.
    pub(crate) fn fork(&self, disk: ModelDisk) -> Result<Self, MachineOpenError> {
        let mut fork = Self::open(self.options, disk, self.now)?;
        fork.last_token = self.last_token;
        let last = fork.replica.status().last.index;
        for (index, request) in self.entries.range(..=last) {
            fork.entries.entry(*index).or_insert_with(|| request.clone());
        }
        fork.finish_jobs();
        Ok(fork)
    }

    pub(crate) fn step(&mut self, input: ReplicaInput) {
        let outputs = self.replica.step(self.now, input);
        self.on_outputs(outputs);
    }

    pub(crate) fn token(&mut self) -> RequestToken {
        self.last_token += 1;
        RequestToken::new(self.last_token)
    }

    /// Proposes a command with a new token. The token is also stored as the signature, to identify
    /// the entry.
    pub(crate) fn propose(&mut self, command: Command) -> RequestToken {
        let token = self.token();
        let signature = Some(Bytes::from(&token.get().to_le_bytes()));
        let origin = RequestOrigin { signature, ..RequestOrigin::default() };
        let request = CommandRequest { origin, time: self.now, command };
        self.step(ReplicaInput::Propose { token, request });
        token
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> RequestToken {
        self.propose(put(key, value))
    }

    /// Proposes a command, finishes all disk jobs and returns the result.
    pub(crate) fn apply(&mut self, command: Command) -> Result<ApplyEffects, Error> {
        let token = self.propose(command);
        self.finish_jobs();
        match self.replies.remove(&token).expect("response exists once the disk is idle") {
            Ok(MachineResponse::Applied(applied)) => Ok(applied),
            Ok(other) => panic!("unexpected response to a proposal: {other:?}"),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn grant_lease(&mut self, id: u64, ttl: u64) -> LeaseId {
        let command = Command::LeaseGrant { id: LeaseId::new(id), ttl: Duration::from_secs(ttl) };
        match self.apply(command).expect("granted").outcome {
            CommandOutcome::LeaseGranted(lease) => lease.id,
            other => panic!("unexpected outcome of a lease grant: {other:?}"),
        }
    }

    pub(crate) fn read(&mut self, key: &str) -> RequestToken {
        let token = self.token();
        let request = RangeRequest::new(SYNOD, KeyRange::key(key));
        self.step(ReplicaInput::Read {
            token,
            request,
            consistency: ReadConsistency::Linearizable,
        });
        token
    }

    /// Finishes all disk jobs and reads `key`.
    pub(crate) fn value(&mut self, key: &str) -> Option<String> {
        self.finish_jobs();
        let token = self.read(key);
        match self.replies.remove(&token) {
            Some(Ok(MachineResponse::Range(range))) => {
                range.kvs.first().map(|kv| kv.value.to_text_lossy())
            }
            other => panic!("unexpected response to a read: {other:?}"),
        }
    }

    /// Reads one page of records, completing any disk reads.
    pub(crate) fn records(
        &mut self,
        selector: RecordSelector,
        bytes_max: usize,
    ) -> (Vec<StoredRecord>, Position) {
        let (token, consistency) = (self.token(), ReadConsistency::Linearizable);
        let keyspace = SYNOD;
        self.step(ReplicaInput::ReadRecords { token, keyspace, selector, bytes_max, consistency });
        self.finish_reads();
        match self.replies.remove(&token) {
            Some(Ok(MachineResponse::Records { records, next, .. })) => {
                (records.iter().map(|record| (**record).clone()).collect(), next)
            }
            other => panic!("unexpected response to a record read: {other:?}"),
        }
    }

    pub(crate) fn finish_reads(&mut self) {
        while let Some(read) = self.reads.pop_front() {
            self.step(read);
        }
    }

    pub(crate) fn snapshot(&mut self) -> RequestToken {
        let token = self.token();
        self.step(ReplicaInput::Snapshot { token });
        token
    }

    /// Returns whether `lane` has pending disk jobs.
    pub(crate) fn has_work(&self, lane: DiskLane) -> bool {
        !self.jobs(lane).is_empty()
    }

    fn jobs(&self, lane: DiskLane) -> &VecDeque<QueuedDiskJob> {
        match lane {
            DiskLane::Log => &self.log_jobs,
            DiskLane::Snapshot => &self.snapshot_jobs,
        }
    }

    /// Executes one disk operation in `lane`, and reports the job's completion after its last one.
    pub(crate) fn disk_step(&mut self, lane: DiskLane) {
        let jobs = match lane {
            DiskLane::Log => &mut self.log_jobs,
            DiskLane::Snapshot => &mut self.snapshot_jobs,
        };
        let Some(job) = jobs.front_mut() else { return };
        if let Some(op) = job.ops.pop_front()
            && let Err(failure) = execute(&mut self.disk, &op, self.disk_capacity)
        {
            let ticket = jobs.pop_front().expect("queue is not empty").ticket;
            return self.step(match lane {
                DiskLane::Log => ReplicaInput::DiskFailed { reason: failure.reason },
                DiskLane::Snapshot => ReplicaInput::SnapshotFailed { ticket, failure },
            });
        }
        if job.ops.is_empty() {
            let job = jobs.pop_front().expect("queue is not empty");
            self.step(ReplicaInput::DiskDone { lane: job.lane, ticket: job.ticket });
        }
    }

    /// Executes the next job of the lane.
    pub(crate) fn disk_job(&mut self, lane: DiskLane) {
        for _ in 0..self.next_ops(lane).len().max(1) {
            self.disk_step(lane);
        }
    }

    /// Returns the operations of the next job in `lane`.
    pub(crate) fn next_ops(&self, lane: DiskLane) -> Vec<DiskOp> {
        self.jobs(lane).front().map(|job| job.ops.iter().cloned().collect()).unwrap_or_default()
    }

    /// Removes the next snapshot job without executing it.
    pub(crate) fn pop_snapshot_job(&mut self) -> Option<synod_base::Ticket> {
        self.snapshot_jobs.pop_front().map(|job| job.ticket)
    }

    /// Executes disk jobs until both lanes are idle.
    pub(crate) fn finish_jobs(&mut self) {
        while self.has_work(DiskLane::Log) || self.has_work(DiskLane::Snapshot) {
            self.disk_step(DiskLane::Log);
            self.disk_step(DiskLane::Snapshot);
        }
    }

    /// Advances time to the replica's next timeout and fires it.
    pub(crate) fn run_timeout(&mut self) {
        self.now = self.replica.next_timeout().expect("a timer is set").max(self.now);
        self.step(ReplicaInput::Timeout);
    }

    /// Applies the entries up to `index` to an empty state. Returns that state and each proposal's
    /// result by token.
    pub(crate) fn replay(
        &self,
        index: LogIndex,
    ) -> (Keyspaces, BTreeMap<u64, Result<ApplyEffects, synod_keyspace::Error>>) {
        let mut keyspaces = Keyspaces::new(synod_keyspace::KeyspacesConfig::default());
        let mut responses = BTreeMap::new();
        for (entry_index, request) in self.entries.range(..=index) {
            let response = keyspaces.apply(*entry_index, request);
            if let Some(signature) = &request.origin.signature {
                let token = decode_all(signature).expect("signed with a number");
                responses.insert(token, response);
            }
        }
        (keyspaces, responses)
    }

    fn on_outputs(&mut self, outputs: ReplicaOutputs) {
        for output in outputs {
            match output {
                ReplicaOutput::Disk(DiskJob { lane, ticket, ops }) => {
                    if lane == DiskLane::Log {
                        ops.iter().for_each(|op| self.record_entries(op));
                    }
                    let job = QueuedDiskJob { lane, ticket, ops: ops.into() };
                    match lane {
                        DiskLane::Log => self.log_jobs.push_back(job),
                        DiskLane::Snapshot => self.snapshot_jobs.push_back(job),
                    }
                }
                ReplicaOutput::DiskRead { ticket, file, offset, len } => {
                    self.bytes_read += len;
                    let bytes = self.disk.read(file, offset, len).map(Bytes::from);
                    self.reads.push_back(ReplicaInput::DiskRead { ticket, bytes });
                }
                ReplicaOutput::RecordsAppended { keyspace, last } => {
                    self.record_notifications.push((keyspace, last));
                }
                ReplicaOutput::Halt { reason } => self.halted = Some(reason),
                ReplicaOutput::Reply { token, result } => {
                    let earlier = self.replies.insert(token, result);
                    assert!(earlier.is_none(), "{token:?} got two responses");
                }
                ReplicaOutput::Send { message, .. } => panic!("a sole member sent {message:?}"),
                ReplicaOutput::Warn(warning) => self.warnings.push(warning),
                ReplicaOutput::WatchBatch { watch, events, revision } => {
                    self.watch_batches.push((watch, events, revision));
                }
                ReplicaOutput::WatchEnded { watch, error } => {
                    self.watch_errors.push((watch, error));
                }
            }
        }
    }

    fn record_entries(&mut self, op: &DiskOp) {
        let DiskOp::Write { file: FileName::Segment { sequence, .. }, offset, bytes } = op else {
            return;
        };
        let codec = FrameCodec::segment(IDENTITY.cluster, *sequence);
        let mut cursor = 0;
        while cursor < bytes.len()
            && let Ok(frame) = codec.decode(&bytes[cursor..], offset + cursor as u64)
        {
            cursor += frame.end;
            if frame.head.kind == FrameKind::Entry {
                let payload = decode_all(frame.payload).expect("an entry is a payload");
                self.entries.insert(frame.head.index, decode_request(&payload));
            }
        }
    }
}

/// Executes an operation on a disk of `capacity` bytes.
pub(crate) fn execute(
    disk: &mut ModelDisk,
    op: &DiskOp,
    capacity: usize,
) -> Result<(), DiskJobFailure> {
    if let DiskOp::Write { file, offset, bytes } = op {
        let len = |file| disk.len(file).unwrap_or(0);
        let end = usize::try_from(*offset).expect("fits in usize") + bytes.len();
        let used: usize = disk.files().into_iter().map(len).sum();
        if end > len(*file) && used + end - len(*file) > capacity {
            let reason = format!("{file}: no space left");
            return Err(DiskJobFailure { file: Some(*file), is_full: true, reason });
        }
    }
    disk.execute(op);
    Ok(())
}

/// Returns all records in the disk's record files, in order.
pub(crate) fn stored_records(disk: &ModelDisk) -> Vec<StoredRecord> {
    let mut stored = Vec::new();
    for file in disk.files() {
        let FileName::Records { keyspace, first } = file else { continue };
        let (codec, bytes) = (FrameCodec::records(keyspace, first), disk.content(file));
        let (bytes, mut cursor) = (bytes.expect("read record file"), 0);
        while cursor < bytes.len() {
            let frame = codec.decode(&bytes[cursor..], cursor as u64).expect("decode frame");
            cursor += frame.end;
            if frame.head.kind != FrameKind::Record {
                continue;
            }
            stored.push(StoredRecord::decode(keyspace, frame.payload).expect("a record"));
        }
    }
    stored
}

/// Returns a command that appends a record to `stream`.
pub(crate) fn append(stream: &str, body: &str) -> Command {
    let record = StreamRecord { kind: "said".into(), body: body.into(), ..StreamRecord::default() };
    Command::Txn(Txn::new(vec![Op::Append(Append::new(SYNOD, stream, vec![record]))]))
}

/// Returns the request that an entry applies to the state.
pub(crate) fn decode_request(payload: &EntryPayload) -> CommandRequest {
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
