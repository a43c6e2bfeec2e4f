//! What the machine tells the replica around it.

use alloc::string::String;

use synod_base::{
    Bytes, KeyspaceId, LogIndex, LogPosition, MemberId, Position, SnapshotMeta, Time,
};

/// Something that the protocol must hear of, or decide on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MachineNotice {
    /// A part of a snapshot was read for another member. `bytes` is `None` when the snapshot is gone or damaged.
    ChunkRead { to: MemberId, snapshot: LogPosition, offset: u64, bytes: Option<Bytes> },
    /// The member can't go on. The replica answers those who wait for the protocol, then calls
    /// [`halt`](crate::Machine::halt).
    Fatal { reason: String },
    /// The first `held` bytes of the incoming snapshot are here, which is more than were sent.
    IncomingHeld { snapshot: LogPosition, held: u64 },
    /// The incoming snapshot is durable and can be [installed](crate::Machine::install_snapshot), or it is not the
    /// one that was announced.
    IncomingReceived { snapshot: LogPosition, is_intact: bool },
    /// The incoming snapshot can't be stored, and no other should come before `until`.
    IncomingRejected { until: Time },
    /// The files that the machine [awaited](crate::Machine::awaits_records) are there: entries can be applied again.
    RecordsArrived,
    /// Another member is to get these bytes in answer to its [`RecordsWanted`](Self::RecordsWanted).
    RecordsRead { to: MemberId, location: RecordFileLocation, bytes: Bytes },
    /// Another member is to be asked for what a file of records has from this place on.
    RecordsWanted { to: MemberId, location: RecordFileLocation },
    /// It is time to propose the [drops that are due](crate::Machine::due_drops).
    RetentionDue,
    /// A snapshot that this member has cut is durable. [Older files](crate::Machine::remove_old_files) can go.
    SnapshotWritten(SnapshotMeta),
    /// The kept snapshot at this entry is damaged. Another is due as soon as a later entry is applied.
    SnapshotCorrupt(LogIndex),
    /// The snapshot that was [being loaded](crate::Machine::is_loading) is the state: entries can be applied again.
    SnapshotLoaded,
}

/// A byte in a file of records. These files are the same on every member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFileLocation {
    pub keyspace: KeyspaceId,
    /// The file's first record.
    pub first: Position,
    pub offset: u64,
}
