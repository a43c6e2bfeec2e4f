//! Creates the data directory, and reads it for recovery.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
use std::path::Path;

use synod_replica::{DirectoryImage, ImageReadError};
use synod_wal::FileName;

/// Owner-only access.
const MODE: u32 = 0o700;

/// Creates the directory and its parents durably. Losing any of their entries would lose the data.
pub(crate) fn create_data_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(MODE).create(path)?;
    if path.join(FileName::Format.to_string()).try_exists()? {
        return Ok(());
    }
    // An earlier start may have created directories and crashed before syncing them. Their private
    // mode identifies them.
    let path = path.canonicalize()?;
    let is_private = |path: &Path| {
        fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o777 == MODE)
    };
    let private_depth = path.ancestors().take_while(|path| is_private(path)).count().max(1);
    let parents: Vec<&Path> = path.ancestors().skip(1).take(private_depth).collect();
    // Sync from the top down: an entry is durable only once its ancestors are.
    parents.into_iter().rev().try_for_each(|parent| match synod_sys::file::sync_directory(parent) {
        // The parent belongs to another user, who created the entry.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    })
}

/// The store's files in a data directory.
#[derive(Debug)]
pub(crate) struct OfflineDirectory<'a> {
    path: &'a Path,
    files: Vec<FileName>,
}

impl<'a> OfflineDirectory<'a> {
    pub(crate) fn new(path: &'a Path) -> io::Result<Self> {
        let mut files = Vec::new();
        for entry in fs::read_dir(path)? {
            // Skip the lock file and unrelated files.
            files.extend(entry?.file_name().to_str().and_then(FileName::parse));
        }
        Ok(Self { path, files })
    }

    /// Returns whether a log segment exists, so that the log's initial space is already allocated.
    pub(crate) fn has_log(&self) -> bool {
        self.files.iter().any(|file| matches!(file, FileName::Segment { .. }))
    }
}

/// Implements [`DirectoryImage::read`] for the directory `path`.
pub(crate) fn read_file(
    path: &Path,
    file: FileName,
    offset: u64,
    len: usize,
) -> Result<Vec<u8>, ImageReadError> {
    let read_error = |error: io::Error, is_corruption| ImageReadError {
        file,
        reason: error.to_string(),
        is_corruption,
    };
    // A failure to open is not partial corruption: no part of the file can be recovered.
    let opened = File::open(path.join(file.to_string()));
    let opened = opened.and_then(|file| file.metadata().map(|metadata| (file, metadata.len())));
    let (handle, file_len) = opened.map_err(|error| read_error(error, false))?;
    read_range(&handle, file_len, offset, len).map_err(|error| {
        let is_corruption = synod_sys::file::is_corruption(&error);
        read_error(error, is_corruption)
    })
}

fn read_range(file: &File, file_len: u64, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    // `len` may come from corrupt data, so clamp it to the file's size.
    let remaining = usize::try_from(file_len.saturating_sub(offset)).unwrap_or(usize::MAX);
    let mut bytes = vec![0; remaining.min(len)];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(bytes)
}

impl DirectoryImage for OfflineDirectory<'_> {
    fn files(&self) -> Vec<FileName> {
        self.files.clone()
    }

    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError> {
        read_file(self.path, file, offset, len)
    }

    fn is_on_disk(&self, file: FileName, offset: u64, bytes: &[u8]) -> bool {
        let found = synod_sys::file::is_on_disk(&self.path.join(file.to_string()), offset, bytes);
        if let Ok(Some(false)) | Err(_) = &found {
            tracing::warn!(%file, offset, ?found, "data in the page cache is missing from the disk");
        }
        matches!(found, Ok(Some(true)))
    }
}
