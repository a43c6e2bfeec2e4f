//! The optional parts at the end of a backup file. Each ends with its length as eight big-endian
//! bytes, and a magic string.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::Result;
use synod_member::Backup;
use synod_secrets::RootKeys;

use super::blobs::{self, BackupBlobs};
use super::keys;

const FOOTER_LEN: usize = 8 + 16;

pub(super) struct BackupFile {
    pub(super) backup: Backup,
    pub(super) root_keys: RootKeys,
    /// `None` unless the backup is of a cluster of machines.
    pub(super) blobs: Option<BackupBlobs>,
}

impl BackupFile {
    pub(super) fn read(path: &Path) -> Result<Self> {
        let mut root_keys = RootKeys::default();
        let plain = |root_keys| {
            Ok(Self { backup: synod_member::read_backup(path)?, root_keys, blobs: None })
        };
        // Reading the file as a plain backup reports the error.
        let Ok(file) = File::open(path) else { return plain(root_keys) };
        let file_len = file.metadata()?.len();
        let mut len = file_len;
        if let Some(range) = find(&file, len, keys::TRAILER_MAGIC)
            && range.end - range.start <= RootKeys::TEXT_BYTES_MAX
        {
            let mut text = vec![0; (range.end - range.start) as usize];
            file.read_exact_at(&mut text, range.start)?;
            (root_keys, len) = (RootKeys::read(&mut &text[..], path)?, range.start);
        }
        let range = find(&file, len, blobs::TRAILER_MAGIC);
        let len = range.as_ref().map_or(len, |range| range.start);
        if len == file_len {
            return plain(root_keys);
        }
        let blobs = range.map(|range| BackupBlobs::read(path, range)).transpose()?;
        let backup = Backup::read(move |offset, max_len| {
            let mut bytes = vec![0; len.saturating_sub(offset).min(max_len as u64) as usize];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes)
        })?;
        Ok(Self { backup, root_keys, blobs })
    }
}

/// Returns the bytes that follow a trailer's `len` bytes of content.
pub(super) fn footer(len: u64, magic: &[u8; 16]) -> Vec<u8> {
    [&len.to_be_bytes()[..], magic].concat()
}

/// Returns the position of the content of the trailer that ends at `end`.
fn find(file: &File, end: u64, magic: &[u8; 16]) -> Option<Range<u64>> {
    let end = end.checked_sub(FOOTER_LEN as u64)?;
    let mut footer = [0; FOOTER_LEN];
    file.read_exact_at(&mut footer, end).ok()?;
    let len = u64::from_be_bytes(footer.strip_suffix(magic)?.try_into().ok()?);
    Some(end.checked_sub(len)?..end)
}
