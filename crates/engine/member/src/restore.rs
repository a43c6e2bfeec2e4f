//! Beginning a new cluster with the snapshot of another.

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

/// Why a data directory was not made. What is in it then is of no use.
#[derive(Debug, ThisError)]
#[non_exhaustive]
pub enum RestoreError {
    /// The backup can't be read any more.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// Something can't be written.
    #[error("{0}")]
    Disk(String),
    /// The directory can't be made or read.
    #[error("the data directory can't be made")]
    Directory(#[from] io::Error),
    /// Another process has the directory open.
    #[error(transparent)]
    Lock(#[from] synod_sys::lock::Error),
    /// There is data already.
    #[error("there is data already; it was left as it is")]
    NotEmpty,
}

/// How far a new cluster moves the revisions of the old one on. No cluster makes so many within months, and there is
/// room for millions of restores.
pub const REVISIONS_SKIPPED: u64 = 1 << 40;

/// Bytes of a snapshot that are hashed at a time.
const HASH_CHUNK_BYTES: usize = 1 << 20;

/// Reads a snapshot file: one that a member has cut, or `etcdctl snapshot save` has saved from it.
///
/// # Errors
/// When it is damaged or can't be read.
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

/// The length of a file without the SHA-256 of all the rest, which etcd's clients put at its end.
fn content_len(file: &File) -> io::Result<u64> {
    let len = file.metadata()?.len();
    let Some(content) = len.checked_sub(synod_crypto::Sha256Digest::default().len() as u64) else {
        return Ok(len);
    };
    let (mut hash, mut bytes) = (synod_crypto::Sha256::default(), vec![0; HASH_CHUNK_BYTES]);
    let mut offset = 0;
    while offset < content {
        let chunk_len =
            usize::try_from(content - offset).unwrap_or(HASH_CHUNK_BYTES).min(HASH_CHUNK_BYTES);
        file.read_exact_at(&mut bytes[..chunk_len], offset)?;
        hash.update(&bytes[..chunk_len]);
        offset += chunk_len as u64;
    }
    let mut trailer = synod_crypto::Sha256Digest::default();
    file.read_exact_at(&mut trailer, content)?;
    Ok(if trailer == hash.finish() { content } else { len })
}

/// Makes the data directory `path` for a member that begins with `backup` instead of nothing. Every
/// member of the new cluster must be given the same.
///
/// # Errors
/// When there is data already, or the disk refuses.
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
    // A start finds data without its format until all is here, and refuses. Of nothing it would make an empty
    // member.
    let snapshot = FileName::Snapshot(backup.position().index).to_string();
    File::create_new(path.join(snapshot))?;
    synod_sys::file::sync_directory(path)?;
    AddressFile::new(path).write(&bootstrap.addresses)?;
    let mut files = DiskWriter::new(path.to_owned(), Arc::default());
    let options = synod_replica::ReplicaOptions::default();
    for ops in backup.into_restore_ops(&options, bootstrap.fresh) {
        for op in ops? {
            files.execute(op).map_err(|failure| RestoreError::Disk(failure.reason))?;
        }
    }
    Ok(())
}
