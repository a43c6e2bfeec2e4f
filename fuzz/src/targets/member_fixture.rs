//! Runs a member briefly to produce valid data files and a flight recording.

use std::sync::LazyLock;
use std::time::Duration;

use synod_base::{ClusterId, GroupId, KeyspaceId, LeaseId, MemberId, Revision, Time};
use synod_keyspace::{
    Command, CommandRequest, KeyRange, Op, Put, RangeRequest, RequestOrigin, Txn,
};
use synod_replica::{
    BootstrapConfig, DirectoryImage, FlightRecorder, ImageReadError, Membership, ReadConsistency,
    Replica, ReplicaInput, ReplicaOptions, ReplicaOutput, RequestToken, StoreIdentity,
};
use synod_wal::{FileName, ModelDisk};

pub(super) const CLUSTER: ClusterId = ClusterId::new(0xc1);

#[derive(Clone)]
pub(super) struct FixtureFiles(pub(super) Vec<(FileName, Vec<u8>)>);

impl DirectoryImage for FixtureFiles {
    fn files(&self) -> Vec<FileName> {
        self.0.iter().map(|(file, _)| *file).collect()
    }

    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError> {
        let found = self.0.iter().find(|(name, _)| *name == file);
        let bytes = &found.expect("only files that are listed are read").1;
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
        Ok(bytes[start..start.saturating_add(len).min(bytes.len())].to_vec())
    }
}

pub(super) struct MemberFixture {
    pub(super) files: FixtureFiles,
    pub(super) recording: Vec<u8>,
}

/// Returns options with small sizes, so that the run creates several segments and snapshots.
pub(super) fn options() -> ReplicaOptions {
    ReplicaOptions {
        group: GroupId::new(1),
        segment_bytes: 2048,
        snapshot_after_bytes: 3000,
        snapshot_chunk_bytes: 300,
        ..ReplicaOptions::default()
    }
}

pub(super) fn bootstrap() -> BootstrapConfig {
    let member = MemberId::new(1);
    let identity = StoreIdentity { cluster: CLUSTER, member };
    BootstrapConfig { identity, membership: Membership::new([member]) }
}

/// Returns a representative mix of commands.
pub(super) fn commands() -> Vec<Command> {
    let synod = KeyspaceId::new(1);
    let put = |key: &str| Op::Put(Put::new(synod, key, "value"));
    let lease = LeaseId::new(7);
    let leased = Op::Put(Put::new(synod, "leased", "value").with_lease(lease));
    let range = Op::Range(RangeRequest::new(synod, KeyRange::prefix("k")));
    let delete = Op::Delete(synod_keyspace::DeleteRange::new(synod, KeyRange::key("key")));
    let nested = Op::Txn(Txn::new(vec![put("nested"), range]));
    vec![
        Command::CreateKeyspace { name: "other".into(), quota_bytes: 1 << 20 },
        Command::LeaseGrant { id: lease, ttl: Duration::from_secs(9) },
        Command::Txn(Txn::new(vec![put("key")])),
        Command::Txn(Txn::new(vec![leased, nested])),
        Command::Txn(Txn::new(vec![delete])),
        Command::Compact { keyspace: synod, revision: Revision::new(3) },
        Command::SessionOpen,
        Command::LeaseRevoke { id: lease },
        Command::Noop,
        Command::SkipRevisions { keyspace: synod, past: Revision::new(40) },
    ]
}

/// Returns the commands wrapped as log entries.
pub(super) fn requests() -> impl Iterator<Item = CommandRequest> {
    let request =
        |command| CommandRequest { origin: RequestOrigin::default(), time: Time::ZERO, command };
    commands().into_iter().map(request)
}

pub(super) static FIXTURE: LazyLock<MemberFixture> = LazyLock::new(|| {
    let (mut disk, empty) = (ModelDisk::new(), FixtureFiles(Vec::new()));
    let mut now = Time::ZERO + Duration::from_secs(1);
    let mut recorder = FlightRecorder::new(1 << 20, now, &options(), &bootstrap(), 7, &empty);
    let (mut replica, outputs) =
        Replica::open(now, options(), bootstrap(), 7, &empty).expect("an empty directory opens");
    recorder.record_open(now, &replica, &outputs);
    let (mut pending, mut request_count) = (run_disk_jobs(&mut disk, outputs), 0);
    let mut requests = (0..8).flat_map(|_| requests());
    loop {
        if pending.is_empty() {
            let Some(request) = requests.next() else { break };
            request_count += 1;
            pending
                .push(ReplicaInput::Propose { token: RequestToken::new(request_count), request });
            let request = RangeRequest::new(KeyspaceId::new(1), KeyRange::all());
            let (token, consistency) =
                (RequestToken::new(1000 + request_count), ReadConsistency::Linearizable);
            pending.push(ReplicaInput::Read { token, request, consistency });
        }
        now = now + Duration::from_millis(1);
        for input in pending.drain(..) {
            recorder.record_input(now, &input);
            replica.handle(now, input);
        }
        let outputs = replica.flush(now);
        recorder.flush(now, &outputs);
        pending = run_disk_jobs(&mut disk, outputs);
    }
    let content = |file| (file, disk.content(file).expect("the file exists"));
    let files = FixtureFiles(disk.files().into_iter().map(content).collect());
    MemberFixture { files, recording: recorder.recording() }
});

/// Executes the disk jobs in `outputs`, and returns their completions.
fn run_disk_jobs(disk: &mut ModelDisk, outputs: Vec<ReplicaOutput>) -> Vec<ReplicaInput> {
    let mut completions = Vec::new();
    for output in outputs {
        if let ReplicaOutput::Disk(job) = output {
            job.ops.iter().for_each(|op| disk.execute(op));
            completions.push(ReplicaInput::DiskDone { lane: job.lane, ticket: job.ticket });
        }
    }
    completions
}
