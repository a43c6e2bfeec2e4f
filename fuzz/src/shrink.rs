//! Minimizes a failing input.

use std::time::{Duration, Instant};

use crate::target::FuzzTarget;
use crate::trial::try_input;

const TIME_MAX: Duration = Duration::from_secs(10);

/// Removes ever smaller chunks, down to single bytes, as long as the input still fails in any way.
pub(crate) fn shrink(target: &FuzzTarget, mut bytes: Vec<u8>) -> Vec<u8> {
    let start = Instant::now();
    let mut chunk_len = bytes.len().next_power_of_two();
    while chunk_len > 0 {
        let mut offset = 0;
        while offset < bytes.len() && start.elapsed() < TIME_MAX {
            let mut shorter = bytes.clone();
            shorter.drain(offset..(offset + chunk_len).min(bytes.len()));
            if try_input(target, &shorter).is_err() {
                bytes = shorter;
            } else {
                offset += chunk_len;
            }
        }
        chunk_len /= 2;
    }
    bytes
}
