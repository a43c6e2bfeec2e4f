use synod_base::LogIndex;

use super::*;

const FILE: FileName = FileName::Snapshot(LogIndex::new(1));
const DRAFT: FileName = FileName::SnapshotDraft(LogIndex::new(1));

fn dials() -> DiskParams {
    DiskParams { sync_min_us: 100, sync_mean_us: 0, slow_ppm: 0, capacity_bytes: 0 }
}

fn at(us: u64, dials: &DiskParams) -> At<'_> {
    let now = Time::ZERO + Duration::from_micros(us);
    At { now, keyed: Keyed::new(1), dials, member: 1 }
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

/// A drive with an empty, durable file.
fn drive(dials: &DiskParams) -> Drive {
    let mut drive = Drive::default();
    assert!(drive.submit(job(1, create()), None));
    assert!(matches!(drive.advance(at(0, dials), DiskLane::Log), Advance::Wait(_)));
    assert!(matches!(drive.advance(at(100, dials), DiskLane::Log), Advance::Done { .. }));
    drive
}

#[test]
fn jobs_run_in_order_and_syncs_take_time() {
    let dials = dials();
    let mut drive = drive(&dials);
    assert!(drive.submit(job(2, vec![write(0, 1, 8), DiskOp::Sync { file: FILE }]), None));
    assert!(!drive.submit(job(3, vec![write(0, 2, 8)]), None));
    let Advance::Wait(until) = drive.advance(at(1000, &dials), DiskLane::Log) else {
        panic!("it waits")
    };
    assert_eq!(until, at(1100, &dials).now);
    let done = drive.advance(at(1100, &dials), DiskLane::Log);
    assert!(matches!(done, Advance::Done { ticket, .. } if ticket == Ticket::new(2)));
    assert_eq!(drive.model.content(FILE).expect("it is there"), [1; 8]);
    let done = drive.advance(at(1100, &dials), DiskLane::Log);
    assert!(matches!(done, Advance::Done { ticket, .. } if ticket == Ticket::new(3)));
    assert!(matches!(drive.advance(at(1100, &dials), DiskLane::Log), Advance::Idle));
    assert_eq!(drive.model.content(FILE).expect("it is there"), [2; 8]);
}

#[test]
fn a_crash_keeps_what_it_is_told_to() {
    let dials = dials();
    let sectors = |drive: &Drive| -> Vec<bool> {
        let content = drive.model.content(FILE).expect("it is there");
        let mut sectors: Vec<bool> = content.chunks(512).map(|sector| sector[0] == 7).collect();
        sectors.resize(64, false);
        sectors
    };
    let crashed = |keep, seed| {
        let mut drive = drive(&dials);
        drive.submit(job(2, vec![write(0, 7, 64 * 512), DiskOp::Sync { file: FILE }]), None);
        assert!(matches!(drive.advance(at(200, &dials), DiskLane::Log), Advance::Wait(_)));
        drive.crash(keep, &mut Xoshiro256::new(seed));
        sectors(&drive)
    };
    assert_eq!(crashed(CrashRetention::All, 1), [true; 64]);
    assert_eq!(crashed(CrashRetention::Nothing, 1), [false; 64]);
    for seed in 0..20 {
        let prefix = crashed(CrashRetention::Prefix, seed);
        assert!(prefix.is_sorted_by(|before, after| before >= after), "{prefix:?}");
    }
    let is_mixed =
        |seed| !crashed(CrashRetention::Subset, seed).is_sorted_by(|before, after| before >= after);
    assert!((0..20).any(is_mixed));
}

#[test]
fn a_process_that_dies_leaves_its_writes_to_a_later_loss_of_power() {
    let dials = dials();
    let mut drive = drive(&dials);
    drive.submit(job(2, vec![write(0, 1, 8), DiskOp::Sync { file: FILE }]), None);
    drive.advance(at(200, &dials), DiskLane::Log);
    drive.crash(CrashRetention::All, &mut Xoshiro256::new(1));
    assert_eq!(drive.model.content(FILE).expect("it is there"), [1; 8]);
    drive.crash(CrashRetention::Nothing, &mut Xoshiro256::new(1));
    assert!(drive.model.content(FILE).expect("it is there").is_empty());
}

#[test]
fn a_failed_sync_drops_the_pages_and_the_next_one_lies() {
    let dials = dials();
    let mut drive = drive(&dials);
    drive.fail_next_sync(SyncFailureMode::Dropped, 77);
    drive.submit(job(2, vec![write(0, 1, 8), DiskOp::Sync { file: FILE }]), None);
    drive.advance(at(200, &dials), DiskLane::Log);
    assert!(matches!(drive.advance(at(300, &dials), DiskLane::Log), Advance::Failed { .. }));
    assert_eq!(drive.failure(), Some(Failure::Sync { down_us: 77 }));
    assert!(drive.model.content(FILE).expect("it is there").is_empty());
    assert!(drive.submit(job(2, vec![DiskOp::Sync { file: FILE }]), None));
    assert!(matches!(drive.advance(at(300, &dials), DiskLane::Log), Advance::Wait(_)));
    assert!(matches!(drive.advance(at(400, &dials), DiskLane::Log), Advance::Done { .. }));
    assert!(drive.model.content(FILE).expect("it is there").is_empty());
    drive.crash(CrashRetention::All, &mut Xoshiro256::new(1));
    assert_eq!(drive.failure(), None);
}

#[test]
fn a_stuck_disk_goes_on_when_it_is_free() {
    let dials = dials();
    let mut drive = drive(&dials);
    drive.stick(at(9000, &dials).now);
    drive.submit(job(2, vec![write(0, 1, 8), DiskOp::Sync { file: FILE }]), None);
    drive.advance(at(200, &dials), DiskLane::Log);
    let Advance::Wait(until) = drive.advance(at(300, &dials), DiskLane::Log) else {
        panic!("it waits")
    };
    assert_eq!(until, at(9000, &dials).now);
    assert!(matches!(drive.advance(at(9000, &dials), DiskLane::Log), Advance::Done { .. }));
}

#[test]
fn a_full_disk_takes_what_lies_within_its_files_and_nothing_more() {
    let dials = DiskParams { capacity_bytes: 1000, ..dials() };
    let mut drive = drive(&dials);
    drive.submit(job(2, vec![write(0, 1, 900), write(100, 2, 800)]), None);
    assert!(matches!(drive.advance(at(200, &dials), DiskLane::Log), Advance::Done { .. }));
    drive.submit(job(3, vec![DiskOp::Create { file: DRAFT, len: 200 }]), None);
    assert!(matches!(drive.advance(at(200, &dials), DiskLane::Log), Advance::Failed { .. }));
    assert_eq!(drive.failure(), Some(Failure::Full));
    drive.crash(CrashRetention::All, &mut Xoshiro256::new(1));
    drive.fill(at(400, &dials).now, 0);
    drive.submit(job(4, vec![write(0, 3, 900)]), None);
    assert!(matches!(drive.advance(at(300, &dials), DiskLane::Log), Advance::Done { .. }));
    drive.submit(job(5, vec![write(0, 3, 901)]), None);
    assert!(matches!(drive.advance(at(300, &dials), DiskLane::Log), Advance::Failed { .. }));
}

#[test]
fn a_disk_can_get_full_at_any_operation() {
    let dials = dials();
    for spared in 0..3 {
        let mut drive = drive(&dials);
        drive.fill(at(9000, &dials).now, spared);
        let grows = |end| write(0, 1, end);
        drive.submit(job(2, vec![grows(10), grows(5), grows(20), grows(30), grows(40)]), None);
        assert!(matches!(drive.advance(at(200, &dials), DiskLane::Log), Advance::Failed { .. }));
        let written = [0, 10, 20][spared as usize];
        assert_eq!(drive.model.len(FILE), Some(written));
    }
}

#[test]
fn bytes_of_a_failed_sync_can_stay_until_the_kernel_forgets_them() {
    let dials = dials();
    let (mut kept, mut reached) = (0, 0);
    for seed in 0..20 {
        let mut drive = drive(&dials);
        drive.fail_next_sync(SyncFailureMode::Kept, 77);
        drive.submit(job(2, vec![write(0, 1, 4096), DiskOp::Sync { file: FILE }]), None);
        let at = |us| At { keyed: Keyed::new(seed), ..at(us, &dials) };
        drive.advance(at(200), DiskLane::Log);
        assert!(matches!(drive.advance(at(300), DiskLane::Log), Advance::Failed { .. }));
        let sectors = |drive: &Drive| {
            let content = drive.model.content(FILE).expect("it is there");
            content.chunks(512).filter(|sector| sector[0] == 1).count()
        };
        assert_eq!(sectors(&drive), 8);
        drive.crash(CrashRetention::All, &mut Xoshiro256::new(seed));
        kept += sectors(&drive);
        drive.crash(CrashRetention::All, &mut Xoshiro256::new(seed));
        drive.crash(CrashRetention::Nothing, &mut Xoshiro256::new(seed));
        reached += sectors(&drive);
    }
    assert!(reached > 40 && kept > reached + 20, "{reached} of {kept}");
}

#[test]
fn readings_end_where_the_file_does() {
    let dials = dials();
    let mut drive = drive(&dials);
    drive.submit(job(2, vec![write(0, 5, 10)]), None);
    drive.advance(at(200, &dials), DiskLane::Log);
    drive.read(Ticket::new(1), FILE, 8, 100);
    drive.read(Ticket::new(2), FILE, 80, 100);
    drive.read(Ticket::new(3), DRAFT, 0, 1);
    let lens: Vec<Option<usize>> = std::iter::from_fn(|| drive.finish_reading())
        .map(|(_, bytes)| bytes.map(|bytes| bytes.len()))
        .collect();
    assert_eq!(lens, [Some(2), Some(0), None]);
}
