//! Disk reads of record files, and their errors.

use synod_wal::FileName;

/// A byte range to read from a record file.
#[derive(Clone, Copy, Debug)]
pub(super) struct FilePart {
    pub(super) file: FileName,
    pub(super) offset: u64,
    /// The approximate length.
    pub(super) len: u64,
    pub(super) kind: FilePartKind,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum FilePartKind {
    Leaf,
    Records,
    Root,
}

#[derive(Debug)]
pub(super) enum RecordReadError {
    /// Retention has dropped the record.
    Dropped,
    /// The record should exist, but is missing or corrupt.
    Unreadable,
}
