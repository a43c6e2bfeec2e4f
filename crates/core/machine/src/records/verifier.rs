//! Files of records that come from elsewhere, checked as they arrive.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_wal::DiskOp;

use super::file::{ActiveIndexes, RecordFile};
use super::index::MemoryIndex;
use super::store::RecordStore;

/// The files of a snapshot that come from another member, one after the other.
#[derive(Debug)]
pub(crate) struct RecordFileVerifier {
    expected: Vec<RecordFile>,
    current_index: usize,
    /// What is there of the present one.
    current: Option<(RecordFile, MemoryIndex)>,
    /// The beginning of a frame.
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

    /// Goes on to the next byte that `own` lacks. Answers how many are there before it.
    pub(crate) fn skip(&mut self, local: &RecordStore) -> u64 {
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

    /// Takes the bytes that follow, of one file, and answers what to write.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<DiskOp, &'static str> {
        let (current, index) = self.current.as_mut().ok_or("nothing more")?;
        let offset = current.len + self.partial_frame.len() as u64;
        let write = DiskOp::Write { file: current.name(), offset, bytes: bytes.to_vec() };
        self.partial_frame.extend_from_slice(bytes);
        let consumed = current.consume_frames(&self.partial_frame, index)?;
        self.partial_frame.drain(..consumed);
        let is_end =
            current.len + self.partial_frame.len() as u64 >= self.expected[self.current_index].len;
        if is_end && !self.try_finish_file() {
            return Err("the records of another history");
        }
        Ok(write)
    }

    /// Goes on to the next file if the present one is as it is wanted.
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

    /// What those files have that still grow, once all are there.
    pub(crate) fn into_indexes(self) -> ActiveIndexes {
        self.indexes
    }
}
