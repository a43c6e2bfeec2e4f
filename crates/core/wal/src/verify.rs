//! Finds and rewrites log bytes that may exist only in the page cache.
//!
//! When a sync fails, many kernels keep the pages cached and mark them clean. Recovery reads them
//! from the cache, the next sync succeeds without writing them, and new records follow a hole that
//! appears only after a reboot. Killing a member before it syncs can have the same effect. Recovery
//! therefore verifies the bytes it read against the disk, except those known to be synced:
//!
//! - the part of the open segment that the ring records as acknowledged;
//! - every segment that has a successor.
//!
//! Earlier releases verified nothing and appended after such holes, so both exceptions apply only
//! to segments whose header has the [`VERIFIED`] flag. Other segments are verified in full at the
//! first start after the upgrade, and the ring's slots record that from then on.
//!
//! Rewriting the bytes in place would not help: ext4 then fails to mark the preallocated blocks as
//! used. Instead the segment is copied, synced and renamed over the original. A power loss leaves
//! one of the two.

use core::ops::Range;

use crate::segment::SegmentBytes;
use crate::{DiskOp, FileName};

/// Marks a segment header or ring slot whose writer verified the log against the disk. These frames
/// belong to no batch, so the flag is stored in their `batch_start` field. Earlier releases wrote
/// zero.
pub(crate) const VERIFIED: u32 = 1;

/// Returns the range to verify in a segment that was read up to `end`.
pub(crate) fn unverified_range(
    content: &SegmentBytes<'_>,
    never_verified: bool,
    end: usize,
) -> Range<usize> {
    let start = match content.acknowledged {
        _ if never_verified => 0,
        _ if content.is_sealed => end,
        Some(acknowledged) => acknowledged.offset.min(end),
        None => 0,
    };
    start..end
}

/// Returns the operations that atomically replace a segment with a copy.
pub(crate) fn rewrite_ops(file: FileName, len: usize, bytes: &[u8]) -> [DiskOp; 5] {
    let FileName::Segment { sequence, first } = file else { panic!("{file} is not a segment") };
    let draft = FileName::SegmentDraft { sequence, first };
    [
        DiskOp::Create { file: draft, len: len as u64 },
        DiskOp::Write { file: draft, offset: 0, bytes: bytes.into() },
        DiskOp::Sync { file: draft },
        DiskOp::Rename { from: draft, to: file },
        DiskOp::SyncDirectory,
    ]
}
