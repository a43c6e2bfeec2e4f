//! Builds a backup from all data in one data directory.
//!
//! A member needs a quorum to learn which entries at the end of its log are committed. If the
//! quorum is permanently lost, any of them may have been acknowledged, so all are applied: a write
//! with an unknown outcome may take effect, and an acknowledged one must. The directory is not
//! modified.

use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition, Membership, Time};
use synod_machine::{
    Backup, BackupError, BootstrapConfig, DirectoryImage, MachineLoader, MachineOpenError,
    StoreDirectory, StoreIdentity,
};
use synod_wal::{DamagePolicy, FileName, RecoverError, RecoveredLog, WalRecovery};
use thiserror::Error as ThisError;

use crate::options::ReplicaOptions;
use crate::replay::{apply_committed, apply_entry, decode_entry};

/// The state after the last entry of a directory's log.
#[derive(Debug)]
pub struct SalvagedBackup {
    /// The salvaged state, with the latest membership in the log.
    pub backup: Backup,
    pub report: SalvageReport,
}

/// Describes how recent and how reliable a salvaged state is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SalvageReport {
    /// The cluster and member that the directory belongs to.
    pub identity: StoreIdentity,
    /// The last entry that was applied.
    pub last: LogPosition,
    /// The latest entry timestamp, since the Unix epoch, or zero if there is none.
    pub time: Time,
    /// The number of trailing entries that are not known to be committed.
    pub uncertain_entries: u64,
    pub log_corruption: Option<RecoverError>,
    /// The position up to which the member has lost entries, or zero.
    pub lost_up_to: LogPosition,
    /// Snapshots that were skipped as corrupt.
    pub corrupt_snapshots: Vec<FileName>,
}

/// The reason that a directory cannot be salvaged.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum SalvageError {
    /// A record file is corrupt. Offsets refer to the concatenation of all record files, in record
    /// order.
    #[error("the stream record files are corrupt")]
    CorruptRecords(#[from] BackupError),
    /// The directory has no data, or its member never received any.
    #[error("the directory has no intact snapshot and no log that starts at the first entry")]
    Empty,
    /// The directory is from another release, or is unreadable.
    #[error(transparent)]
    Open(#[from] MachineOpenError),
    /// The snapshot needs a record file that is corrupt or missing.
    #[error("{0} is corrupt or missing; only another member or a backup has its records")]
    RecordFileLost(FileName),
}

/// Applies a directory's whole log to its latest intact snapshot. A corrupt log is applied up to
/// the corruption.
///
/// # Errors
/// Fails if the directory is empty, unreadable or from another release, or if its stream records
/// are corrupt.
pub fn salvage(
    options: &ReplicaOptions,
    image: impl DirectoryImage + 'static,
) -> Result<SalvagedBackup, SalvageError> {
    let identity = StoreIdentity::read(&image)?.ok_or(SalvageError::Empty)?;
    let unused_bootstrap = BootstrapConfig { identity, membership: Membership::default() };
    let directory = StoreDirectory::read(options.into(), unused_bootstrap, &image)?;
    let open_log = |base: LogPosition, _: &Membership| {
        WalRecovery::new(directory.log_config(), base, directory.files(), DamagePolicy::Repair)
    };
    let (mut loader, recovery) = MachineLoader::new(Time::ZERO, &directory, &image, open_log)?;
    if let Some(file) = loader.corrupt_record_file() {
        return Err(SalvageError::RecordFileLost(file));
    }
    let report = apply_log(&mut loader, recovery, identity)?;
    if report.last.index == LogIndex::ZERO {
        return Err(SalvageError::Empty);
    }
    let state = loader.detach();
    Ok(SalvagedBackup { backup: state.into_backup(image)?, report })
}

fn apply_log(
    loader: &mut MachineLoader<'_, impl DirectoryImage>,
    mut recovery: WalRecovery,
    identity: StoreIdentity,
) -> Result<SalvageReport, MachineOpenError> {
    while loader.read_segment(&mut recovery)? {
        apply_committed(loader, &mut recovery, identity.member)?;
    }
    let RecoveredLog { entries, damage: corruption, maybe_lost: lost_up_to, committed, .. } =
        recovery.finish_without_vote()?;
    let mut committed = committed.index;
    for entry in entries {
        apply_entry(loader, decode_entry(&entry)?, entry.payload.len())?;
        // Every durable entry of a sole voter is committed.
        if loader.membership().is_only_voter(identity.member) {
            committed = committed.max(entry.position.index);
        }
    }
    loader.end_batch()?;
    let last = loader.applied();
    Ok(SalvageReport {
        identity,
        last,
        time: loader.keyspaces().clock(),
        uncertain_entries: last.index.get().saturating_sub(committed.get()),
        log_corruption: corruption,
        lost_up_to,
        corrupt_snapshots: loader.corrupt_snapshots().to_vec(),
    })
}
