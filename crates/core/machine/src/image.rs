//! Read access to the data directory at startup.

use alloc::string::String;
use alloc::vec::Vec;

use synod_wal::FileName;
use thiserror::Error as ThisError;

/// Read size for a partly unreadable file.
const READ_CHUNK_BYTES: usize = 1 << 20;

/// The kernel's unit of reading. One bad byte makes the whole block unreadable.
const BLOCK_BYTES: usize = 4 << 10;

/// Replaces unreadable bytes. Zeros would look like unwritten space.
const UNREADABLE: u8 = 0xff;

/// A read-only view of a data directory.
pub trait DirectoryImage {
    /// Lists the store's files.
    fn files(&self) -> Vec<FileName>;

    /// Reads `len` bytes at `offset`, or fewer at the end of the file.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError>;

    /// Returns whether `bytes`, which were read at `offset` of `file`, are on disk and not only in
    /// the page cache. Returns `false` if unsure. The default suits images without a page cache.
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
    /// Whether the disk failed to read some of the requested bytes. This is treated as corruption;
    /// the rest of the file may be intact.
    pub is_corruption: bool,
}

/// Reads a partly unreadable file, filling in bad blocks. Also returns the offset of the first bad
/// block, or the file's length.
pub(crate) fn read_skipping_bad_blocks(
    image: &impl DirectoryImage,
    file: FileName,
) -> Result<(Vec<u8>, usize), ImageReadError> {
    let (mut bytes, mut first_bad_offset) = (Vec::new(), None);
    let mut len = READ_CHUNK_BYTES;
    loop {
        match image.read(file, bytes.len() as u64, len) {
            Ok(part) => {
                let is_end = part.len() < len;
                bytes.extend_from_slice(&part);
                if is_end {
                    let len = bytes.len();
                    return Ok((bytes, first_bad_offset.unwrap_or(len)));
                }
            }
            Err(error) if error.is_corruption && len == BLOCK_BYTES => {
                first_bad_offset.get_or_insert(bytes.len());
                bytes.resize(bytes.len() + BLOCK_BYTES, UNREADABLE);
            }
            Err(error) if error.is_corruption => {
                len = BLOCK_BYTES;
                continue;
            }
            Err(error) => return Err(error),
        }
        // Return to large reads at the next chunk boundary.
        if bytes.len().is_multiple_of(READ_CHUNK_BYTES) {
            len = READ_CHUNK_BYTES;
        }
    }
}
