//! Bootstraps a new cluster from another cluster's snapshot.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use synod_replica::{Backup, BackupError};
use synod_sys::lock::LockFile;
use synod_wal::FileName;
use thiserror::Error as ThisError;

use crate::addresses::AddressFile;
use crate::bootstrap::ClusterBootstrap;
use crate::directory::create_data_dir;
use crate::writer::DiskWriter;

/// An error from [`restore`]. A partly restored directory is unusable.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum RestoreError {
    /// Reading the backup failed.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// Writing a file failed.
    #[error("{0}")]
    Disk(String),
    /// The directory cannot be created or read.
    #[error("failed to create the data directory")]
    Directory(#[from] io::Error),
    /// Another process has the directory open.
    #[error(transparent)]
    Lock(#[from] synod_sys::lock::Error),
    #[error("the directory already contains data; nothing was changed")]
    NotEmpty,
}

/// The amount by which a restore advances revisions, so that it reuses none that clients saw after
/// the backup was taken. No cluster produces this many within months, and millions of restores
/// still fit in a `u64`.
pub const REVISIONS_SKIPPED: u64 = 1 << 40;

const HASH_CHUNK_BYTES: usize = 1 << 20;

/// Reads a snapshot file written by a member, or saved from one by `etcdctl snapshot save`.
///
/// # Errors
/// Fails if the file is corrupt or unreadable.
pub fn read_backup(path: &Path) -> Result<Backup, BackupError> {
    let on_error = |error: io::Error| BackupError::Unreadable(error.to_string());
    let file = File::open(path).map_err(on_error)?;
    let len = content_len(&file).map_err(on_error)?;
    Backup::read(move |offset, max_len| {
        let remaining = usize::try_from(len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; remaining.min(max_len)];
        file.read_exact_at(&mut bytes, offset).map(|()| bytes)
    })
}

/// Returns the file's length without the SHA-256 trailer that etcd clients append.
fn content_len(file: &File) -> io::Result<u64> {
    let len = file.metadata()?.len();
    let Some(trailer_offset) = len.checked_sub(synod_crypto::Sha256Digest::default().len() as u64)
    else {
        return Ok(len);
    };
    let (mut hash, mut bytes) = (synod_crypto::Sha256::default(), vec![0; HASH_CHUNK_BYTES]);
    let mut offset = 0;
    while offset < trailer_offset {
        let chunk_len = usize::try_from(trailer_offset - offset)
            .unwrap_or(HASH_CHUNK_BYTES)
            .min(HASH_CHUNK_BYTES);
        file.read_exact_at(&mut bytes[..chunk_len], offset)?;
        hash.update(&bytes[..chunk_len]);
        offset += chunk_len as u64;
    }
    let mut trailer = synod_crypto::Sha256Digest::default();
    file.read_exact_at(&mut trailer, trailer_offset)?;
    Ok(if trailer == hash.finish() { trailer_offset } else { len })
}

/// Creates the data directory `path` from `backup`. Every member of the new cluster must use the
/// same backup.
///
/// # Errors
/// Fails if the directory is not empty, or on an I/O error.
pub fn restore(
    path: &Path,
    backup: Backup,
    bootstrap: ClusterBootstrap,
) -> Result<(), RestoreError> {
    create_data_dir(path)?;
    let _lock = LockFile::acquire(&path.join("lock"))?;
    if std::fs::read_dir(path)?.count() > 1 {
        return Err(RestoreError::NotEmpty);
    }
    // Create the snapshot file first. After an interrupted restore, startup then finds data without
    // a format file and fails, instead of creating an empty member.
    let snapshot = FileName::Snapshot(backup.position().index).to_string();
    File::create_new(path.join(snapshot))?;
    synod_sys::file::sync_directory(path)?;
    AddressFile::new(path).write(&bootstrap.addresses)?;
    let mut disk_writer = DiskWriter::new(path.to_owned(), Arc::default());
    let options = synod_replica::ReplicaOptions::default();
    for ops in backup.into_restore_ops(&options, bootstrap.config) {
        for op in ops? {
            disk_writer.execute(op).map_err(|failure| RestoreError::Disk(failure.reason))?;
        }
    }
    Ok(())
}
