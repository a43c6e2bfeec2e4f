//! The newest records of a keyspace, in memory: most readers want these, and files may not have them yet.

use alloc::collections::VecDeque;
use alloc::sync::Arc;

use synod_base::Position;
use synod_keyspace::StoredRecord;
use synod_wal::FileName;

/// Bytes of records that stay in memory once they are written.
const BYTES_MAX: usize = 4 << 20;

/// Memory overhead per record.
const OVERHEAD: usize = 256;

#[derive(Clone, Debug, Default)]
pub(super) struct RecordTail {
    /// Contiguous records, each with its file and offset.
    records: VecDeque<(Arc<StoredRecord>, (FileName, u64))>,
    bytes: usize,
}

impl RecordTail {
    pub(super) fn push(&mut self, record: Arc<StoredRecord>, location: (FileName, u64)) {
        self.bytes += size(&record);
        self.records.push_back((record, location));
    }

    /// Evicts records over the size limit, but only up to `written`, the last position on disk.
    pub(super) fn on_written(&mut self, written: Position) {
        while self.bytes > BYTES_MAX
            && let Some((record, _)) = self.records.front()
            && record.position <= written
        {
            self.bytes -= size(record);
            self.records.pop_front();
        }
    }

    pub(super) fn get(&self, position: Position) -> Option<&Arc<StoredRecord>> {
        let (first, _) = self.records.front()?;
        let index = position.get().checked_sub(first.position.get())?;
        let (record, _) = self.records.get(usize::try_from(index).ok()?)?;
        Some(record)
    }

    /// Returns the file and offset of the oldest cached record. All earlier records are written.
    pub(super) fn start_location(&self) -> Option<(FileName, u64)> {
        self.records.front().map(|(_, location)| *location)
    }
}

fn size(record: &StoredRecord) -> usize {
    OVERHEAD + record.stream.len() + record.record.body.len()
}
