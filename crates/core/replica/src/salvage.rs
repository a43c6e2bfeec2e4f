//! Everything that one data directory holds, as a backup.
//!
//! A member learns from a quorum which entries at the end of its log are committed. When the quorum is gone for good,
//! any of them may have been acknowledged. So all are applied: a write whose outcome was unknown may take effect, and
//! one that was acknowledged must. The directory is only read.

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
    /// Its membership is the newest that the log names.
    pub backup: Backup,
    pub report: SalvageReport,
}

/// How far a salvaged state reaches, and what is in doubt about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SalvageReport {
    /// Whose data the directory holds.
    pub identity: StoreIdentity,
    /// The last entry that was applied.
    pub last: LogPosition,
    /// The newest time that an entry names, since the Unix epoch; zero when none does.
    pub time: Time,
    /// How many entries at the end are not known to be committed.
    pub uncertain: u64,
    /// What was found damaged in the log.
    pub log_corruption: Option<RecoverError>,
    /// The member once had entries up to here and has lost them; zero for none.
    pub lost_up_to: LogPosition,
    /// Snapshots that were damaged and done without.
    pub corrupt_snapshots: Vec<FileName>,
}

/// Why a directory gives no backup.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum SalvageError {
    /// A file of streams' records is damaged. The files count as one, in the order of their records.
    #[error("the files of streams' records are damaged")]
    Backup(#[from] BackupError),
    /// The directory has no data, or its member never received any.
    #[error("it holds no intact snapshot, and no log from the first entry on")]
    Empty,
    /// The directory is of another release, or can't be read.
    #[error(transparent)]
    Open(#[from] MachineOpenError),
    /// The snapshot needs a file that is damaged.
    #[error("{0} is damaged or missing, and only another member or a backup has its records")]
    Records(FileName),
}

/// Applies the whole log of a directory to its newest intact snapshot. A damaged log is applied up to the damage.
///
/// # Errors
/// When the directory is empty, of another release or unreadable, or records of streams are damaged.
pub fn salvage(
    options: &ReplicaOptions,
    image: impl DirectoryImage + 'static,
) -> Result<SalvagedBackup, SalvageError> {
    let identity = StoreIdentity::read(&image)?.ok_or(SalvageError::Empty)?;
    let unused = BootstrapConfig { identity, membership: Membership::default() };
    let directory = StoreDirectory::read(options.into(), unused, &image)?;
    let open_log = |base: LogPosition, _: &Membership| {
        WalRecovery::new(directory.log_config(), base, directory.files(), DamagePolicy::Repair)
    };
    let (mut loader, recovery) = MachineLoader::new(Time::ZERO, &directory, &image, open_log)?;
    if let Some(file) = loader.corrupt_record_file() {
        return Err(SalvageError::Records(file));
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
        // What a sole voter has on its disk is committed.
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
        uncertain: last.index.get().saturating_sub(committed.get()),
        log_corruption: corruption,
        lost_up_to,
        corrupt_snapshots: loader.corrupt_snapshots().to_vec(),
    })
}
