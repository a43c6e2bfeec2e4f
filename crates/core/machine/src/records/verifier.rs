//! Incremental verification of record files.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_wal::DiskOp;

use super::file::{ActiveIndexes, RecordFile};
use super::index::MemoryIndex;
use super::store::RecordStore;

/// Verifies a sequence of record files as their bytes arrive.
#[derive(Debug)]
pub(crate) struct RecordFileVerifier {
    expected: Vec<RecordFile>,
    current_index: usize,
    /// The verified prefix of the current file.
    current: Option<(RecordFile, MemoryIndex)>,
    partial_frame: Vec<u8>,
    indexes: ActiveIndexes,
}

impl RecordFileVerifier {
    pub(crate) fn new(expected: Vec<RecordFile>) -> Self {
        Self {
            expected,
            current_index: 0,
            current: None,
            partial_frame: Vec::new(),
            indexes: BTreeMap::new(),
        }
    }

    /// Advances to the next byte that `local` lacks. Returns the number of bytes skipped.
    pub(crate) fn skip_local_bytes(&mut self, local: &RecordStore) -> u64 {
        let mut skipped = 0;
        while self.current.is_none()
            && let Some(expected) = self.expected.get(self.current_index)
        {
            let current = local.intact_copy(expected).filter(|local| local.len <= expected.len);
            let index = current.and_then(|local_file| local.memory_index(local_file)).cloned();
            let empty = RecordFile::new(expected.keyspace, expected.first);
            let current = current.copied().unwrap_or(empty);
            skipped += current.len;
            self.current = Some((current, index.unwrap_or_default()));
            self.try_finish_file();
        }
        skipped
    }

    /// Verifies the next bytes, which must lie within one file, and returns the write that stores
    /// them.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<DiskOp, &'static str> {
        let (current, index) = self.current.as_mut().ok_or("trailing data")?;
        let offset = current.len + self.partial_frame.len() as u64;
        let write = DiskOp::Write { file: current.name(), offset, bytes: bytes.to_vec() };
        self.partial_frame.extend_from_slice(bytes);
        let consumed = current.consume_frames(&self.partial_frame, index)?;
        self.partial_frame.drain(..consumed);
        let is_end =
            current.len + self.partial_frame.len() as u64 >= self.expected[self.current_index].len;
        if is_end && !self.try_finish_file() {
            return Err("records that do not match the snapshot");
        }
        Ok(write)
    }

    /// Advances to the next file if the current one matches its expected metadata. Returns whether
    /// it did.
    fn try_finish_file(&mut self) -> bool {
        let expected = &self.expected[self.current_index];
        let complete = self.current.take_if(|(current, _)| current == expected);
        let Some((file, index)) = complete else { return false };
        if !file.is_full() {
            self.indexes.insert((file.keyspace, file.first), index);
        }
        self.current_index += 1;
        true
    }

    /// Returns the indexes of the active files. Call it once all files are complete.
    pub(crate) fn into_indexes(self) -> ActiveIndexes {
        self.indexes
    }
}
