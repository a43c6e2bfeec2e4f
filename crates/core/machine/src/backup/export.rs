//! Serializes a backup in the format of a member's snapshot file.

use alloc::vec::Vec;

use synod_wal::DiskOp;

use super::{Backup, BackupError, BackupWriter, copy_records};
use crate::options::MachineOptions;
use crate::snapshot::SnapshotHeader;

impl Backup {
    /// Returns the length and the chunks of a file from which [`Backup::read`] reads this backup.
    /// The state is encoded twice, since the length comes first.
    pub fn into_file(
        self,
        options: MachineOptions,
    ) -> (u64, impl Iterator<Item = Result<Vec<u8>, BackupError>>) {
        let Self {
            read, records, records_offset, keyspaces, cluster, position, membership, ..
        } = self;
        let header = SnapshotHeader { cluster, group: options.group, position, membership };
        let chunk_bytes = options.snapshot_chunk_bytes;
        let write = |keyspaces| {
            BackupWriter::new(keyspaces, header.clone(), records.clone(), chunk_bytes, Vec::new())
        };
        let mut measured = write(keyspaces);
        measured.by_ref().for_each(drop);
        let len = measured.frames.len() + records.iter().map(|file| file.len).sum::<u64>();
        measured.keyspaces.end_snapshot(&measured.cursor);
        let state = write(measured.keyspaces).map(Ok);
        (
            len,
            state
                .chain(copy_records(read, records, records_offset))
                .map(|ops| ops.map(written_bytes)),
        )
    }
}

/// Concatenates the bytes of consecutive writes.
fn written_bytes(ops: Vec<DiskOp>) -> Vec<u8> {
    let mut all = Vec::new();
    for op in ops {
        if let DiskOp::Write { mut bytes, .. } = op {
            all.append(&mut bytes);
        }
    }
    all
}
