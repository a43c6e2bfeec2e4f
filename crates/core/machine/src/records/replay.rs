//! What the files have already of the records that a start applies again.
//!
//! The log since the last snapshot may be hundreds of megabytes, and nothing can be written while it is read. Mostly
//! nothing has to be: the files got these records before. So the start compares, a few megabytes at a time, and keeps
//! only what a file lacks or has otherwise. Full files are synced all the same.
//!
//! After a failed sync the kernel may show bytes that the disk never gets. A file that is not the same past the cache
//! counts as lacking everything.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

use synod_base::KeyspaceId;
use synod_wal::{DiskOp, FileName};

use super::store::RecordStore;
use crate::image::DirectoryImage;

/// Bytes of a file that are compared with the disk at a time.
const COMPARE_CHUNK_BYTES: usize = 4 << 20;

/// A comparison of the records that are applied with the files of a directory.
pub(crate) struct ReplayVerifier<'a, I> {
    image: &'a I,
    /// Whether the disk itself has what is read, of each file that was looked at.
    on_disk: BTreeMap<FileName, bool>,
    /// What is still to be done.
    pending: Vec<DiskOp>,
    /// Keyspaces of which something is to be written. From there on their records stay in memory.
    dirty: BTreeSet<KeyspaceId>,
}

impl<'a, I: DirectoryImage> ReplayVerifier<'a, I> {
    pub(crate) fn new(image: &'a I) -> Self {
        Self { image, on_disk: BTreeMap::new(), pending: Vec::new(), dirty: BTreeSet::new() }
    }

    /// Takes what `records` is to write, and has it forget what is there.
    pub(crate) fn compare(&mut self, records: &mut RecordStore) {
        let (writes, syncs) = merge_writes(mem::take(&mut records.unwritten));
        for (file, (offset, bytes)) in writes {
            if let FileName::Records { keyspace, .. } = file
                && !self.is_stored(file, offset, &bytes)
            {
                self.dirty.insert(keyspace);
                self.queue_write(file, offset, bytes);
            }
        }
        self.pending.extend(syncs);
        records.on_verified(&self.dirty);
    }

    /// Gives `records` back what is to be written. Answers the files that differ from the kernel's cache.
    pub(crate) fn finish(mut self, records: &mut RecordStore) -> Vec<FileName> {
        self.compare(records);
        records.unwritten = self.pending;
        self.on_disk
            .into_iter()
            .filter(|(_, is_on_disk)| !is_on_disk)
            .map(|(file, _)| file)
            .collect()
    }

    /// Writes that join are one: a page that can't be read is healed only by a write that covers it whole.
    fn queue_write(&mut self, file: FileName, offset: u64, bytes: Vec<u8>) {
        let joined = self.pending.iter_mut().rev().find_map(|op| match op {
            DiskOp::Write { file: op_file, offset: start, bytes: earlier } => {
                (*op_file == file && *start + earlier.len() as u64 == offset).then_some(earlier)
            }
            _ => None,
        });
        match joined {
            Some(earlier) => earlier.extend_from_slice(&bytes),
            None => self.pending.push(DiskOp::Write { file, offset, bytes }),
        }
    }

    fn is_stored(&mut self, file: FileName, offset: u64, bytes: &[u8]) -> bool {
        let image = self.image;
        // The first bytes of a file to be asked for are its oldest that no snapshot vouches for.
        image.read(file, offset, bytes.len()).is_ok_and(|found| found == bytes)
            && *self.on_disk.entry(file).or_insert_with(|| {
                // The cache may lose what was just read, so these very bytes are asked for.
                image.is_on_disk(file, offset, bytes)
                    && is_on_disk(image, file, offset + bytes.len() as u64)
            })
    }
}

/// For each file where a write begins, and its bytes.
type MergedWrites = BTreeMap<FileName, (u64, Vec<u8>)>;

/// The writes to each file as one, and all else.
fn merge_writes(ops: Vec<DiskOp>) -> (MergedWrites, Vec<DiskOp>) {
    let (mut writes, mut others) = (MergedWrites::new(), Vec::new());
    for op in ops {
        let DiskOp::Write { file, offset, bytes } = op else {
            others.push(op);
            continue;
        };
        if let Some((start, earlier)) = writes.get_mut(&file) {
            assert!(*start + earlier.len() as u64 == offset, "a file grows without a gap");
            earlier.extend_from_slice(&bytes);
        } else {
            writes.insert(file, (offset, bytes));
        }
    }
    (writes, others)
}

/// Whether the disk has all of a file from `offset` on. One answer for a file is what a flight recording keeps.
fn is_on_disk(image: &impl DirectoryImage, file: FileName, mut offset: u64) -> bool {
    loop {
        match image.read(file, offset, COMPARE_CHUNK_BYTES) {
            Ok(part) if part.is_empty() => return true,
            Ok(part) if image.is_on_disk(file, offset, &part) => offset += part.len() as u64,
            _ => return false,
        }
    }
}
