//! The second step of startup: reads the log, and applies the entries known to be committed.
//!
//! The log since the last snapshot may not fit in memory, so the replica may apply entries as soon
//! as their segment has been read. The stream records that they append are
//! [compared](ReplayVerifier) with the record files.

use alloc::vec::Vec;
use core::fmt;

use synod_base::{LogPosition, Membership, SnapshotMeta, Time};
use synod_keyspace::{CommandRequest, Keyspaces};
use synod_wal::{FileName, RecoverError, RecoveredLog, WalEntry, WalRecovery};

use crate::backup::DetachedState;
use crate::base::BaseState;
use crate::directory::StoreDirectory;
use crate::image::{DirectoryImage, read_skipping_bad_blocks};
use crate::machine::Machine;
use crate::records::{RecordFile, ReplayVerifier};
use crate::report::{MachineOpenError, RecoveryReport};
use crate::retained::RetainedSnapshots;
use crate::state::FeatureLevelError;

/// Bytes of entries to apply between comparisons with the record files.
const COMPARE_BATCH_BYTES: usize = 2 << 20;

/// Recovers a [`Machine`] from a snapshot and the log.
pub struct MachineLoader<'a, I> {
    directory: &'a StoreDirectory,
    image: &'a I,
    base: BaseState,
    verifier: ReplayVerifier<'a, I>,
    report: RecoveryReport,
    /// Total size of the applied entries.
    applied_bytes: u64,
    uncompared_bytes: usize,
}

/// The result of a successful startup.
#[derive(Debug)]
pub struct RecoveredMachine<M> {
    pub machine: Machine<M>,
    /// The log entries after the recovery's base.
    pub entries: Vec<WalEntry>,
    pub report: RecoveryReport,
}

impl<'a, I: DirectoryImage> MachineLoader<'a, I> {
    /// Loads the newest intact snapshot from which the log continues. `open_log` takes a snapshot's
    /// position and membership, and fails if the log does not reach back that far.
    ///
    /// # Errors
    /// Fails if no snapshot is usable, or the state needs a newer release.
    pub fn new(
        now: Time,
        directory: &'a StoreDirectory,
        image: &'a I,
        open_log: impl Fn(LogPosition, &Membership) -> Result<WalRecovery, RecoverError>,
    ) -> Result<(Self, WalRecovery), MachineOpenError> {
        let mut report = RecoveryReport::default();
        let (base, recovery) = directory.find_base(now, image, open_log, &mut report)?;
        report.snapshot = base.state.applied.index;
        let verifier = ReplayVerifier::new(image);
        let loader = Self {
            directory,
            image,
            base,
            verifier,
            report,
            applied_bytes: 0,
            uncompared_bytes: 0,
        };
        loader.check_features()?;
        Ok((loader, recovery))
    }

    /// Returns the snapshot that the state started from.
    #[must_use]
    pub fn snapshot(&self) -> Option<&SnapshotMeta> {
        self.base.file.as_ref().map(|file| &file.meta)
    }

    /// Returns the position of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> LogPosition {
        self.base.state.applied
    }

    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.base.state.membership
    }

    #[must_use]
    pub fn keyspaces(&self) -> &Keyspaces {
        &self.base.state.keyspaces
    }

    /// Feeds the next segment to `recovery`. Returns whether more follow.
    ///
    /// # Errors
    /// Fails if the segment is unreadable, or `recovery` rejects it.
    pub fn read_segment(&mut self, recovery: &mut WalRecovery) -> Result<bool, MachineOpenError> {
        let Some(file) = recovery.next_file() else { return Ok(false) };
        let image = self.image;
        let bytes = match image.read(file, 0, usize::MAX) {
            Ok(bytes) => {
                recovery.on_segment(&bytes)?;
                bytes
            }
            Err(error) if error.is_corruption => {
                let (bytes, unreadable) = read_skipping_bad_blocks(image, file)?;
                recovery.on_unreadable(&bytes, unreadable)?;
                bytes
            }
            Err(error) => return Err(error.into()),
        };
        let maybe_unsynced = recovery.unverified_range();
        if !maybe_unsynced.is_empty()
            && !image.is_on_disk(file, maybe_unsynced.start as u64, &bytes[maybe_unsynced])
        {
            recovery.rewrite_segment(&bytes);
            self.report.unsynced_files.push(file);
        }
        Ok(recovery.next_file().is_some())
    }

    /// Returns whether to apply entries now, given that `bytes` of them are buffered. Always
    /// `false` while a record file is corrupt.
    #[must_use]
    pub fn is_replay_due(&self, bytes: u64) -> bool {
        self.applied_bytes + bytes > self.directory.options().replay_bytes_max
            && self.base.corrupt_records.is_empty()
    }

    /// Replays a committed entry of `len` bytes.
    pub fn apply(&mut self, position: LogPosition, request: &CommandRequest, len: usize) {
        let state = &mut self.base.state;
        // A rejected request is a normal result, not a recovery failure.
        if let Ok(applied) = state.keyspaces.apply(position.index, request) {
            state.records.append(self.directory.options(), position, &applied.appended);
            for (keyspace, below) in applied.dropped {
                state.records.retire(keyspace, below);
            }
        }
        state.applied = position;
        self.applied_bytes += len as u64;
        self.uncompared_bytes += len;
        if self.uncompared_bytes >= COMPARE_BATCH_BYTES {
            self.verify_record_files();
        }
    }

    /// Sets the membership. Call it just before applying the entry that changes it.
    pub fn set_membership(&mut self, membership: Membership) {
        self.base.state.membership = membership;
    }

    /// Finishes a batch of replayed entries.
    ///
    /// # Errors
    /// Fails if they raised the feature level beyond this release.
    pub fn end_batch(&mut self) -> Result<(), MachineOpenError> {
        self.verify_record_files();
        self.check_features()
    }

    /// Starts the machine on a log that was read to its end.
    #[must_use]
    pub fn start<M>(self, now: Time, recovered: RecoveredLog) -> RecoveredMachine<M> {
        let Self { directory, mut base, verifier, mut report, applied_bytes, .. } = self;
        let RecoveredLog {
            mut wal,
            entries,
            snapshot_marker: marker,
            damage,
            maybe_lost: lost_up_to,
            committed,
            ..
        } = recovered;
        let snapshots = directory.snapshots();
        report.unsynced_files.extend(verifier.finish(&mut base.state.records));
        let newest = snapshots.last().copied();
        report.missing_snapshot =
            marker.filter(|marker| newest < Some(*marker)).map(FileName::Snapshot);
        report.replayed =
            entries.len() as u64 + base.state.applied.index.get() - report.snapshot.get();
        report.last = entries.last().map_or(base.state.applied, |entry| entry.position);
        (report.log_corruption, report.lost_up_to) = (damage, lost_up_to);
        report.committed = committed;

        directory.queue_format_ops(&mut wal);
        let retained =
            RetainedSnapshots::new(snapshots, &report.corrupt_snapshots, base.file.take());
        let log_bytes =
            applied_bytes + entries.iter().map(|entry| entry.payload.len() as u64).sum::<u64>();
        let machine = Machine::new(now, directory, base, retained, wal, log_bytes);
        RecoveredMachine { machine, entries, report }
    }

    /// Returns a corrupt record file that the snapshot needs. If there is one, no entry can be
    /// applied.
    #[must_use]
    pub fn corrupt_record_file(&self) -> Option<FileName> {
        self.base.corrupt_records.first().map(RecordFile::name)
    }

    /// Returns the corrupt snapshots that were skipped.
    #[must_use]
    pub fn corrupt_snapshots(&self) -> &[FileName] {
        &self.report.corrupt_snapshots
    }

    /// Returns the recovered state without starting a machine.
    #[must_use]
    pub fn detach(self) -> DetachedState {
        let Self { directory, mut base, verifier, .. } = self;
        verifier.finish(&mut base.state.records);
        DetachedState::new(directory.identity().cluster, base.state)
    }

    fn verify_record_files(&mut self) {
        self.verifier.compare(&mut self.base.state.records);
        self.uncompared_bytes = 0;
    }

    fn check_features(&self) -> Result<(), MachineOpenError> {
        FeatureLevelError::check(self.keyspaces().feature_level(), self.directory.options())
            .map_err(|FeatureLevelError { needed, supported }| {
                MachineOpenError::UnsupportedFeatureLevel { needed, supported }
            })
    }
}

impl<I> fmt::Debug for MachineLoader<'_, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MachineLoader")
            .field("applied", &self.base.state.applied)
            .finish_non_exhaustive()
    }
}
