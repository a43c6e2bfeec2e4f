//! Warnings for operators.

use alloc::string::String;
use core::time::Duration;

use synod_base::Position;
use synod_wal::FileName;
use thiserror::Error as ThisError;

/// A problem that does not stop the member.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum MachineWarning {
    #[error(
        "failed to store a snapshot: {reason}; the member keeps running, its log grows, and it \
         retries in {} s",
        retry_after.as_secs()
    )]
    SnapshotWriteFailed {
        /// The error message, including the file name.
        reason: String,
        retry_after: Duration,
    },
    #[error(
        "failed to store the leader's snapshot: {reason}; the member stays behind, and accepts \
         no snapshot for {} s",
        retry_after.as_secs()
    )]
    SnapshotReceiveFailed {
        /// The error message, including the file name.
        reason: String,
        retry_after: Duration,
    },
    /// Concurrent writes made a snapshot exceed its hold limits.
    #[error(
        "a snapshot could not keep up with writes and was restarted with larger syncs: the disk \
         is too slow for this write rate"
    )]
    SnapshotAborted,
    /// A record file is corrupt, and no other member has a copy.
    #[error(
        "{file} is damaged: some of the records {first} to {last} are unreadable, and no other \
         member has them; all other records are intact. A backup may have the lost records"
    )]
    RecordsLost {
        file: FileName,
        /// The file's first position.
        first: Position,
        last: Position,
    },
    #[error("{file} was damaged, and was repaired from another member")]
    RecordsRepaired { file: FileName },
    #[error(
        "the disk is full: stream records stay in memory and snapshots are paused until space is \
         freed: {reason}"
    )]
    RecordsStalled {
        /// The error message, including the file name.
        reason: String,
    },
    /// A full disk forced the removal of the older snapshot, or of the log before the only one.
    #[error(
        "the disk is full: snapshots and log segments older than the newest snapshot were \
         removed; if that snapshot is damaged, only other members or a backup can replace it"
    )]
    FallbackRemoved,
    /// Writes wait for a snapshot, so that the log does not grow for ever.
    #[error("writes are slowed until a snapshot is stored: the disk is too slow for both")]
    WritesSlowed,
}
