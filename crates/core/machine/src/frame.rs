//! What snapshots and files of records have in common: they are rows of frames.

use synod_wal::{FRAME_HEADER_LEN, FrameCodec};

/// Whether the bytes at `offset` of a snapshot are whole, intact frames.
pub(crate) fn are_intact_frames(stream: FrameCodec, offset: u64, bytes: &[u8]) -> bool {
    let mut consumed = 0;
    while consumed < bytes.len() {
        match stream.decode(&bytes[consumed..], offset + consumed as u64) {
            Ok(frame) => consumed += frame.end,
            Err(_) => return false,
        }
    }
    true
}

/// How long the frame claims to be that begins with these bytes; `None` when they are too few.
pub(crate) fn claimed_len(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk::<FRAME_HEADER_LEN>().map(FrameCodec::claimed_len)
}
