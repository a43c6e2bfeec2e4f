//! Recovery errors, which also describe repaired damage.

use alloc::boxed::Box;

use synod_base::LogIndex;
use thiserror::Error as ThisError;

use crate::FileName;

/// The hint for operators when a data directory cannot be recovered.
pub const RECOVERY_HINT: &str = "in a Raft cluster, replace the member (`synod member remove`, then --join with an empty \
    directory) and never put an old copy of its directory back; without one, restore a backup into an empty \
    directory (`synod snapshot restore`)";

/// The response to damage, which is the loss or corruption of durable bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagePolicy {
    /// Fail. For a member without peers, which has the only copy.
    Refuse,
    /// Truncate the log before the damage and record the possible loss. For a member whose peers
    /// can resend the entries.
    Repair,
}

/// A failure to recover the log. The disk is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum RecoverError {
    /// Durable bytes are corrupt.
    #[error("{file} is damaged at byte {offset}: {reason}; {RECOVERY_HINT}")]
    Damaged { file: FileName, offset: u64, reason: &'static str },
    /// The log ends before the snapshot that was taken from it.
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
    /// The damage may include the newest term and vote, so the member's vote is unknown.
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
    Hole { file: FileName, offset: u64, expected: LogIndex, found: LogIndex },
    /// The newest segment is missing.
    #[error(
        "log segment {sequence} is missing, although records in it were acknowledged; \
         {RECOVERY_HINT}"
    )]
    MissingNewest { sequence: u64 },
    #[error("the log segment with entry {index} is missing (before {before}); {RECOVERY_HINT}")]
    MissingSegment {
        /// The first missing entry.
        index: LogIndex,
        /// The segment after the gap.
        before: FileName,
    },
    /// An intact record that a newer release wrote.
    #[error(
        "{file} holds a record of kind {kind} version {version} at byte {offset}, which this \
         release does not know; start the release that wrote it"
    )]
    Unsupported { file: FileName, offset: u64, kind: u8, version: u8 },
}
