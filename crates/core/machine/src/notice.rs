//! Notifications from the machine to its replica.

use alloc::string::String;

use synod_base::{
    Bytes, KeyspaceId, LogIndex, LogPosition, MemberId, Position, SnapshotMeta, Time,
};

/// An event that the consensus protocol must handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MachineNotice {
    /// A snapshot chunk was read for another member. `bytes` is `None` if the snapshot was removed
    /// or is corrupt.
    ChunkRead { to: MemberId, snapshot: LogPosition, offset: u64, bytes: Option<Bytes> },
    /// The member cannot continue. The replica fails the protocol's pending requests, then calls
    /// [`halt`](crate::Machine::halt).
    Fatal { reason: String },
    /// This member already has the first `stored_bytes` bytes of the incoming snapshot, so the
    /// sender can skip ahead.
    IncomingProgress { snapshot: LogPosition, stored_bytes: u64 },
    /// The transfer has finished. If `is_intact`, the snapshot is durable and can be
    /// [installed](crate::Machine::install_snapshot). Otherwise it differs from the announced one.
    IncomingReceived { snapshot: LogPosition, is_intact: bool },
    /// The incoming snapshot cannot be stored, and no other should be sent before `until`.
    IncomingRejected { until: Time },
    /// The [awaited](crate::Machine::awaits_records) files are repaired, so entries can be applied
    /// again.
    RecordsArrived,
    /// Send these bytes to another member, in reply to its [`RecordsWanted`](Self::RecordsWanted).
    RecordsRead { to: MemberId, location: RecordFileLocation, bytes: Bytes },
    /// Request the bytes of a record file from another member, starting at `location`.
    RecordsWanted { to: MemberId, location: RecordFileLocation },
    /// It is time to propose the [commands that drop old
    /// records](crate::Machine::retention_commands).
    RetentionDue,
    /// A snapshot written by this member is durable. [Older
    /// files](crate::Machine::remove_old_files) can be removed.
    SnapshotWritten(SnapshotMeta),
    /// The retained snapshot at this index is corrupt. A new one is due as soon as a later entry is
    /// applied.
    SnapshotCorrupt(LogIndex),
    /// The snapshot has finished [loading](crate::Machine::is_loading), so entries can be applied
    /// again.
    SnapshotLoaded,
}

/// A byte offset in a record file. These files are identical on every member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFileLocation {
    pub keyspace: KeyspaceId,
    /// The file's first record.
    pub first: Position,
    pub offset: u64,
}
