//! The state of a data directory as a backup, without a snapshot file in between.
//!
//! The records stay in the directory's files, and are read from there as if the files followed each other. What a
//! file lacks of the entries that were applied is in memory.

use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;

use synod_base::ClusterId;
use synod_wal::{DiskOp, FileName};

use super::{Backup, BackupError, ReadAtFn, check_records};
use crate::image::DirectoryImage;
use crate::records::RecordFile;
use crate::state::MachineState;

/// The state that an [`MachineLoader`](crate::MachineLoader) has come to.
#[derive(Debug)]
pub struct DetachedState {
    cluster: ClusterId,
    state: MachineState,
}

impl DetachedState {
    pub(crate) fn new(cluster: ClusterId, state: MachineState) -> Self {
        Self { cluster, state }
    }

    /// The backup of this state. `image` is the directory that the state was read from.
    ///
    /// # Errors
    /// When a file of records is damaged or can't be read.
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

/// The files of records, one behind the other.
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
        // The file need not even exist then.
        let found = if is_in_memory { Ok(Vec::new()) } else { self.image.read(file, offset, len) };
        let mut part = found.map_err(|error| BackupError::Unreadable(error.to_string()))?;
        part.resize(len, 0);
        for (part_offset, bytes) in overlays {
            part[part_offset..][..bytes.len()].copy_from_slice(bytes);
        }
        Ok(part)
    }
}

/// What `op` writes into the `len` bytes of `name` from `from` on, and where among them.
fn overlap(op: &DiskOp, name: FileName, from: u64, len: usize) -> Option<(usize, &[u8])> {
    let DiskOp::Write { file, offset, bytes } = op else { return None };
    let start = from.max(*offset);
    let part_offset = usize::try_from(start - from).ok()?;
    let bytes = bytes.get(usize::try_from(start - offset).ok()?..)?;
    let overlap_len = bytes.len().min(len.checked_sub(part_offset)?);
    (*file == name).then(|| (part_offset, &bytes[..overlap_len]))
}
