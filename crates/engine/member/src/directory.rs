//! The data directory as the replica reads it at the start.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
use std::path::Path;

use synod_replica::{DirectoryImage, ImageReadError};
use synod_wal::FileName;

/// Directories are made for this user only.
const MODE: u32 = 0o700;

/// Makes the directory durably, and those above it: its data would be lost with any of the names.
pub(crate) fn create_data_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(MODE).create(path)?;
    if path.join(FileName::Format.to_string()).try_exists()? {
        return Ok(());
    }
    // Without data, even names that were there may be a start's that did not come as far as to sync
    // them. They are as private as ours then.
    let path = path.canonicalize()?;
    let is_private = |path: &Path| {
        fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & 0o777 == MODE)
    };
    let private_depth = path.ancestors().take_while(|path| is_private(path)).count().max(1);
    let parents: Vec<&Path> = path.ancestors().skip(1).take(private_depth).collect();
    // From the top down: a name is worth nothing before those above it are there to stay.
    parents.into_iter().rev().try_for_each(|parent| match synod_sys::file::sync_directory(parent) {
        // Somebody else's, who has seen to the name.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    })
}

#[derive(Debug)]
pub(crate) struct OfflineDirectory<'a> {
    path: &'a Path,
    files: Vec<FileName>,
}

impl<'a> OfflineDirectory<'a> {
    pub(crate) fn new(path: &'a Path) -> io::Result<Self> {
        let mut files = Vec::new();
        for entry in fs::read_dir(path)? {
            // Other files (the lock, what people put there) are none of ours.
            files.extend(entry?.file_name().to_str().and_then(FileName::parse));
        }
        Ok(Self { path, files })
    }

    /// Whether the log has been begun, and so has the room that it needs first.
    pub(crate) fn has_log(&self) -> bool {
        self.files.iter().any(|file| matches!(file, FileName::Segment { .. }))
    }
}

/// [`DirectoryImage::read`] for the directory `path`.
pub(crate) fn read_file(
    path: &Path,
    file: FileName,
    offset: u64,
    len: usize,
) -> Result<Vec<u8>, ImageReadError> {
    let read_error = |error: io::Error, is_damage| ImageReadError {
        file,
        reason: error.to_string(),
        is_corruption: is_damage,
    };
    // A file that can't be opened has no parts that are well.
    let opened = File::open(path.join(file.to_string()));
    let opened = opened.and_then(|file| file.metadata().map(|metadata| (file, metadata.len())));
    let (content, file_len) = opened.map_err(|error| read_error(error, false))?;
    read(&content, file_len, offset, len).map_err(|error| {
        let is_damage = synod_sys::file::is_corruption(&error);
        read_error(error, is_damage)
    })
}

fn read(file: &File, file_len: u64, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    // What a damaged length claims is not believed beyond the file's end.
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
            tracing::warn!(%file, offset, ?found, "the disk lacks what the kernel has cached");
        }
        matches!(found, Ok(Some(true)))
    }
}
