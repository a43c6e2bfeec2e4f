//! Backs up a data directory directly, without an intermediate snapshot file.
//!
//! Records are read from the directory's files as if these were concatenated. Applied records that
//! are missing from a file come from memory.

use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;

use synod_base::ClusterId;
use synod_wal::{DiskOp, FileName};

use super::{Backup, BackupError, ReadAtFn, check_records};
use crate::image::DirectoryImage;
use crate::records::RecordFile;
use crate::state::MachineState;

/// The state that a [`MachineLoader`](crate::MachineLoader) has recovered, without a running
/// machine.
#[derive(Debug)]
pub struct DetachedState {
    cluster: ClusterId,
    state: MachineState,
}

impl DetachedState {
    pub(crate) fn new(cluster: ClusterId, state: MachineState) -> Self {
        Self { cluster, state }
    }

    /// Converts the state into a backup. `image` must be the directory that it was read from.
    ///
    /// # Errors
    /// Fails if a record file is corrupt or unreadable.
    pub fn into_backup(self, image: impl DirectoryImage + 'static) -> Result<Backup, BackupError> {
        let Self { cluster, state } = self;
        let MachineState { keyspaces, records, applied: position, membership, .. } = state;
        let files = records.files();
        let reader =
            ConcatenatedFiles { image, files: files.clone(), unwritten: records.into_unwritten() };
        let mut read: Box<ReadAtFn<'static>> =
            Box::new(move |offset, len| reader.read(offset, len));
        check_records(&mut read, &files, 0)?;
        let records = files;
        Ok(Backup {
            read,
            records,
            records_offset: 0,
            keyspaces,
            cluster,
            position,
            membership,
            len: 0,
        })
    }
}

/// Reads the record files as one byte sequence.
struct ConcatenatedFiles<I> {
    image: I,
    files: Vec<RecordFile>,
    unwritten: Vec<DiskOp>,
}

impl<I: DirectoryImage> ConcatenatedFiles<I> {
    /// Reads a part that lies within one file.
    fn read(&self, mut offset: u64, len: usize) -> Result<Vec<u8>, BackupError> {
        for file in &self.files {
            if offset < file.len {
                return self.read_file(file.name(), offset, len);
            }
            offset -= file.len;
        }
        Ok(Vec::new())
    }

    fn read_file(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, BackupError> {
        let overlays: Vec<(usize, &[u8])> =
            self.unwritten.iter().filter_map(|op| overlap(op, file, offset, len)).collect();
        let is_in_memory = overlays.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() == len;
        // If the whole range is in memory, the file may not exist.
        let found = if is_in_memory { Ok(Vec::new()) } else { self.image.read(file, offset, len) };
        let mut part = found.map_err(|error| BackupError::Unreadable(error.to_string()))?;
        part.resize(len, 0);
        for (part_offset, bytes) in overlays {
            part[part_offset..][..bytes.len()].copy_from_slice(bytes);
        }
        Ok(part)
    }
}

/// Returns the bytes that `op` writes within `from..from + len` of file `name`, and their offset in
/// that range.
fn overlap(op: &DiskOp, name: FileName, from: u64, len: usize) -> Option<(usize, &[u8])> {
    let DiskOp::Write { file, offset, bytes } = op else { return None };
    let start = from.max(*offset);
    let part_offset = usize::try_from(start - from).ok()?;
    let bytes = bytes.get(usize::try_from(start - offset).ok()?..)?;
    let overlap_len = bytes.len().min(len.checked_sub(part_offset)?);
    (*file == name).then(|| (part_offset, &bytes[..overlap_len]))
}
