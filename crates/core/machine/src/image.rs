//! The data directory as a start reads it.

use alloc::string::String;
use alloc::vec::Vec;

use synod_wal::FileName;
use thiserror::Error as ThisError;

/// Read at a time where the disk can't read everything.
const READ_CHUNK_BYTES: usize = 1 << 20;

/// Can't be read as a whole when a byte of it can't: what the kernel reads at once.
const BLOCK_BYTES: usize = 4 << 10;

/// Stands for each byte that can't be read. Zeros would say that nothing was written there.
const UNREADABLE: u8 = 0xff;

/// A data directory, to be read at the start.
pub trait DirectoryImage {
    /// The files in it that are ours.
    fn files(&self) -> Vec<FileName>;

    /// Up to `len` bytes of `file` from `offset` on; fewer only at its end.
    ///
    /// # Errors
    /// When the file can't be read.
    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError>;

    /// Whether the disk itself has these bytes, which were read at `offset` of `file`, and not only the
    /// kernel's cache. In doubt it does not. An image that no kernel caches has whatever can be read.
    fn is_on_disk(&self, _file: FileName, _offset: u64, _bytes: &[u8]) -> bool {
        true
    }
}

/// A file could not be read.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
#[error("{file} can't be read: {reason}")]
pub struct ImageReadError {
    pub file: FileName,
    pub reason: String,
    /// The disk can't read some of the bytes asked for. That is damage like any other; the rest of the
    /// file may be well.
    pub is_corruption: bool,
}

/// Reads a file of which the disk can't read everything. Answers also where that begins.
pub(crate) fn read_skipping_bad_blocks(
    image: &impl DirectoryImage,
    file: FileName,
) -> Result<(Vec<u8>, usize), ImageReadError> {
    let (mut bytes, mut unreadable) = (Vec::new(), None);
    let mut len = READ_CHUNK_BYTES;
    loop {
        match image.read(file, bytes.len() as u64, len) {
            Ok(part) => {
                let is_end = part.len() < len;
                bytes.extend_from_slice(&part);
                if is_end {
                    let len = bytes.len();
                    return Ok((bytes, unreadable.unwrap_or(len)));
                }
            }
            Err(error) if error.is_corruption && len == BLOCK_BYTES => {
                unreadable.get_or_insert(bytes.len());
                bytes.resize(bytes.len() + BLOCK_BYTES, UNREADABLE);
            }
            Err(error) if error.is_corruption => {
                len = BLOCK_BYTES;
                continue;
            }
            Err(error) => return Err(error),
        }
        // Back to large parts where the next begins.
        if bytes.len().is_multiple_of(READ_CHUNK_BYTES) {
            len = READ_CHUNK_BYTES;
        }
    }
}
