//! The first step of startup: identifies the data directory and picks the base snapshot.

use alloc::vec;
use alloc::vec::Vec;

use synod_base::{LogIndex, LogPosition, Membership, Time, mark};
use synod_wal::{DiskOp, FileName, RecoverError, Wal, WalRecovery};

use crate::base::{BaseState, SnapshotLoadError};
use crate::format::{BootstrapConfig, FORMAT_VERSION, FormatFile, StoreIdentity};
use crate::image::DirectoryImage;
use crate::options::MachineOptions;
use crate::report::{MachineOpenError, RecoveryReport};

/// A data directory whose format file was read.
#[derive(Debug)]
pub struct StoreDirectory {
    options: MachineOptions,
    format: FormatFile,
    files: Vec<FileName>,
    is_new: bool,
}

impl StoreDirectory {
    /// Reads the format file, or uses `bootstrap` if the directory is empty.
    ///
    /// # Errors
    /// Fails if the format file is corrupt, has an unsupported version, or is missing although
    /// there is data.
    pub fn read(
        options: MachineOptions,
        bootstrap: BootstrapConfig,
        image: &impl DirectoryImage,
    ) -> Result<Self, MachineOpenError> {
        let files = image.files();
        let found = read_format(image, &files)?;
        let is_new = found.is_none();
        let format = found.unwrap_or_else(|| FormatFile::new(bootstrap));
        Ok(Self { options, format, files, is_new })
    }

    #[must_use]
    pub fn identity(&self) -> StoreIdentity {
        self.format.identity
    }

    #[must_use]
    pub fn files(&self) -> &[FileName] {
        &self.files
    }

    #[must_use]
    pub fn log_config(&self) -> synod_wal::WalConfig {
        let MachineOptions { group, segment_bytes, .. } = self.options;
        synod_wal::WalConfig { cluster: self.format.identity.cluster, group, segment_bytes }
    }

    pub(crate) fn options(&self) -> &MachineOptions {
        &self.options
    }

    /// Returns the snapshots' indices in ascending order.
    pub(crate) fn snapshots(&self) -> Vec<LogIndex> {
        let index = |file: &FileName| match file {
            FileName::Snapshot(index) => Some(*index),
            _ => None,
        };
        let mut indices: Vec<LogIndex> = self.files.iter().filter_map(index).collect();
        indices.sort_unstable();
        indices
    }

    /// Loads the newest intact snapshot from which the log continues, falling back to the empty
    /// state.
    pub(crate) fn find_base(
        &self,
        now: Time,
        image: &impl DirectoryImage,
        open_log: impl Fn(LogPosition, &Membership) -> Result<WalRecovery, RecoverError>,
        report: &mut RecoveryReport,
    ) -> Result<(BaseState, WalRecovery), MachineOpenError> {
        report.is_new = self.is_new;
        let recovery = |base: &BaseState| open_log(base.state.applied, &base.state.membership);
        let mut first_error = None;
        for index in self.snapshots().into_iter().rev() {
            match BaseState::load(now, &self.options, self.identity(), image, index) {
                // Never fall back if the newest snapshot is intact: a log that does not continue
                // from it is itself corrupt.
                Ok(base) if first_error.is_none() => {
                    let recovery = recovery(&base)?;
                    return Ok((base, recovery));
                }
                Ok(base) => {
                    if let Ok(recovery) = recovery(&base) {
                        mark!(ReplicaOlderSnapshotUsed);
                        return Ok((base, recovery));
                    }
                }
                Err(SnapshotLoadError::Read(error)) => return Err(error.into()),
                Err(SnapshotLoadError::Corrupt { file, offset, reason }) => {
                    report.corrupt_snapshots.push(FileName::Snapshot(index));
                    first_error = first_error.or(Some(MachineOpenError::CorruptSnapshot {
                        file,
                        offset,
                        reason,
                    }));
                }
            }
        }
        let base = BaseState::empty(now, &self.options, self.format.membership.clone());
        match (recovery(&base), first_error) {
            (Ok(recovery), _) => Ok((base, recovery)),
            (Err(_), Some(error)) => Err(error),
            (Err(error), None) => Err(error.into()),
        }
    }

    /// Makes the log's first batch create the format file, or remove a draft left by a crash.
    pub(crate) fn queue_format_ops(&self, wal: &mut Wal) {
        if self.is_new {
            wal.enqueue(self.format.ops());
        } else if self.files.contains(&FileName::FormatDraft) {
            wal.enqueue(vec![DiskOp::Remove { file: FileName::FormatDraft }]);
        }
    }
}

impl StoreIdentity {
    /// Reads a directory's identity, or returns `None` if it is empty.
    ///
    /// # Errors
    /// Fails if the format file is corrupt, has an unsupported version, or is missing although
    /// there is data.
    pub fn read(image: &impl DirectoryImage) -> Result<Option<Self>, MachineOpenError> {
        Ok(read_format(image, &image.files())?.map(|format| format.identity))
    }
}

fn read_format(
    image: &impl DirectoryImage,
    files: &[FileName],
) -> Result<Option<FormatFile>, MachineOpenError> {
    if !files.contains(&FileName::Format) {
        // The ring file holds only metadata about the log, so without a log it does not count as
        // data.
        let is_data = |file: &&FileName| !file.is_draft() && **file != FileName::Ring;
        return match files.iter().find(is_data) {
            Some(data_file) => Err(MachineOpenError::MissingFormat { data_file: *data_file }),
            None => Ok(None),
        };
    }
    let bytes = image.read(FileName::Format, 0, 1 << 20)?;
    let format = FormatFile::read(&bytes)
        .map_err(|source| MachineOpenError::CorruptFormatFile { source })?;
    if format.version != FORMAT_VERSION {
        let (found, supported) = (format.version, FORMAT_VERSION);
        return Err(MachineOpenError::UnsupportedVersion { found, supported });
    }
    Ok(Some(format))
}
