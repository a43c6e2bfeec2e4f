//! What a start has found, or why it has failed.

use alloc::vec::Vec;

use synod_base::{DecodeError, LogIndex, LogPosition, Term};
use synod_wal::{FileName, RECOVERY_HINT, RecoverError};
use thiserror::Error as ThisError;

use crate::image::ImageReadError;

/// Why a replica can't start. Nothing was changed on disk.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum MachineOpenError {
    /// An intact log entry that this release can't read.
    #[error("log entry {index} can't be read ({source}); start the release that wrote it")]
    Entry {
        index: LogIndex,
        /// What is wrong in it.
        source: DecodeError,
    },
    /// The state needs a newer release.
    #[error(
        "the cluster has feature level {needed}, and this release understands {supported}: start \
         a newer one"
    )]
    FeatureLevel {
        /// The level of the state.
        needed: u32,
        /// The newest that this release understands.
        supported: u32,
    },
    /// The format file is damaged.
    #[error("{} is damaged ({source}); {RECOVERY_HINT}", FileName::Format)]
    Format {
        /// What is wrong in it.
        source: DecodeError,
    },
    /// The log can't be read back.
    #[error(transparent)]
    Log(#[from] RecoverError),
    /// There is data, but nothing says whose.
    #[error("{} is missing beside {data_file}; {RECOVERY_HINT}", FileName::Format)]
    MissingFormat { data_file: FileName },
    /// A file can't be read.
    #[error(transparent)]
    Read(#[from] ImageReadError),
    /// A snapshot or its records are damaged, and no older one with the log after it can take its place.
    #[error(
        "{file} is damaged at byte {offset} ({reason}), and the log does not reach back far enough \
         to do without it; {RECOVERY_HINT}"
    )]
    Snapshot {
        /// The newest damaged snapshot, or the file with its records.
        file: FileName,
        offset: u64,
        /// What is wrong there.
        reason: &'static str,
    },
    /// A snapshot is newer than the log has ever been.
    #[error(
        "{file} is of term {term}, and the log knows of no term after {known}: they are not from \
         one data directory; {RECOVERY_HINT}"
    )]
    ForeignSnapshot {
        file: FileName,
        /// The term of its last entry.
        term: Term,
        /// The newest term that the log knows of.
        known: Term,
    },
    /// The directory was written by another release.
    #[error(
        "the data directory has format {found}, and this release reads format {supported}: start \
         the release that wrote it, or move the directory away to start without its data"
    )]
    UnsupportedVersion {
        found: u32,
        /// The version that can be read.
        supported: u32,
    },
}

/// What was found at the start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The directory was empty.
    pub is_new: bool,
    /// The snapshot that the state started from; zero for none.
    pub snapshot: LogIndex,
    /// Entries found in the log behind it.
    pub replayed: u64,
    /// The last entry that the directory has, in its log or its snapshot.
    pub last: LogPosition,
    /// Snapshots that were damaged and done without.
    pub corrupt_snapshots: Vec<FileName>,
    /// The newest snapshot, when the log says that it was durable and it is not there.
    pub missing: Option<FileName>,
    /// Files of which the disk lacked what was read. The log goes on from copies; records are written again.
    pub copied: Vec<FileName>,
    /// What was found damaged in the log. The member goes on without it until its peers have
    /// brought it back.
    pub log_damage: Option<RecoverError>,
    /// The last entry that the member may have acknowledged and lost; zero for none.
    pub unknown: LogPosition,
    /// The last entry known to be committed. Those behind it may never have been acknowledged.
    pub committed: LogPosition,
}
