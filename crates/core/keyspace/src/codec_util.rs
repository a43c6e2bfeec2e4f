//! Encodings of lists and durations, shared by commands and state.

use alloc::vec::Vec;
use core::time::Duration;

use synod_base::{Decode, DecodeError, Encode, Reader};

/// Decodes a list with `item`. Bounds the allocation by the input size, given that each item takes
/// at least `item_len_min` bytes.
pub(crate) fn decode_list<T>(
    input: &mut Reader<'_>,
    item_len_min: usize,
    mut item: impl FnMut(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let start = input.clone();
    let len = u32::decode(input)? as usize;
    if len > input.remaining() / item_len_min {
        return Err(start.error("a list no longer than the input"));
    }
    (0..len).map(|_| item(input)).collect()
}

/// Encodes whole seconds, then subsecond nanoseconds.
pub(crate) fn encode_duration(duration: Duration, out: &mut Vec<u8>) {
    duration.as_secs().encode(out);
    duration.subsec_nanos().encode(out);
}

pub(crate) fn decode_duration(input: &mut Reader<'_>) -> Result<Duration, DecodeError> {
    let secs = u64::decode(input)?;
    let start = input.clone();
    let nanos = u32::decode(input)?;
    if nanos >= 1_000_000_000 {
        return Err(start.error("nanoseconds below one second"));
    }
    Ok(Duration::new(secs, nanos))
}
