//! Puts checksums right again.
//!
//! A checksum keeps nearly all that is damaged away from the decoder behind it. But bytes with a right
//! one come from others, too: from a peer, or from a file that somebody has made. So half of the
//! inputs are sealed after they were changed.

use synod_base::{ClusterId, checksum};
use synod_wal::{FRAME_HEADER_LEN, FileName, FrameCodec};

/// Appends the checksum that formats without frames end with.
pub(crate) fn append(mut bytes: Vec<u8>) -> Vec<u8> {
    let sum = checksum(0, &bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes
}

/// Gives the frames of a file the checksums that belong to their bytes and their place, and makes
/// each follow the one before it.
pub(crate) fn fix_frames(bytes: &mut [u8], cluster: ClusterId, file: FileName) {
    let (class, number, is_chained) = match file {
        FileName::Segment { sequence, .. } => (1, sequence, true),
        FileName::Snapshot(index) => (2, index.get(), false),
        _ => return,
    };
    let (mut offset, mut chain) = (0, None);
    while let Some(header) = bytes[offset..].first_chunk::<FRAME_HEADER_LEN>() {
        let end = offset.saturating_add(FrameCodec::claimed_len(header));
        if end > bytes.len() || header.iter().all(|byte| *byte == 0) {
            return;
        }
        // The first frame follows one of the segment before.
        if let Some(chain) = chain.filter(|_| is_chained) {
            bytes[offset + 40..offset + 48].copy_from_slice(&u64::to_le_bytes(chain));
        }
        let mut position = vec![class];
        position.extend_from_slice(&number.to_le_bytes());
        position.extend_from_slice(&(offset as u64).to_le_bytes());
        let sum = checksum(checksum(cluster.get(), &position), &bytes[offset + 8..end]);
        bytes[offset..offset + 8].copy_from_slice(&sum.to_le_bytes());
        chain = Some(sum);
        offset = end;
    }
}
