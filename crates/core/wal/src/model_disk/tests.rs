use alloc::vec;

use super::*;
use synod_base::LogIndex;

const FILE: FileName = FileName::Snapshot(LogIndex::new(1));

fn disk(len: u64) -> ModelDisk {
    let mut disk = ModelDisk::new();
    disk.execute(&DiskOp::Create { file: FILE, len });
    disk.execute(&DiskOp::Sync { file: FILE });
    disk.execute(&DiskOp::SyncDirectory);
    disk
}

fn write(disk: &mut ModelDisk, offset: u64, bytes: &[u8]) {
    disk.execute(&DiskOp::Write { file: FILE, offset, bytes: bytes.to_vec() });
}

#[test]
fn crash_keeps_synced_and_selected_writes() {
    let mut disk = disk(2048);
    write(&mut disk, 0, &[1; 1024]);
    disk.execute(&DiskOp::Sync { file: FILE });
    write(&mut disk, 256, &[2; 512]);
    let mut changes = Vec::new();
    disk.crash_with(|unsynced| {
        changes.push(unsynced);
        changes.len() == 2
    });
    let sector = |offset, len| UnsyncedChange::Sector { file: FILE, offset, len };
    assert_eq!(changes, [sector(256, 256), sector(512, 256)]);
    let content = disk.content(FILE).expect("file exists");
    assert_eq!(content.len(), 2048);
    assert_eq!(content[..512], [1; 512], "lost");
    assert_eq!(content[512..768], [2; 256], "survived");
    assert_eq!(content[768..1024], [1; 256]);
    assert_eq!(content[1024..], [0; 1024]);
}

#[test]
fn later_surviving_write_wins() {
    let mut disk = disk(1024);
    write(&mut disk, 0, &[1; 100]);
    write(&mut disk, 50, &[2; 100]);
    disk.crash(|| true);
    let content = disk.content(FILE).expect("file exists");
    assert_eq!((content[49], content[50], content[149], content[150]), (1, 2, 2, 0));
}

#[test]
fn crash_can_lose_length_and_name() {
    let mut disk = ModelDisk::new();
    disk.execute(&DiskOp::Create { file: FILE, len: 4096 });
    disk.execute(&DiskOp::SyncDirectory);
    write(&mut disk, 100, &[1; 10]);
    let mut without_length = disk.clone();
    without_length.crash_with(|unsynced| !matches!(unsynced, UnsyncedChange::Length { .. }));
    assert_eq!(without_length.len(FILE), Some(110));

    let other = FileName::Format;
    disk.execute(&DiskOp::Rename { from: FILE, to: other });
    disk.crash_with(|unsynced| !matches!(unsynced, UnsyncedChange::Name { .. }));
    assert_eq!(disk.files(), [FILE]);
    assert_eq!(disk.len(FILE), Some(4096));
}

#[test]
fn lost_write_leaves_old_content() {
    let mut disk = disk(1024);
    write(&mut disk, 0, &[1; 512]);
    disk.execute(&DiskOp::Sync { file: FILE });
    write(&mut disk, 0, &[2; 512]);
    write(&mut disk, 512, &[3; 512]);
    assert!(disk.lose_write(FILE, 0));
    assert!(!disk.lose_write(FILE, 1));
    disk.execute(&DiskOp::Sync { file: FILE });
    disk.crash(|| false);
    let content = disk.content(FILE).expect("file exists");
    assert_eq!((content[0], content[512]), (1, 3));
}

#[test]
fn failed_sync_drops_dirty_pages() {
    let mut disk = disk(1024);
    write(&mut disk, 0, &[1; 10]);
    disk.execute(&DiskOp::Sync { file: FILE });
    write(&mut disk, 5, &[2; 3000]);
    disk.fail_sync(FILE, SyncFailureMode::Dropped, |_| false);
    let mut expected = vec![1; 10];
    expected.resize(1024, 0);
    assert_eq!(disk.content(FILE), Some(expected));
    assert!(disk.unsynced(FILE).is_empty());
}

#[test]
fn failed_sync_marks_dirty_pages_clean() {
    let mut disk = disk(2048);
    write(&mut disk, 0, &[1; 2048]);
    disk.fail_sync(FILE, SyncFailureMode::Kept, |unsynced| {
        matches!(unsynced, UnsyncedChange::Sector { offset: 0, .. })
    });
    assert_eq!(disk.content(FILE), Some(vec![1; 2048]));
    disk.execute(&DiskOp::Sync { file: FILE });
    // Rewriting a sector makes it dirty again, even with identical bytes.
    write(&mut disk, 512, &[1; 512]);
    disk.execute(&DiskOp::Sync { file: FILE });
    assert!(disk.has_cache_only_writes());
    let sectors = |disk: &ModelDisk| -> Vec<u8> {
        disk.content(FILE).expect("file exists").chunks(512).map(|sector| sector[0]).collect()
    };
    let mut evicted = disk.clone();
    let mut first = true;
    evicted.evict(|| core::mem::replace(&mut first, false));
    assert_eq!(sectors(&evicted), [1, 1, 0, 1]);
    disk.crash(|| true);
    assert_eq!(sectors(&disk), [1, 1, 0, 0]);
    assert!(!disk.has_cache_only_writes());
}

#[test]
fn full_overwrite_heals_unreadable_page() {
    let mut disk = disk(12 << 10);
    disk.make_unreadable(FILE, 5000);
    assert_eq!(disk.content(FILE), None);
    assert!(disk.read(FILE, 0, 4096).is_some() && disk.read(FILE, 4095, 2).is_none());
    assert!(disk.read(FILE, 8192, 4096).is_some());
    let write = |offset, len| DiskOp::Write { file: FILE, offset, bytes: vec![2; len] };
    for (offset, len) in [(5000, 8), (4096, 8), (100, 4000), (8000, 500)] {
        assert!(disk.would_fail(&write(offset, len)), "the rest of the page has to be read");
    }
    assert!(!disk.would_fail(&write(4096, 4096)) && !disk.would_fail(&write(8192, 8)));
    disk.execute(&write(4096, 4096));
    assert_eq!(disk.read(FILE, 4096, 4096), Some(vec![2; 4096]));
}

#[test]
fn rot_and_misdirected_writes_are_durable() {
    let mut disk = disk(2048);
    write(&mut disk, 0, &[1; 512]);
    write(&mut disk, 512, &[2; 512]);
    disk.execute(&DiskOp::Sync { file: FILE });
    disk.flip_bits(FILE, 2, 3, 0x80);
    disk.misdirect((FILE, 600), (FILE, 511));
    disk.crash(|| false);
    let content = disk.content(FILE).expect("file exists");
    assert_eq!(content[..6], [1, 1, 0x81, 0x81, 0x81, 1]);
    assert_eq!(content[512..518], content[..6]);
}

#[test]
fn bounds_unsynced_sector_versions() {
    let mut disk = disk(1024);
    for round in 0..100_u8 {
        write(&mut disk, 0, &[round; 512]);
        write(&mut disk, 512, &[round; 512]);
    }
    assert!(disk.unsynced(FILE).len() <= 8);
    disk.crash(|| false);
    let content = disk.content(FILE).expect("file exists");
    assert_eq!((content[0], content[512]), (95, 95), "older versions were written back");
}

#[test]
fn frees_unlinked_inodes() {
    let mut disk = disk(10);
    for _ in 0..10 {
        disk.execute(&DiskOp::Create { file: FILE, len: 10 });
        disk.execute(&DiskOp::SyncDirectory);
    }
    assert_eq!(disk.inodes.len(), 1);
    disk.execute(&DiskOp::Remove { file: FILE });
    assert_eq!(disk.inodes.len(), 1, "a crash may bring it back");
    disk.execute(&DiskOp::SyncDirectory);
    assert!(disk.inodes.is_empty() && disk.is_empty());
}
