//! Golden files for the segment and ring formats, which later releases must read.

use std::fmt::Write as _;

use synod_base::{HardState, LogIndex, LogPosition, MemberId, Term};
use synod_wal::{DiskOp, FileName, ModelDisk, SyncFailureMode, Wal, WalRecord};

use crate::log::{CONFIG, append, recover, segments, sync, unverified_bytes};

const SEGMENT: &str = include_str!("../../testdata/golden/segment.hex");
/// A segment written by the first release, including zeros.
const FIRST_RELEASE: &str = include_str!("../../testdata/golden/segment-first-release.hex");
/// The offset of the trailer in `FIRST_RELEASE`.
const TRAILER: usize = 0x1e8;
const RING: &str = include_str!("../../testdata/golden/ring.hex");

#[test]
fn segment_and_ring_match_golden_files() {
    let (mut wal, mut disk) = (Wal::new(CONFIG), ModelDisk::new());
    let state = HardState { term: Term::new(7), vote: Some(MemberId::new(0xa)) };
    wal.append(WalRecord::HardState(state));
    append(&mut wal, b"first");
    sync(&mut wal, &mut disk);
    append(&mut wal, b"second");
    wal.append(WalRecord::SnapshotMarker { index: LogIndex::new(1), term: Term::new(7) });
    sync(&mut wal, &mut disk);
    wal.append(WalRecord::MaybeLost(LogPosition::new(Term::new(7), LogIndex::new(4))));
    wal.append(WalRecord::Last(wal.last()));
    append(&mut wal, &[0xee; 1600]);
    sync(&mut wal, &mut disk);

    let files = segments(&disk);
    let names: Vec<String> = files.iter().map(ToString::to_string).collect();
    assert_eq!(
        names,
        ["wal-0000000000000001-0000000000000001.log", "wal-0000000000000002-0000000000000003.log"]
    );
    check("segment.hex", &disk.content(files[0]).expect("listed"), SEGMENT);
    check("ring.hex", &disk.content(FileName::Ring).expect("listed"), RING);

    let recovered = recover(&disk, 0).expect("an intact log");
    assert_eq!(recovered.entries.len(), 3);
    assert_eq!(recovered.hard_state, state);
    assert_eq!(recovered.marker, Some(LogIndex::new(1)));
}

/// The first release appended after a failed sync, so its bytes may exist only in the page cache.
/// The first start after the upgrade writes them to disk.
#[test]
fn verifies_first_release_segment_once() {
    let digits = FIRST_RELEASE.split_whitespace().collect::<String>();
    let digit =
        |index: usize| u8::from_str_radix(&digits[index..index + 2], 16).expect("two digits");
    let sealed: Vec<u8> = (0..digits.len()).step_by(2).map(digit).collect();
    let open = sealed[..TRAILER].to_vec();
    for bytes in [sealed, open] {
        let file = FileName::Segment { sequence: 1, first: LogIndex::new(1) };
        let mut disk = ModelDisk::new();
        disk.execute(&DiskOp::Create { file, len: CONFIG.segment_bytes.into() });
        disk.execute(&DiskOp::SyncDirectory);
        disk.execute(&DiskOp::Write { file, offset: 0, bytes });
        disk.fail_sync(file, SyncFailureMode::Kept, |_| false);
        let mut recovered = recover(&disk, 0).expect("an intact log");
        assert_eq!(recovered.entries, [(1, b"first".to_vec()), (2, b"second".to_vec())]);
        assert_eq!(recovered.hard_state.term, Term::new(7));
        append(&mut recovered.wal, b"third");
        sync(&mut recovered.wal, &mut disk);
        assert_eq!(unverified_bytes(&disk), 0, "all is known to be on disk");
        disk.crash(|| false);
        let recovered = recover(&disk, 0).expect("an intact log");
        assert_eq!(recovered.entries.len(), 3);
    }
}

fn check(name: &str, bytes: &[u8], golden: &str) {
    let written = hex(bytes);
    if std::env::var_os("SYNOD_REWRITE_GOLDEN").is_some() {
        let path = format!("{}/testdata/golden/{name}", env!("CARGO_MANIFEST_DIR"));
        std::fs::write(path, &written).expect("the source tree is writable");
    }
    assert_eq!(written, golden, "SYNOD_REWRITE_GOLDEN=1 rewrites it; read the diff");
}

/// Formats sixteen bytes per line. A star replaces lines of zeros, and trailing zeros are omitted.
fn hex(bytes: &[u8]) -> String {
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut text = String::new();
    for line in bytes[..used.next_multiple_of(16)].chunks(16) {
        if line == [0; 16] {
            if !text.ends_with("*\n") {
                text.push_str("*\n");
            }
            continue;
        }
        for byte in line {
            write!(text, "{byte:02x}").expect("write to string");
        }
        text.push('\n');
    }
    text
}
