//! Why a log cannot be read back, or what was wrong with one that was repaired.

use alloc::boxed::Box;

use synod_base::LogIndex;
use thiserror::Error as ThisError;

use crate::FileName;

/// What an operator does about a data directory that can't be read back.
pub const RECOVERY_HINT: &str = "in a Raft cluster, replace the member (`synod member remove`, then --join with an empty \
    directory) and never put an old copy of its directory back; without one, restore a backup into an empty \
    directory (`synod snapshot restore`)";

/// What to do about damage: bytes that were durable and are not what was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagePolicy {
    /// Fail. For a member without peers: what it lost, nobody has.
    Refuse,
    /// Cut the log before the damage and remember what may have been lost. For a member whose peers
    /// can send it again.
    Repair,
}

/// Why the log cannot be read back. Nothing was changed on disk.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum RecoverError {
    /// Bytes that were durable are not what was written.
    #[error("{file} is damaged at byte {offset}: {reason}; {RECOVERY_HINT}")]
    Damaged {
        file: FileName,
        offset: u64,
        /// What is wrong there.
        reason: &'static str,
    },
    /// The log ends before the snapshot that was cut from it.
    #[error(
        "the log ends at entry {last}, before the snapshot at entry {base}: its newest segment is \
         missing; {RECOVERY_HINT}"
    )]
    EndsEarly {
        /// The newest entry found.
        last: LogIndex,
        /// The snapshot's entry.
        base: LogIndex,
    },
    /// The log is damaged where the newest term and vote may have been, so the member can no longer
    /// tell whom it voted for.
    #[error(
        "term and vote may be lost; remove this member from its cluster, and add it under a new \
         id with an empty data directory"
    )]
    HardStateLost {
        #[source]
        damage: Box<RecoverError>,
    },
    /// An entry is missing between two others.
    #[error(
        "{file} holds entry {found} at byte {offset} where entry {expected} must be; \
         {RECOVERY_HINT}"
    )]
    Hole {
        file: FileName,
        offset: u64,
        /// The entry that must come.
        expected: LogIndex,
        /// The entry that is there.
        found: LogIndex,
    },
    /// The newest segment is missing.
    #[error(
        "log segment {sequence} is missing, although records in it were acknowledged; \
         {RECOVERY_HINT}"
    )]
    MissingNewest { sequence: u64 },
    /// A segment is missing.
    #[error("the log segment with entry {index} is missing (before {before}); {RECOVERY_HINT}")]
    MissingSegment {
        /// The first entry that it must hold.
        index: LogIndex,
        /// The segment after it.
        before: FileName,
    },
    /// An intact record that a newer release wrote.
    #[error(
        "{file} holds a record of kind {kind} version {version} at byte {offset}, which this \
         release does not know; start the release that wrote it"
    )]
    Unsupported {
        file: FileName,
        offset: u64,
        /// The record's kind.
        kind: u8,
        version: u8,
    },
}
