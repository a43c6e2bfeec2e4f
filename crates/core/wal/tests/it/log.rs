//! Helpers that drive a log on a model disk.

use synod_base::{ClusterId, GroupId, HardState, LogIndex, LogPosition, Term};
use synod_wal::{
    DamagePolicy, FileName, FrameCodec, FrameKind, ModelDisk, RecoverError, RecoveredLog, Wal,
    WalConfig, WalRecord, WalRecovery,
};

pub(crate) const CONFIG: WalConfig =
    WalConfig { cluster: ClusterId::new(0xc1), group: GroupId::new(1), segment_bytes: 2048 };

#[derive(Debug)]
pub(crate) struct RecoverySummary {
    pub(crate) wal: Wal,
    pub(crate) entries: Vec<(u64, Vec<u8>)>,
    pub(crate) hard_state: HardState,
    pub(crate) marker: Option<LogIndex>,
}

/// Returns a position in term 1, which most tests use.
pub(crate) fn term_one_position(index: u64) -> LogPosition {
    if index == 0 { LogPosition::ZERO } else { position(1, index) }
}

pub(crate) fn position(term: u64, index: u64) -> LogPosition {
    LogPosition::new(Term::new(term), LogIndex::new(index))
}

/// Recovers with `DamagePolicy::Refuse`.
pub(crate) fn recover(disk: &ModelDisk, base: u64) -> Result<RecoverySummary, RecoverError> {
    let recovered = recover_from(disk, term_one_position(base), DamagePolicy::Refuse)?;
    let entries = recovered
        .entries
        .iter()
        .map(|entry| (entry.position.index.get(), entry.payload.to_vec()))
        .collect();
    Ok(RecoverySummary {
        wal: recovered.wal,
        entries,
        hard_state: recovered.hard_state,
        marker: recovered.snapshot_marker,
    })
}

pub(crate) fn recover_from(
    disk: &ModelDisk,
    base: LogPosition,
    damage_policy: DamagePolicy,
) -> Result<RecoveredLog, RecoverError> {
    let mut recovery = WalRecovery::new(CONFIG, base, &disk.files(), damage_policy)?;
    while let Some(file) = recovery.next_file() {
        let bytes = disk.content(file).expect("file exists");
        recovery.on_segment(&bytes)?;
        let unverified = recovery.unverified_range();
        if !disk.is_on_disk(file, unverified.start as u64, unverified.len()) {
            recovery.rewrite_segment(&bytes);
        }
    }
    recovery.finish()
}

/// Returns the number of bytes that recovery would verify against the disk.
pub(crate) fn unverified_bytes(disk: &ModelDisk) -> usize {
    let mut recovery =
        WalRecovery::new(CONFIG, term_one_position(0), &disk.files(), DamagePolicy::Refuse)
            .expect("a log");
    let mut bytes = 0;
    while let Some(file) = recovery.next_file() {
        recovery.on_segment(&disk.content(file).expect("file exists")).expect("supported");
        bytes += recovery.unverified_range().len();
    }
    bytes
}

/// Returns the log's segments, oldest first.
pub(crate) fn segments(disk: &ModelDisk) -> Vec<FileName> {
    let mut files = disk.files();
    files.retain(|file| matches!(file, FileName::Segment { .. }));
    files
}

/// An intact frame of a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameSpan {
    pub(crate) start: usize,
    pub(crate) end: usize,
    pub(crate) kind: FrameKind,
    /// The start offset of the frame's batch.
    pub(crate) batch: usize,
}

/// Returns a segment's frames up to the first invalid one.
pub(crate) fn frames(disk: &ModelDisk, file: FileName) -> Vec<FrameSpan> {
    let FileName::Segment { sequence, .. } = file else { panic!("{file} is not a segment") };
    let bytes = disk.content(file).expect("file exists");
    let codec = FrameCodec::segment(CONFIG.cluster, sequence);
    let (mut frames, mut start) = (Vec::new(), 0);
    while let Ok(frame) = codec.decode(&bytes[start..], start as u64) {
        let (end, batch) = (start + frame.end, frame.head.batch_start as usize);
        frames.push(FrameSpan { start, end, kind: frame.head.kind, batch });
        start = end;
    }
    frames
}

/// Returns the frames that later frames prove durable: all except the newest batch.
pub(crate) fn proven_frames(disk: &ModelDisk, file: FileName) -> Vec<FrameSpan> {
    let mut frames = frames(disk, file);
    if segments(disk).last() == Some(&file) {
        let newest = frames.last().map_or(0, |frame| frame.batch);
        frames.retain(|frame| frame.end <= newest);
    }
    frames
}

pub(crate) fn append(wal: &mut Wal, payload: &[u8]) {
    append_in(wal, 1, payload);
}

pub(crate) fn append_in(wal: &mut Wal, term: u64, payload: &[u8]) {
    let index = wal.last().index.next();
    wal.append(WalRecord::Entry { index, term: Term::new(term), payload });
}

/// Executes batches until none is left.
pub(crate) fn sync(wal: &mut Wal, disk: &mut ModelDisk) {
    while let Some(batch) = wal.next_batch() {
        for op in &batch.ops {
            disk.execute(op);
        }
        wal.on_durable(batch.ticket);
    }
}

/// Creates a log of `count` 100-byte entries, synced one by one.
pub(crate) fn filled_log(count: u8) -> (Wal, ModelDisk) {
    let (mut wal, mut disk) = (Wal::new(CONFIG), ModelDisk::new());
    for number in 1..=count {
        append(&mut wal, &[number; 100]);
        sync(&mut wal, &mut disk);
    }
    (wal, disk)
}
