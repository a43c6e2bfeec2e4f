//! What an operator should know of, although the member works on.

use alloc::string::String;
use core::time::Duration;

use synod_base::Position;
use synod_wal::FileName;
use thiserror::Error as ThisError;

/// Something is wrong that the member works on with.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum MachineWarning {
    /// A snapshot could not be written.
    #[error(
        "no snapshot could be stored: {reason}; the member works on, its log grows, and it tries \
         again in {} s",
        retry_after.as_secs()
    )]
    SnapshotWriteFailed {
        /// Why, naming the file.
        reason: String,
        /// The pause before the next.
        retry_after: Duration,
    },
    /// The snapshot that a leader sent could not be written.
    #[error(
        "the snapshot that the leader sends could not be stored: {reason}; the member stays behind, \
         and takes none for {} s",
        retry_after.as_secs()
    )]
    SnapshotReceiveFailed {
        /// Why, naming the file.
        reason: String,
        /// The pause before the next.
        retry_after: Duration,
    },
    /// The disk is so slow that what is written meanwhile overtook a snapshot.
    #[error(
        "a snapshot took too long for what was written meanwhile; another one has begun, with larger \
         syncs: the disk is too slow for these writes"
    )]
    SnapshotAborted,
    /// Records are gone, and there is nobody else who has them.
    #[error(
        "{file} is damaged: of the records {first} to {last} some can't be read any more, and no other member has them; \
         all others are well. A backup may have them"
    )]
    RecordsLost {
        file: FileName,
        /// Its first record.
        first: Position,
        last: Position,
    },
    /// The disk had damaged records.
    #[error("{file} was damaged, and was written anew with the records of another member")]
    RecordsRepaired { file: FileName },
    /// There is no room for the records of streams.
    #[error(
        "the disk is full: records of streams wait in memory until there is room, and no snapshot \
         is cut: {reason}"
    )]
    RecordsStalled {
        /// What failed, naming the file.
        reason: String,
    },
    /// The disk was so full that the older of two snapshots had to go, or the log before the only one.
    #[error(
        "the disk is full: all that is older than the newest snapshot was removed; if that one is \
         damaged, only other members or a backup can replace it"
    )]
    FallbackRemoved,
    /// Writes wait for a snapshot, so that the log does not grow for ever.
    #[error("writes are slowed until a snapshot is stored: the disk is too slow for both")]
    WritesSlowed,
}
