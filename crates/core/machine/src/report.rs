//! The report and errors of startup.

use alloc::vec::Vec;

use synod_base::{DecodeError, LogIndex, LogPosition, Term};
use synod_wal::{FileName, RECOVERY_HINT, RecoverError};
use thiserror::Error as ThisError;

use crate::image::ImageReadError;

/// The reason a replica failed to start. Nothing was changed on disk.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[non_exhaustive]
pub enum MachineOpenError {
    /// An intact log entry that this release can't read.
    #[error("log entry {index} can't be read ({source}); start the release that wrote it")]
    UndecodableEntry { index: LogIndex, source: DecodeError },
    /// The state needs a newer release.
    #[error(
        "the cluster has feature level {needed}, and this release understands {supported}: start \
         a newer one"
    )]
    UnsupportedFeatureLevel {
        /// The level of the state.
        needed: u32,
        /// The newest level that this release supports.
        supported: u32,
    },
    /// The format file is corrupt.
    #[error("{} is damaged ({source}); {RECOVERY_HINT}", FileName::Format)]
    CorruptFormatFile { source: DecodeError },
    /// The log can't be read back.
    #[error(transparent)]
    Log(#[from] RecoverError),
    /// The directory has data but no format file.
    #[error("{} is missing, but {data_file} exists; {RECOVERY_HINT}", FileName::Format)]
    MissingFormat { data_file: FileName },
    /// A file can't be read.
    #[error(transparent)]
    Read(#[from] ImageReadError),
    /// A snapshot or its record files are corrupt, and recovery from an older snapshot is
    /// impossible.
    #[error(
        "{file} is damaged at byte {offset} ({reason}), and the log does not reach back far \
         enough to recover without it; {RECOVERY_HINT}"
    )]
    CorruptSnapshot {
        /// The newest corrupt snapshot, or its corrupt record file.
        file: FileName,
        offset: u64,
        reason: &'static str,
    },
    /// A snapshot has a higher term than the log.
    #[error(
        "{file} has term {term}, but the log's highest term is {known}: they are from different \
         data directories; {RECOVERY_HINT}"
    )]
    ForeignSnapshot {
        file: FileName,
        /// The term of the snapshot's last entry.
        term: Term,
        /// The highest term in the log.
        known: Term,
    },
    /// The directory was written by another release.
    #[error(
        "the data directory has format {found}, and this release reads format {supported}: start \
         the release that wrote it, or move the directory away to start without its data"
    )]
    UnsupportedVersion { found: u32, supported: u32 },
}

/// Describes the data directory as startup found it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The directory was empty.
    pub is_new: bool,
    /// The snapshot that the state started from; zero for none.
    pub snapshot: LogIndex,
    /// Number of log entries after the snapshot.
    pub replayed: u64,
    /// The last entry that the directory has, in its log or its snapshot.
    pub last: LogPosition,
    /// Corrupt snapshots that were skipped.
    pub corrupt_snapshots: Vec<FileName>,
    /// The newest snapshot, if the log marks it as durable but the file is missing.
    pub missing_snapshot: Option<FileName>,
    /// Files with data that was in the page cache but not on disk. Log segments are copied, and
    /// records are rewritten.
    pub unsynced_files: Vec<FileName>,
    /// Corruption in the log. The member runs without the affected entries until its peers resend
    /// them.
    pub log_corruption: Option<RecoverError>,
    /// The last entry that the member may have acknowledged and lost; zero for none.
    pub lost_up_to: LogPosition,
    /// The last entry known to be committed. Later entries may never have been acknowledged.
    pub committed: LogPosition,
}
