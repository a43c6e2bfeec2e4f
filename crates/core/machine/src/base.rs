//! The base state for recovery: a snapshot, or the empty state.

use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition, Membership, SnapshotMeta, Time, mark};
use synod_keyspace::Keyspaces;
use synod_wal::{FRAME_HEADER_LEN, FileName};

use crate::format::StoreIdentity;
use crate::frame::claimed_len;
use crate::image::{DirectoryImage, ImageReadError};
use crate::options::MachineOptions;
use crate::records::{ActiveIndexes, RecordFile, RecordStore};
use crate::snapshot::{SnapshotFile, SnapshotReader};
use crate::state::MachineState;

/// The state onto which the log is replayed.
pub(crate) struct BaseState {
    pub(crate) state: MachineState,
    /// Record files that must be fetched from other members.
    pub(crate) corrupt_records: Vec<RecordFile>,
    pub(crate) file: Option<SnapshotFile>,
}

pub(crate) enum SnapshotLoadError {
    Corrupt { file: FileName, offset: u64, reason: &'static str },
    Read(ImageReadError),
}

struct RecordFileCorruption {
    file: RecordFile,
    offset: u64,
    reason: &'static str,
}

impl BaseState {
    /// Creates the state before the first entry.
    pub(crate) fn empty(now: Time, options: &MachineOptions, membership: Membership) -> Self {
        let (keyspaces, records) = (Keyspaces::new(options.keyspaces()), RecordStore::default());
        let state = MachineState {
            keyspaces,
            records,
            applied: LogPosition::ZERO,
            membership,
            clock_advanced_at: now,
        };
        Self { state, corrupt_records: Vec::new(), file: None }
    }

    /// Loads a snapshot one frame at a time, because the file is as large as the state.
    pub(crate) fn load(
        now: Time,
        options: &MachineOptions,
        identity: StoreIdentity,
        image: &impl DirectoryImage,
        index: LogIndex,
    ) -> Result<Self, SnapshotLoadError> {
        let file = FileName::Snapshot(index);
        let mut reader =
            SnapshotReader::new(identity.cluster, options.group, index, options.hold_limits);
        while !reader.is_complete() {
            let offset = reader.offset();
            let corrupt = |reason| SnapshotLoadError::Corrupt { file, offset, reason };
            let read = |len| {
                image.read(file, offset, len).map_err(|error| match error.is_corruption {
                    true => corrupt("disk read error"),
                    false => SnapshotLoadError::Read(error),
                })
            };
            let len = claimed_len(&read(FRAME_HEADER_LEN)?);
            let bytes = read(len.ok_or(corrupt("the snapshot ends too early"))?)?;
            reader.push(&bytes).map_err(corrupt)?;
        }
        let (keyspaces, file) = reader.finish().expect("the trailer was read");
        let SnapshotMeta { position, membership, .. } = file.meta.clone();
        let (indexes, corrupt) =
            check_records(image, &file.records).map_err(SnapshotLoadError::Read)?;
        if let Some(RecordFileCorruption { file, offset, reason }) = corrupt.first()
            && membership.is_only_voter(identity.member)
        {
            return Err(SnapshotLoadError::Corrupt { file: file.name(), offset: *offset, reason });
        }
        let corrupt = corrupt.into_iter().map(|corruption| corruption.file).collect();
        let records = RecordStore::new(&file.records, indexes);
        let state = MachineState {
            keyspaces,
            records,
            applied: position,
            membership,
            clock_advanced_at: now,
        };
        Ok(Self { state, corrupt_records: corrupt, file: Some(file) })
    }
}

/// Checks that a snapshot's record files exist. Active files are read in full, because replay
/// appends to them. Returns the indexes of the active files, and the corrupt files.
fn check_records(
    image: &impl DirectoryImage,
    files: &[RecordFile],
) -> Result<(ActiveIndexes, Vec<RecordFileCorruption>), ImageReadError> {
    let existing = image.files();
    let (mut indexes, mut corrupt) = (ActiveIndexes::new(), Vec::new());
    for file in files {
        let read = |offset, len| match image.read(file.name(), offset, len) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.is_corruption => Ok(None),
            Err(error) => Err(error),
        };
        let result = if !existing.contains(&file.name()) {
            Err((0, "the file is missing"))
        } else if file.is_full() {
            let end = read(file.len - 1, 1)?.unwrap_or_default();
            if end.is_empty() { Err((file.len, "the file is truncated")) } else { Ok(None) }
        } else {
            let bytes = read(0, usize::try_from(file.len).unwrap_or(usize::MAX))?;
            let bytes = bytes.ok_or((0, "disk read error"));
            bytes.and_then(|bytes| {
                let indexes =
                    file.build_index(&bytes).map_err(|offset| (offset, "no intact record"));
                indexes.map(Some)
            })
        };
        match result {
            Ok(file_index) => {
                indexes.extend(file_index.map(|file_index| (file.key(), file_index)));
            }
            Err((offset, reason)) => {
                mark!(ReplicaRecordsDamaged);
                corrupt.push(RecordFileCorruption { file: *file, offset, reason });
            }
        }
    }
    Ok((indexes, corrupt))
}
