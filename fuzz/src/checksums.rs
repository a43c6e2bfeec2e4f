//! Recomputes the checksums of mutated inputs.
//!
//! A checksum keeps almost all corrupt input from reaching the decoder. But a peer or a crafted
//! file can supply malformed bytes with a valid checksum, so half of the inputs get their checksums
//! fixed after mutation.

use synod_base::{ClusterId, checksum};
use synod_wal::{FRAME_HEADER_LEN, FileName, FrameCodec};

/// Appends the trailing checksum of the unframed formats.
pub(crate) fn append(mut bytes: Vec<u8>) -> Vec<u8> {
    let sum = checksum(0, &bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
    bytes
}

/// Recomputes each frame's checksum from its contents and position, and chains each log frame to
/// its predecessor.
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
        // The first frame chains to the previous segment, so its link stays unchanged.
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
