//! The state of a data directory as a backup, without a snapshot file in between.
//!
//! The records stay in the directory's files, and are read from there as if the files followed each other. What a
//! file lacks of the entries that were applied is in memory.

use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;

use synod_base::ClusterId;
use synod_wal::{DiskOp, FileName};

use super::{Backup, BackupError, ReadPart, check_records};
use crate::image::Image;
use crate::records::RecordFile;
use crate::state::State;

/// The state that an [`Opening`](crate::Opening) has come to.
#[derive(Debug)]
pub struct Detached {
    cluster: ClusterId,
    state: State,
}

impl Detached {
    pub(crate) fn new(cluster: ClusterId, state: State) -> Self {
        Self { cluster, state }
    }

    /// The backup of this state. `image` is the directory that the state was read from.
    ///
    /// # Errors
    /// When a file of records is damaged or can't be read.
    pub fn into_backup(self, image: impl Image + 'static) -> Result<Backup, BackupError> {
        let Self { cluster, state } = self;
        let State { keyspaces, records, applied: position, membership, .. } = state;
        let files = records.files();
        let row = Row { image, files: files.clone(), unwritten: records.into_unwritten() };
        let mut read: Box<ReadPart<'static>> = Box::new(move |offset, len| row.read(offset, len));
        check_records(&mut read, &files, 0)?;
        let records = files;
        Ok(Backup {
            read,
            records,
            records_at: 0,
            keyspaces,
            cluster,
            position,
            membership,
            len: 0,
        })
    }
}

/// The files of records, one behind the other.
struct Row<I> {
    image: I,
    files: Vec<RecordFile>,
    unwritten: Vec<DiskOp>,
}

impl<I: Image> Row<I> {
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
        let lacking: Vec<(usize, &[u8])> =
            self.unwritten.iter().filter_map(|op| overlap(op, file, offset, len)).collect();
        let is_in_memory = lacking.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() == len;
        // The file need not even exist then.
        let found = if is_in_memory { Ok(Vec::new()) } else { self.image.read(file, offset, len) };
        let mut part = found.map_err(|error| BackupError::Unreadable(error.to_string()))?;
        part.resize(len, 0);
        for (at, bytes) in lacking {
            part[at..][..bytes.len()].copy_from_slice(bytes);
        }
        Ok(part)
    }
}

/// What `op` writes into the `len` bytes of `name` from `from` on, and where among them.
fn overlap(op: &DiskOp, name: FileName, from: u64, len: usize) -> Option<(usize, &[u8])> {
    let DiskOp::Write { file, offset, bytes } = op else { return None };
    let begin = from.max(*offset);
    let at = usize::try_from(begin - from).ok()?;
    let bytes = bytes.get(usize::try_from(begin - offset).ok()?..)?;
    let taken = bytes.len().min(len.checked_sub(at)?);
    (*file == name).then(|| (at, &bytes[..taken]))
}
