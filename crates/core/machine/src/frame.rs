//! Helpers for frames, which make up both snapshots and record files.

use synod_wal::{FRAME_HEADER_LEN, FrameCodec};

/// Returns whether the bytes at `offset` of a snapshot are whole, intact frames.
pub(crate) fn are_intact_frames(codec: FrameCodec, offset: u64, bytes: &[u8]) -> bool {
    let mut consumed = 0;
    while consumed < bytes.len() {
        match codec.decode(&bytes[consumed..], offset + consumed as u64) {
            Ok(frame) => consumed += frame.end,
            Err(_) => return false,
        }
    }
    true
}

/// Returns the unverified length from a frame's header, or `None` if the header is incomplete.
pub(crate) fn claimed_len(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk::<FRAME_HEADER_LEN>().map(FrameCodec::claimed_len)
}
