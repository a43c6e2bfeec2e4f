//! Skips record writes during log replay if the files already contain them.
//!
//! The log since the last snapshot may be hundreds of megabytes, and nothing can be written while
//! it is read. Usually the files already have its records. Startup therefore compares them a few
//! megabytes at a time, and keeps only writes whose bytes are missing or differ. Full files are
//! synced regardless.
//!
//! After a failed sync, the page cache may hold bytes that never reach the disk. If a file differs
//! between cache and disk, all its replayed records are rewritten.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

use synod_base::KeyspaceId;
use synod_wal::{DiskOp, FileName};

use super::store::RecordStore;
use crate::image::DirectoryImage;

/// Bytes of a file that are compared with the disk at a time.
const COMPARE_CHUNK_BYTES: usize = 4 << 20;

/// Compares replayed records with the record files on disk.
pub(crate) struct ReplayVerifier<'a, I> {
    image: &'a I,
    /// For each checked file, whether the disk matches the page cache.
    on_disk: BTreeMap<FileName, bool>,
    /// The operations that must still run.
    pending: Vec<DiskOp>,
    /// Keyspaces with a pending write. Their records stay in memory from that write on.
    dirty: BTreeSet<KeyspaceId>,
}

impl<'a, I: DirectoryImage> ReplayVerifier<'a, I> {
    pub(crate) fn new(image: &'a I) -> Self {
        Self { image, on_disk: BTreeMap::new(), pending: Vec::new(), dirty: BTreeSet::new() }
    }

    /// Takes the queued writes of `records`, and drops those already on disk.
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

    /// Hands the writes that are still needed back to `records`. Returns the files that differ
    /// between disk and page cache.
    pub(crate) fn finish(mut self, records: &mut RecordStore) -> Vec<FileName> {
        self.compare(records);
        records.unwritten = self.pending;
        self.on_disk
            .into_iter()
            .filter(|(_, is_on_disk)| !is_on_disk)
            .map(|(file, _)| file)
            .collect()
    }

    /// Queues a write, merging it with an adjacent one: only a write that covers a whole unreadable
    /// page repairs it.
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
        // The first check of a file covers its oldest bytes that no snapshot has synced.
        image.read(file, offset, bytes.len()).is_ok_and(|found| found == bytes)
            && *self.on_disk.entry(file).or_insert_with(|| {
                // The cache may evict the bytes just read, so compare this copy instead of
                // rereading.
                image.is_on_disk(file, offset, bytes)
                    && is_on_disk(image, file, offset + bytes.len() as u64)
            })
    }
}

/// The offset and bytes of one write per file.
type MergedWrites = BTreeMap<FileName, (u64, Vec<u8>)>;

/// Merges the writes to each file, and returns the other operations separately.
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

/// Returns whether the whole file from `offset` on is on disk. It checks all of the file at once,
/// because a flight recording stores only one result per file and must replay the same way.
fn is_on_disk(image: &impl DirectoryImage, file: FileName, mut offset: u64) -> bool {
    loop {
        match image.read(file, offset, COMPARE_CHUNK_BYTES) {
            Ok(part) if part.is_empty() => return true,
            Ok(part) if image.is_on_disk(file, offset, &part) => offset += part.len() as u64,
            _ => return false,
        }
    }
}
