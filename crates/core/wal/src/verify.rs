//! What was read of the log and is perhaps not on disk.
//!
//! When a sync fails, many kernels keep the bytes in their cache and take them for written. A start
//! reads them there, the next sync finds nothing to do and succeeds, and what is appended then lies
//! behind a hole that shows when the machine restarts. A member that was killed before it synced can
//! leave the same. So what was read is compared with what the disk itself has, unless it is known to
//! have been synced:
//!
//! - in the segment being written, what the ring calls acknowledged;
//! - all of a segment that has a successor.
//!
//! Earlier releases compared nothing and wrote behind such holes, so both hold only for segments whose
//! header says [`VERIFIED`]. Others are compared whole by the first start of a release that compares, which the
//! ring's slots say from then on.
//!
//! Writing the bytes again in their place would not help: ext4 then forgets that preallocated blocks
//! are in use now. The segment is copied, and the copy takes its name once it is on disk. A loss of power
//! leaves the one or the other.

use core::ops::Range;

use crate::segment::SegmentBytes;
use crate::{DiskOp, FileName};

/// A segment's header and a slot of the ring belong to no batch, and have this in the place of its batch's
/// beginning: whoever wrote them has compared what it read with the disk. Earlier releases have zero there.
pub(crate) const VERIFIED: u32 = 1;

/// The part of a segment, read up to `end`, that is to be compared. `is_old` is one that was never compared.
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

/// What puts a copy in the place of a segment.
pub(crate) fn rewrite_ops(file: FileName, len: usize, bytes: &[u8]) -> [DiskOp; 5] {
    let FileName::Segment { sequence, first } = file else { panic!("{file} is a segment") };
    let draft = FileName::SegmentDraft { sequence, first };
    [
        DiskOp::Create { file: draft, len: len as u64 },
        DiskOp::Write { file: draft, offset: 0, bytes: bytes.into() },
        DiskOp::Sync { file: draft },
        DiskOp::Rename { from: draft, to: file },
        DiskOp::SyncDirectory,
    ]
}
