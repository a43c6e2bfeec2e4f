//! What truly stands in the streams: each record as the first member wrote it that applied its entry.
//!
//! Members write records to files when they apply them, and the simulator sees what is written. From then on
//! everything that anybody says of that position is compared with this.

use std::collections::BTreeMap;

use synod_base::{MemberId, Position, Revision};
use synod_keyspace::StoredRecord;
use synod_record::{Key, ObservedRecord, Serial};
use synod_replica::{DiskJob, DiskLane, ReplicaOutput};
use synod_wal::{DiskOp, FileName, FrameCodec, FrameKind};

/// A member writes a record to a file, or a part of the index that ends one.
pub(crate) struct RecordFrameWrite<'a> {
    pub(crate) member: MemberId,
    pub(crate) file: FileName,
    pub(crate) offset: u64,
    /// All its bytes there.
    pub(crate) frame: &'a [u8],
    /// None for a part of the index.
    pub(crate) record: Option<ObservedRecord>,
}

/// Every record, by position.
#[derive(Debug, Default)]
pub(crate) struct RecordHistory {
    all: Vec<ObservedRecord>,
    streams: BTreeMap<Key, Vec<Position>>,
    /// Where the records of each append begin.
    appends: BTreeMap<Serial, Position>,
}

impl RecordHistory {
    pub(crate) fn newest(&self) -> Position {
        Position::new(self.all.len() as u64)
    }

    pub(crate) fn get(&self, position: Position) -> Option<&ObservedRecord> {
        self.all.get(usize::try_from(position.get()).ok()?.checked_sub(1)?)
    }

    /// The first record that an append stored.
    pub(crate) fn first_of_append(&self, serial: Serial) -> Option<&ObservedRecord> {
        self.get(*self.appends.get(&serial)?)
    }

    /// The last record of a stream at or before a position.
    pub(crate) fn last(&self, stream: Key, until: Position) -> Option<&ObservedRecord> {
        let positions = self.streams.get(&stream)?;
        let count = positions.partition_point(|position| *position <= until);
        self.get(*positions.get(count.checked_sub(1)?)?)
    }

    /// How many records a stream has.
    pub(crate) fn revision(&self, stream: Key) -> Revision {
        Revision::new(self.streams.get(&stream).map_or(0, |positions| positions.len() as u64))
    }

    /// The records after a position, up to another.
    pub(crate) fn between(&self, after: Position, until: Position) -> &[ObservedRecord] {
        let to_index = |position: Position| {
            usize::try_from(position.get())
                .map_or(self.all.len(), |index| index.min(self.all.len()))
        };
        let until = to_index(until);
        &self.all[to_index(after).min(until)..until]
    }

    /// Keeps the record after the newest.
    pub(crate) fn push(&mut self, record: ObservedRecord) {
        if record.position == self.newest().next() {
            self.streams.entry(record.stream).or_default().push(record.position);
            self.appends.entry(record.serial).or_insert(record.position);
            self.all.push(record);
        }
    }
}

/// The records that a step has written, whole ones only: what another member sends may begin and end within one.
pub(crate) fn for_each_written_frame(
    member: MemberId,
    outputs: &[ReplicaOutput],
    mut visit: impl FnMut(RecordFrameWrite<'_>) -> Result<(), synod_record::Violation>,
) -> Result<(), synod_record::Violation> {
    for output in outputs {
        let ReplicaOutput::Disk(DiskJob { lane: DiskLane::Snapshot, ops, .. }) = output else {
            continue;
        };
        for op in ops {
            let DiskOp::Write { file, offset, bytes } = op else { continue };
            let FileName::Records { keyspace, first } = *file else { continue };
            let stream = FrameCodec::records(keyspace, first);
            let mut cursor = 0;
            while let Ok(frame) = stream.decode(&bytes[cursor..], offset + cursor as u64) {
                let record = match frame.head.kind {
                    FrameKind::Record => StoredRecord::decode(keyspace, frame.payload).ok(),
                    _ => None,
                };
                let record = record.map(|appended| ObservedRecord::from_appended(&appended));
                let (from, offset) = (cursor, offset + cursor as u64);
                cursor += frame.end;
                visit(RecordFrameWrite {
                    member,
                    file: *file,
                    offset,
                    frame: &bytes[from..cursor],
                    record,
                })?;
                if cursor >= bytes.len() {
                    break;
                }
            }
        }
    }
    Ok(())
}
