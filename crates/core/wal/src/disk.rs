//! Disk operations as data, and the names of a data directory's files.

use alloc::vec::Vec;
use core::fmt;

use synod_base::{KeyspaceId, LogIndex, Position};

/// An operation on the data directory. A list of operations runs in order and stops at the first
/// failure. A failed log operation also stops the member, so no operation needs a rollback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Creates or replaces a file, and preallocates `len` zero bytes.
    Create {
        file: FileName,
        /// Zero for a file that grows as it is written.
        len: u64,
    },
    /// Unlinks a file. A missing file is not an error.
    Remove { file: FileName },
    /// Renames a file, replacing the target.
    Rename { from: FileName, to: FileName },
    /// Waits until every earlier write to the file is durable.
    Sync { file: FileName },
    /// Waits until every earlier creation, renaming and removal is durable.
    SyncDirectory,
    /// Writes bytes in place. A missing records file is created.
    Write { file: FileName, offset: u64, bytes: Vec<u8> },
}

/// A file in the data directory. A *draft* is a temporary file that gets its final name once it is
/// complete and synced, so a crash never leaves a partial file under a final name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileName {
    /// Identifies the directory's cluster and format version.
    Format,
    FormatDraft,
    /// Stream records. The file only grows, and existing ranges may be rewritten.
    Records {
        keyspace: KeyspaceId,
        /// The position of the file's first record.
        first: Position,
    },
    /// Records how much of the log is durable. Any content is valid, so it needs no draft.
    Ring,
    Segment {
        /// Segments are numbered consecutively.
        sequence: u64,
        /// The index of the first entry that it may hold.
        first: LogIndex,
    },
    SegmentDraft {
        sequence: u64,
        first: LogIndex,
    },
    /// A snapshot of the state after the entry with this index.
    Snapshot(LogIndex),
    SnapshotDraft(LogIndex),
    /// A snapshot being received from another member.
    SnapshotIncoming(LogIndex),
}

impl FileName {
    /// Returns whether the file is temporary and can be deleted after a restart.
    #[must_use]
    pub fn is_draft(self) -> bool {
        match self {
            Self::FormatDraft
            | Self::SegmentDraft { .. }
            | Self::SnapshotDraft(_)
            | Self::SnapshotIncoming(_) => true,
            Self::Format
            | Self::Records { .. }
            | Self::Ring
            | Self::Segment { .. }
            | Self::Snapshot(_) => false,
        }
    }

    /// Parses the [`Display`](fmt::Display) form. Returns `None` for an unrelated file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (stem, draft) = match name.strip_suffix(".draft") {
            Some(stem) => (stem, true),
            None => (name, false),
        };
        if stem == "synod.format" {
            return Some(if draft { Self::FormatDraft } else { Self::Format });
        }
        if let Some(middle) = name.strip_prefix("records-") {
            let (keyspace, first) = middle.strip_suffix(".rec")?.split_once('-')?;
            let keyspace = KeyspaceId::new(u32::try_from(parse_hex(keyspace)?).ok()?);
            return Some(Self::Records { keyspace, first: Position::new(parse_hex(first)?) });
        }
        if name == "wal.ring" {
            return Some(Self::Ring);
        }
        if let Some(middle) = name.strip_prefix("snapshot-")
            && let Some(digits) = middle.strip_suffix(".snap.incoming")
        {
            return Some(Self::SnapshotIncoming(LogIndex::new(parse_hex(digits)?)));
        }
        if let Some(middle) = stem.strip_prefix("snapshot-") {
            let index = LogIndex::new(parse_hex(middle.strip_suffix(".snap")?)?);
            return Some(if draft { Self::SnapshotDraft(index) } else { Self::Snapshot(index) });
        }
        let (sequence, first) = stem.strip_prefix("wal-")?.strip_suffix(".log")?.split_once('-')?;
        let (sequence, first) = (parse_hex(sequence)?, LogIndex::new(parse_hex(first)?));
        Some(if draft {
            Self::SegmentDraft { sequence, first }
        } else {
            Self::Segment { sequence, first }
        })
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Format | Self::FormatDraft => write!(f, "synod.format")?,
            Self::Records { keyspace, first } => {
                write!(f, "records-{:016x}-{:016x}.rec", keyspace.get(), first.get())?;
            }
            Self::Ring => write!(f, "wal.ring")?,
            Self::Segment { sequence, first } | Self::SegmentDraft { sequence, first } => {
                write!(f, "wal-{sequence:016x}-{:016x}.log", first.get())?;
            }
            Self::SnapshotIncoming(index) => {
                return write!(f, "snapshot-{:016x}.snap.incoming", index.get());
            }
            Self::Snapshot(index) | Self::SnapshotDraft(index) => {
                write!(f, "snapshot-{:016x}.snap", index.get())?;
            }
        }
        if self.is_draft() { write!(f, ".draft") } else { Ok(()) }
    }
}

/// Parses exactly sixteen lower-case hex digits, so that each file has only one valid name.
fn parse_hex(digits: &str) -> Option<u64> {
    let canonical = digits.len() == 16
        && digits.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte));
    if canonical { u64::from_str_radix(digits, 16).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn parses_only_canonical_names() {
        let index = LogIndex::new(0xab);
        for name in [
            FileName::Format,
            FileName::FormatDraft,
            FileName::Records { keyspace: KeyspaceId::new(3), first: Position::new(0xcd) },
            FileName::Ring,
            FileName::Segment { sequence: 7, first: index },
            FileName::SegmentDraft { sequence: 7, first: index },
            FileName::Snapshot(index),
            FileName::SnapshotDraft(index),
            FileName::SnapshotIncoming(index),
        ] {
            assert_eq!(FileName::parse(&name.to_string()), Some(name));
        }
        for invalid_name in
            ["lock", "wal.ring.draft", "wal-7-ab.log", "snapshot-00000000000000AB.snap", "wal-", ""]
        {
            assert_eq!(FileName::parse(invalid_name), None, "{invalid_name}");
        }
    }
}
