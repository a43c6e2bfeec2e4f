//! What a reader of records asks of the disk, and why it may get nothing.

use synod_wal::FileName;

/// A part of a file to be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct FilePart {
    pub(super) file: FileName,
    pub(super) offset: u64,
    /// About how many bytes.
    pub(super) len: u64,
    pub(super) kind: FilePartKind,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum FilePartKind {
    Leaf,
    Records,
    Root,
}

/// Why a record can't be read.
#[derive(Debug)]
pub(super) enum RecordReadError {
    /// It is kept no longer.
    Dropped,
    /// It is not where it has to be.
    Unreadable,
}
