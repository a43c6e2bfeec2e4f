//! Strictly validates a chunked body and finds its end (RFC 9112 §7.1).

use crate::BadRequestError;
use crate::head::{is_field_byte, split_field};

/// Maximum total size of a body's chunk extensions, in bytes. The proxy drops extensions.
const EXTENSION_BYTES_MAX: usize = 4 * 1024;
/// Maximum total size of a body's trailer lines, in bytes.
const TRAILER_BYTES_MAX: usize = 16 * 1024;

/// Scans a chunked body incrementally, across reads of any size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ChunkedScanner {
    state: ChunkState,
    extension_bytes: usize,
    trailer_bytes: usize,
    trailer_line: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChunkState {
    /// Reading the chunk size: its value and number of digits so far.
    Size {
        size: u64,
        digits: u8,
    },
    Extension {
        size: u64,
    },
    SizeLf {
        size: u64,
    },
    Data {
        remaining: u64,
    },
    DataCr,
    DataLf,
    Trailer,
    TrailerLf,
}

impl ChunkedScanner {
    pub(crate) fn new() -> Self {
        let state = ChunkState::Size { size: 0, digits: 0 };
        Self { state, extension_bytes: 0, trailer_bytes: 0, trailer_line: Vec::new() }
    }

    /// Scans `bytes`. Returns `Some(n)` if the body ends after `n` of them, or `None` if it
    /// continues.
    pub(crate) fn advance(&mut self, bytes: &[u8]) -> Result<Option<usize>, BadRequestError> {
        let mut offset = 0;
        while offset < bytes.len() {
            if let ChunkState::Data { remaining } = self.state {
                let consumed =
                    u64::try_from(bytes.len() - offset).unwrap_or(u64::MAX).min(remaining);
                offset += usize::try_from(consumed).unwrap_or(usize::MAX);
                self.state = match remaining - consumed {
                    0 => ChunkState::DataCr,
                    remaining => ChunkState::Data { remaining },
                };
                continue;
            }
            let is_end = self.step(bytes[offset])?;
            offset += 1;
            if is_end {
                return Ok(Some(offset));
            }
        }
        Ok(None)
    }

    /// Consumes one framing byte. Returns `true` if it was the last byte of the body.
    fn step(&mut self, byte: u8) -> Result<bool, BadRequestError> {
        self.state = match (self.state, byte) {
            (ChunkState::Size { size, digits }, _) if byte.is_ascii_hexdigit() && digits < 16 => {
                let digit = char::from(byte).to_digit(16).unwrap_or_default();
                ChunkState::Size { size: size << 4 | u64::from(digit), digits: digits + 1 }
            }
            (ChunkState::Size { size, digits: 1.. }, b'\r') => ChunkState::SizeLf { size },
            (ChunkState::Size { size, digits: 1.. }, b';') => ChunkState::Extension { size },
            (ChunkState::Extension { size }, b'\r') => ChunkState::SizeLf { size },
            (ChunkState::Extension { size }, _)
                if is_field_byte(byte) && self.extension_bytes < EXTENSION_BYTES_MAX =>
            {
                self.extension_bytes += 1;
                ChunkState::Extension { size }
            }
            (ChunkState::SizeLf { size: 0 }, b'\n') => ChunkState::Trailer,
            (ChunkState::SizeLf { size }, b'\n') => ChunkState::Data { remaining: size },
            (ChunkState::DataCr, b'\r') => ChunkState::DataLf,
            (ChunkState::DataLf, b'\n') => ChunkState::Size { size: 0, digits: 0 },
            (ChunkState::Trailer, b'\r') => ChunkState::TrailerLf,
            (ChunkState::Trailer, _) if byte != b'\n' && self.trailer_bytes < TRAILER_BYTES_MAX => {
                self.trailer_bytes += 1;
                self.trailer_line.push(byte);
                ChunkState::Trailer
            }
            (ChunkState::TrailerLf, b'\n') if self.trailer_line.is_empty() => return Ok(true),
            (ChunkState::TrailerLf, b'\n') => {
                split_field(&self.trailer_line).map_err(|_| BadRequestError::ChunkMalformed)?;
                self.trailer_line.clear();
                ChunkState::Trailer
            }
            _ => return Err(BadRequestError::ChunkMalformed),
        };
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_chunk_framing() {
        let good = [
            "0\r\n\r\n",
            "2\r\nab\r\n0\r\n\r\n",
            "0000000000000002;a=b\r\nab\r\n0;x\r\n\r\n",
            "A\r\n0123456789\r\n00\r\nX: y\r\nZ:\r\n\r\n",
        ];
        for body in good {
            let mut whole = ChunkedScanner::new();
            let text = format!("{body}GET");
            assert_eq!(whole.advance(text.as_bytes()), Ok(Some(body.len())), "{body:?}");
            let mut bytewise = ChunkedScanner::new();
            let (last, before) = body.as_bytes().split_last().unwrap();
            for byte in before {
                assert_eq!(bytewise.advance(&[*byte]), Ok(None), "{body:?}");
            }
            assert_eq!(bytewise.advance(&[*last]), Ok(Some(1)), "{body:?}");
        }
        let bad = [
            "\r\n",
            ";a\r\n",
            "0x2\r\nab\r\n",
            "+2\r\nab\r\n",
            " 2\r\nab\r\n",
            "2 \r\nab\r\n",
            "2\nab\r\n",
            "2;a=b\nab\r\n",
            "2;a\rb\r\n",
            "2;\0\r\n",
            "2\r\nabc\r\n",
            "2\r\nab\n",
            "2\r\nab0\r\n\r\n",
            "10000000000000000\r\n",
            "0\r\n\n",
            "0\r\nX: y\n\r\n",
            "0\r\nno colon\r\n\r\n",
            "0\r\n folded: x\r\n\r\n",
            "g\r\n",
        ];
        for body in bad {
            let actual = ChunkedScanner::new().advance(body.as_bytes());
            assert_eq!(actual, Err(BadRequestError::ChunkMalformed), "{body:?}");
        }
    }

    #[test]
    fn rejects_oversized_extensions_and_trailers() {
        let extension = format!("2;{}\r\n", "a".repeat(EXTENSION_BYTES_MAX + 1));
        assert!(ChunkedScanner::new().advance(extension.as_bytes()).is_err());
        let trailers = format!("0\r\n{}", "X: y\r\n".repeat(TRAILER_BYTES_MAX / 4 + 1));
        assert!(ChunkedScanner::new().advance(trailers.as_bytes()).is_err());
    }
}
