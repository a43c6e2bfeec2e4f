//! Accepts clients that send a full URL as the HTTP/2 `:authority`.
//!
//! The etcd 3.4 Go client, which Debian's `etcdctl` uses, sends per-member calls (status,
//! defragment, snapshot, move-leader) with an authority such as `http://127.0.0.1:2379`. etcd
//! ignores the header, but our HTTP/2 library resets the stream before a handler sees it. This
//! module therefore rewrites `http://` to `httpB--` in the incoming bytes. The result is a valid
//! host name of the same length, both as text and in HPACK's Huffman code, so no other byte
//! changes. The host name is never used.
//!
//! Over TLS, that client sends only the host. It opens a new connection for each such call, so only
//! the first request of a connection is inspected.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The HTTP/2 connection preface.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// A 3-byte length, the type, the flags and a 4-byte stream id (RFC 9113 §4.1).
const FRAME_HEADER_LEN: usize = 9;
const HEADERS_FRAME_TYPE: u8 = 1;

/// A literal header with incremental indexing, named by static table entry 1, `:authority` (RFC
/// 7541 §6.2.1).
const AUTHORITY: u8 = 0x41;
/// The bit of a string's length byte that marks Huffman encoding.
const IS_HUFFMAN: u8 = 0x80;
/// The Huffman codes of `http://` and, below, `httpB--`. Both omit their last bit, which is
/// identical.
const SCHEME: [u8; 5] = [0x9d, 0x29, 0xae, 0xe3, 0x0c];
const REPLACEMENT: [u8; 5] = [0x9d, 0x29, 0xae, 0xea, 0xcb];

/// A connection that accepts a URL as the authority of its first request.
pub(crate) struct LenientAuthority<I> {
    io: I,
    /// `None` once the first request has been read.
    scanner: Option<FrameScanner>,
}

impl<I> LenientAuthority<I> {
    pub(crate) fn new(io: I) -> Self {
        Self { io, scanner: Some(FrameScanner::default()) }
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for LenientAuthority<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let old_len = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(context, buffer))?;
        if let Some(scanner) = &mut self.scanner
            && scanner.scan(&mut buffer.filled_mut()[old_len..])
        {
            self.scanner = None;
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for LenientAuthority<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

/// Finds the first HEADERS frame of a connection.
#[derive(Default)]
struct FrameScanner {
    preface_len: usize,
    header: [u8; FRAME_HEADER_LEN],
    header_len: usize,
    /// Remaining payload bytes of the frame being skipped.
    skip: usize,
}

impl FrameScanner {
    /// Scans newly read bytes and patches the first HEADERS frame. Returns `true` when scanning is
    /// finished.
    fn scan(&mut self, mut bytes: &mut [u8]) -> bool {
        while let Some(&byte) = bytes.first() {
            let mut consumed = 1;
            if let Some(expected) = PREFACE.get(self.preface_len) {
                if byte != *expected {
                    return true;
                }
                self.preface_len += 1;
            } else if self.skip > 0 {
                consumed = self.skip.min(bytes.len());
                self.skip -= consumed;
            } else {
                self.header[self.header_len] = byte;
                self.header_len += 1;
                if self.header_len == FRAME_HEADER_LEN {
                    self.header_len = 0;
                    let [high, middle, low, kind, ..] = self.header;
                    let len = u32::from_be_bytes([0, high, middle, low]) as usize;
                    if kind == HEADERS_FRAME_TYPE {
                        let end = bytes.len().min(1 + len);
                        replace_scheme(&mut bytes[1..end]);
                        return true;
                    }
                    self.skip = len;
                }
            }
            bytes = &mut bytes[consumed..];
        }
        false
    }
}

/// Replaces the authority's URL scheme in a header block, if present.
fn replace_scheme(block: &mut [u8]) {
    const VALUE_OFFSET: usize = 2;
    let is_url = |field: &[u8]| {
        field[0] == AUTHORITY && field[1] & IS_HUFFMAN != 0 && field[VALUE_OFFSET..] == SCHEME
    };
    if let Some(offset) = block.windows(VALUE_OFFSET + SCHEME.len()).position(is_url) {
        block[offset + VALUE_OFFSET..][..REPLACEMENT.len()].copy_from_slice(&REPLACEMENT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Captured from `etcdctl` 3.4.23: SETTINGS, a SETTINGS ack, and a `Maintenance/Status` call
    /// with the authority `http://127.0.0.1:18999`.
    const CALL: &str = "000000040000000000000000040100000000\
        0000770104000000018386459760a924882d9dcb6571afa066a925a87510ac6e48d36a3f\
        41909d29aee30c044eae05c0b86e05e7df7f5f8b1d75d0620d263d4c4d65647a8b9acac8b4c7602bb2ca\
        ecff40027465864d833505b11f40899acac8b24d494f6a7f8665f7c421336f408d25062d495875996ee5\
        b1063d5f03332e34";

    fn bytes(hex: &str) -> Vec<u8> {
        let digit = |byte: u8| char::from(byte).to_digit(16).expect("hex") as u8;
        hex.as_bytes().chunks(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
    }

    fn connection() -> Vec<u8> {
        [PREFACE, &bytes(CALL)].concat()
    }

    #[test]
    fn replaces_scheme_in_place() {
        let mut sent = connection();
        assert!(FrameScanner::default().scan(&mut sent));
        let changed = bytes(&CALL.replace("9d29aee30c04", "9d29aeeacb04"));
        assert_eq!(sent, [PREFACE, &changed].concat());
    }

    #[test]
    fn handles_split_reads() {
        let whole = connection();
        let payload_start = whole.len() - 0x77;
        for cut in 1..=payload_start {
            let (mut first, mut second) = (whole[..cut].to_vec(), whole[cut..].to_vec());
            let mut scanner = FrameScanner::default();
            assert!(!scanner.scan(&mut first) || cut == payload_start);
            if cut < payload_start {
                assert!(scanner.scan(&mut second));
                assert_ne!([first, second].concat(), whole, "cut at {cut}");
            }
        }
    }

    #[test]
    fn leaves_other_input_unchanged() {
        for text in ["418b089d5c0b8170dc684fbeff", "41909d29aee31cff00", "41909d", ""] {
            let mut block = bytes(text);
            replace_scheme(&mut block);
            assert_eq!(block, bytes(text));
        }
        let mut plain = b"GET /version HTTP/1.1\r\n".to_vec();
        assert!(FrameScanner::default().scan(&mut plain));
    }
}
