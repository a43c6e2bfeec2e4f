use synod_base::LogIndex;

use super::*;

const FILE: FileName = FileName::Snapshot(LogIndex::new(1));
const DRAFT: FileName = FileName::SnapshotDraft(LogIndex::new(1));

fn params() -> DiskParams {
    DiskParams { sync_min_us: 100, sync_mean_us: 0, slow_ppm: 0, capacity_bytes: 0 }
}

fn ctx_at(us: u64, params: &DiskParams) -> DriveContext<'_> {
    let now = Time::ZERO + Duration::from_micros(us);
    DriveContext { now, rngs: KeyedRngs::new(1), params, member: 1 }
}

fn write(offset: u64, byte: u8, len: usize) -> DiskOp {
    DiskOp::Write { file: FILE, offset, bytes: vec![byte; len] }
}

fn job(ticket: u64, ops: Vec<DiskOp>) -> DiskJob {
    DiskJob { lane: DiskLane::Log, ticket: Ticket::new(ticket), ops }
}

fn create() -> Vec<DiskOp> {
    vec![DiskOp::Create { file: FILE, len: 0 }, DiskOp::SyncDirectory]
}

/// Returns a drive with one empty, durable file.
fn drive(params: &DiskParams) -> SimDrive {
    let mut drive = SimDrive::default();
    assert!(drive.submit(job(1, create()), None));
    assert!(matches!(drive.advance(ctx_at(0, params), DiskLane::Log), LaneProgress::Wait(_)));
    assert!(matches!(drive.advance(ctx_at(100, params), DiskLane::Log), LaneProgress::Done { .. }));
    drive
}

#[test]
fn jobs_run_in_order_and_syncs_take_time() {
    let params = params();
    let mut drive = drive(&params);
    assert!(drive.submit(job(2, vec![write(0, 1, 8), DiskOp::Sync { file: FILE }]), None));
    assert!(!drive.submit(job(3, vec![write(0, 2, 8)]), None));
    let LaneProgress::Wait(until) = drive.advance(ctx_at(1000, &params), DiskLane::Log) else {
        panic!("expected Wait")
    };
    assert_eq!(until, ctx_at(1100, &params).now);
    let done = drive.advance(ctx_at(1100, &params), DiskLane::Log);
    assert!(matches!(done, LaneProgress::Done { ticket, .. } if ticket == Ticket::new(2)));
    assert_eq!(drive.model.content(FILE).expect("file exists"), [1; 8]);
    let done = drive.advance(ctx_at(1100, &params), DiskLane::Log);
    assert!(matches!(done, LaneProgress::Done { ticket, .. } if ticket == Ticket::new(3)));
    assert!(matches!(drive.advance(ctx_at(1100, &params), DiskLane::Log), LaneProgress::Idle));
    assert_eq!(drive.model.content(FILE).expect("file exists"), [2; 8]);
}

#[test]
fn crash_follows_retention() {
    let params = params();
    let sectors = |drive: &SimDrive| -> Vec<bool> {
        let content = drive.model.content(FILE).expect("file exists");
        let mut sectors: Vec<bool> = content.chunks(512).map(|sector| sector[0] == 7).collect();
        sectors.resize(64, false);
        sectors
    };
    let sectors_after_crash = |keep, seed| {
        let mut drive = drive(&params);
        drive.submit(job(2, vec![write(0, 7, 64 * 512), DiskOp::Sync { file: FILE }]), None);
        assert!(matches!(
            drive.advance(ctx_at(200, &params), DiskLane::Log),
            LaneProgress::Wait(_)
        ));
        drive.crash(keep, &mut Xoshiro256::new(seed));
        sectors(&drive)
    };
    assert_eq!(sectors_after_crash(CrashRetention::All, 1), [true; 64]);
    assert_eq!(sectors_after_crash(CrashRetention::Nothing, 1), [false; 64]);
    for seed in 0..20 {
        let prefix = sectors_after_crash(CrashRetention::Prefix, seed);
        assert!(prefix.is_sorted_by(|before, after| before >= after), "{prefix:?}");
    }
    let is_mixed = |seed| {
        !sectors_after_crash(CrashRetention::Subset, seed)
            .is_sorted_by(|before, after| before >= after)
    };
    assert!((0..20).any(is_mixed));
}

#[test]
fn process_crash_leaves_writes_unsynced() {
    let params = params();
    let mut drive = drive(&params);
    drive.submit(job(2, vec![write(0, 1, 8), DiskOp::Sync { file: FILE }]), None);
    drive.advance(ctx_at(200, &params), DiskLane::Log);
    drive.crash(CrashRetention::All, &mut Xoshiro256::new(1));
    assert_eq!(drive.model.content(FILE).expect("file exists"), [1; 8]);
    drive.crash(CrashRetention::Nothing, &mut Xoshiro256::new(1));
    assert!(drive.model.content(FILE).expect("file exists").is_empty());
}

#[test]
fn sync_retry_succeeds_without_dropped_pages() {
    let params = params();
    let mut drive = drive(&params);
    drive.fail_next_sync(SyncFailureMode::Dropped, 77);
    drive.submit(job(2, vec![write(0, 1, 8), DiskOp::Sync { file: FILE }]), None);
    drive.advance(ctx_at(200, &params), DiskLane::Log);
    assert!(matches!(
        drive.advance(ctx_at(300, &params), DiskLane::Log),
        LaneProgress::Failed { .. }
    ));
    assert_eq!(drive.failure(), Some(DriveFailure::Sync { down_us: 77 }));
    assert!(drive.model.content(FILE).expect("file exists").is_empty());
    assert!(drive.submit(job(2, vec![DiskOp::Sync { file: FILE }]), None));
    assert!(matches!(drive.advance(ctx_at(300, &params), DiskLane::Log), LaneProgress::Wait(_)));
    assert!(matches!(
        drive.advance(ctx_at(400, &params), DiskLane::Log),
        LaneProgress::Done { .. }
    ));
    assert!(drive.model.content(FILE).expect("file exists").is_empty());
    drive.crash(CrashRetention::All, &mut Xoshiro256::new(1));
    assert_eq!(drive.failure(), None);
}

#[test]
fn stuck_disk_resumes() {
    let params = params();
    let mut drive = drive(&params);
    drive.stall_until(ctx_at(9000, &params).now);
    drive.submit(job(2, vec![write(0, 1, 8), DiskOp::Sync { file: FILE }]), None);
    drive.advance(ctx_at(200, &params), DiskLane::Log);
    let LaneProgress::Wait(until) = drive.advance(ctx_at(300, &params), DiskLane::Log) else {
        panic!("expected Wait")
    };
    assert_eq!(until, ctx_at(9000, &params).now);
    assert!(matches!(
        drive.advance(ctx_at(9000, &params), DiskLane::Log),
        LaneProgress::Done { .. }
    ));
}

#[test]
fn full_disk_allows_only_overwrites() {
    let params = DiskParams { capacity_bytes: 1000, ..params() };
    let mut drive = drive(&params);
    drive.submit(job(2, vec![write(0, 1, 900), write(100, 2, 800)]), None);
    assert!(matches!(
        drive.advance(ctx_at(200, &params), DiskLane::Log),
        LaneProgress::Done { .. }
    ));
    drive.submit(job(3, vec![DiskOp::Create { file: DRAFT, len: 200 }]), None);
    assert!(matches!(
        drive.advance(ctx_at(200, &params), DiskLane::Log),
        LaneProgress::Failed { .. }
    ));
    assert_eq!(drive.failure(), Some(DriveFailure::Full));
    drive.crash(CrashRetention::All, &mut Xoshiro256::new(1));
    drive.fill(ctx_at(400, &params).now, 0);
    drive.submit(job(4, vec![write(0, 3, 900)]), None);
    assert!(matches!(
        drive.advance(ctx_at(300, &params), DiskLane::Log),
        LaneProgress::Done { .. }
    ));
    drive.submit(job(5, vec![write(0, 3, 901)]), None);
    assert!(matches!(
        drive.advance(ctx_at(300, &params), DiskLane::Log),
        LaneProgress::Failed { .. }
    ));
}

#[test]
fn disk_fills_after_allowed_ops() {
    let params = params();
    for allowed_ops in 0..3 {
        let mut drive = drive(&params);
        drive.fill(ctx_at(9000, &params).now, allowed_ops);
        let write_up_to = |end| write(0, 1, end);
        drive.submit(
            job(
                2,
                vec![
                    write_up_to(10),
                    write_up_to(5),
                    write_up_to(20),
                    write_up_to(30),
                    write_up_to(40),
                ],
            ),
            None,
        );
        assert!(matches!(
            drive.advance(ctx_at(200, &params), DiskLane::Log),
            LaneProgress::Failed { .. }
        ));
        let written = [0, 10, 20][allowed_ops as usize];
        assert_eq!(drive.model.len(FILE), Some(written));
    }
}

#[test]
fn failed_sync_pages_stay_until_evicted() {
    let params = params();
    let (mut cached, mut durable) = (0, 0);
    for seed in 0..20 {
        let mut drive = drive(&params);
        drive.fail_next_sync(SyncFailureMode::Kept, 77);
        drive.submit(job(2, vec![write(0, 1, 4096), DiskOp::Sync { file: FILE }]), None);
        let seeded_ctx_at = |us| DriveContext { rngs: KeyedRngs::new(seed), ..ctx_at(us, &params) };
        drive.advance(seeded_ctx_at(200), DiskLane::Log);
        assert!(matches!(
            drive.advance(seeded_ctx_at(300), DiskLane::Log),
            LaneProgress::Failed { .. }
        ));
        let sectors = |drive: &SimDrive| {
            let content = drive.model.content(FILE).expect("file exists");
            content.chunks(512).filter(|sector| sector[0] == 1).count()
        };
        assert_eq!(sectors(&drive), 8);
        drive.crash(CrashRetention::All, &mut Xoshiro256::new(seed));
        cached += sectors(&drive);
        drive.crash(CrashRetention::All, &mut Xoshiro256::new(seed));
        drive.crash(CrashRetention::Nothing, &mut Xoshiro256::new(seed));
        durable += sectors(&drive);
    }
    assert!(durable > 40 && cached > durable + 20, "{durable} of {cached}");
}

#[test]
fn reads_stop_at_end_of_file() {
    let params = params();
    let mut drive = drive(&params);
    drive.submit(job(2, vec![write(0, 5, 10)]), None);
    drive.advance(ctx_at(200, &params), DiskLane::Log);
    drive.read(Ticket::new(1), FILE, 8, 100);
    drive.read(Ticket::new(2), FILE, 80, 100);
    drive.read(Ticket::new(3), DRAFT, 0, 1);
    let lens: Vec<Option<usize>> = std::iter::from_fn(|| drive.finish_read())
        .map(|(_, bytes)| bytes.map(|bytes| bytes.len()))
        .collect();
    assert_eq!(lens, [Some(2), Some(0), None]);
}
