//! Detects an HTTP/2 client that sets an initial window size above 2^31-1.
//!
//! Such a setting is a `FLOW_CONTROL_ERROR` (RFC 9113 §6.5.2), but h2 reports it as a
//! `PROTOCOL_ERROR`. So the check rewrites the setting to a valid value, and the caller replaces
//! everything after that frame with [`WindowCheck::OVERFLOW`], for which h2 reports the required
//! error.

const PREFACE_SIZE: usize = 24;
const HEAD_SIZE: usize = 9;
const SETTING_SIZE: usize = 6;
const SETTINGS: u8 = 4;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];

/// Scans one connection's frames incrementally, starting at the preface.
#[derive(Clone, Debug)]
pub struct WindowCheck {
    /// The frame head or the setting that is being read.
    field: [u8; HEAD_SIZE],
    filled: usize,
    /// The number of bytes until the next frame head.
    remaining: usize,
    is_in_settings: bool,
    is_too_large: bool,
}

impl Default for WindowCheck {
    fn default() -> Self {
        let field = [0; HEAD_SIZE];
        Self {
            field,
            filled: 0,
            remaining: PREFACE_SIZE,
            is_in_settings: false,
            is_too_large: false,
        }
    }
}

impl WindowCheck {
    /// Three `WINDOW_UPDATE` frames of 2^31-1 for the connection. They overflow a window of any size, even
    /// if data is sent between them.
    pub const OVERFLOW: [[u8; 13]; 3] = [[0, 0, 4, 8, 0, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff]; 3];

    /// Scans `bytes`. Returns `Some(n)` if a frame with an oversized window ends after `n` of them.
    pub fn advance(&mut self, bytes: &mut [u8]) -> Option<usize> {
        let mut offset = 0;
        while offset < bytes.len() {
            if self.remaining == 0 {
                self.read_head(bytes[offset]);
                offset += 1;
            } else if self.is_in_settings {
                self.read_setting(&mut bytes[offset]);
                offset += 1;
            } else {
                let skipped = self.remaining.min(bytes.len() - offset);
                self.remaining -= skipped;
                offset += skipped;
            }
            if self.is_too_large && self.remaining == 0 {
                return Some(offset);
            }
        }
        None
    }

    fn read_head(&mut self, byte: u8) {
        self.field[self.filled] = byte;
        self.filled = (self.filled + 1) % HEAD_SIZE;
        if self.filled == 0 {
            let [high, middle, low, kind, ..] = self.field;
            self.remaining = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
            // h2 rejects a SETTINGS frame of any other length.
            self.is_in_settings = kind == SETTINGS && self.remaining.is_multiple_of(SETTING_SIZE);
        }
    }

    fn read_setting(&mut self, byte: &mut u8) {
        if self.field[..self.filled] == INITIAL_WINDOW_SIZE && *byte >= 0x80 {
            self.is_too_large = true;
            *byte = 0;
        }
        self.field[self.filled] = *byte;
        self.filled = (self.filled + 1) % SETTING_SIZE;
        self.remaining -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let [_, high, middle, low] = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&[high, middle, low, kind, 0, 0, 0, 0, 0], payload].concat()
    }

    #[test]
    fn finds_oversized_window_at_any_read_size() {
        let too_large = [0, 4, 0xff, 0xff, 0xff, 0xff];
        let valid = [
            vec![b'P'; PREFACE_SIZE],
            frame(SETTINGS, &[]),
            frame(SETTINGS, &[0, 4, 0x7f, 0xff, 0xff, 0xff, 0, 3, 0xff, 0, 4, 0xff]),
            frame(0, &frame(SETTINGS, &too_large).repeat(20)),
        ]
        .concat();
        let last = |first| frame(SETTINGS, &[0, 4, first, 0, 0, 0, 0, 3, 0, 0, 0, 9]);
        for size in [1, 2, 7, 1000] {
            let mut bytes = [valid.clone(), last(0x80), frame(0, b"more")].concat();
            let mut check = WindowCheck::default();
            let mut reads = bytes.chunks_mut(size).enumerate();
            let end = reads.find_map(|(n, read)| Some(n * size + check.advance(read)?));
            assert_eq!(bytes[..end.unwrap()], [valid.clone(), last(0)].concat(), "{size}");
        }
    }
}
