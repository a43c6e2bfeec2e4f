//! What can be appended to the log.

use synod_base::{HardState, LogIndex, LogPosition, Term};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalRecord<'a> {
    /// A log entry. Its index must follow the one before.
    Entry {
        index: LogIndex,
        /// The term that made it.
        term: Term,
        payload: &'a [u8],
    },
    /// Term and vote, which must be durable before the member acts on them.
    HardState(HardState),
    /// From here on the log's last entry is this one. Entries behind it are gone (a new leader has
    /// overwritten them, Raft §5.3); when it lies behind the end, everything up to it is covered by
    /// a snapshot and the log goes on from there (Raft §7).
    Last(LogPosition),
    /// The snapshot at this index is durable.
    SnapshotMarker {
        /// The last entry that the snapshot holds.
        index: LogIndex,
        /// That entry's term.
        term: Term,
    },
    /// This member may have acknowledged entries up to this position that its disk then lost. Until
    /// its log reaches the position it must not speak as if it had never had them. Zero ends that.
    MaybeLost(LogPosition),
}
