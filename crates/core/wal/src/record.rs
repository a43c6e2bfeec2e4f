//! Records that can be appended to the log.

use synod_base::{HardState, LogIndex, LogPosition, Term};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalRecord<'a> {
    /// A log entry. Indexes must be consecutive.
    Entry { index: LogIndex, term: Term, payload: &'a [u8] },
    /// Term and vote, which must be durable before the member acts on them.
    HardState(HardState),
    /// Sets the log's last entry. Later entries are discarded, because a new leader overwrote them
    /// (Raft §5.3). If the position is past the end, a snapshot covers the gap and the log
    /// continues from there (Raft §7).
    Last(LogPosition),
    /// The snapshot at this index is durable.
    SnapshotMarker {
        /// The last entry that the snapshot holds.
        index: LogIndex,
        /// That entry's term.
        term: Term,
    },
    /// The member may have acknowledged and then lost entries up to this position. Until its log
    /// reaches the position, it must not act as if it never had them. Zero clears the position.
    MaybeLost(LogPosition),
}
