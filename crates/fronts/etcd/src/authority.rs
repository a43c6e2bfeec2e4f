//! Lets clients in that put a whole URL where HTTP/2 wants host and port.
//!
//! The Go client of etcd 3.4, and with it Debian's `etcdctl`, asks single members (status, defragment,
//! snapshot, move-leader) with the `:authority` `http://127.0.0.1:2379`. etcd's server does not look
//! at it; the HTTP/2 library here ends the stream before anybody could be lenient. So the bytes are
//! mended on their way in: `http://` becomes `httpB--`, which is a legal name, and has the same length
//! both as text and in HPACK's Huffman code, so that nothing else has to change. Nobody reads the name.
//!
//! Over TLS it names the host alone. Such a client opens a connection for each call, so only the first
//! call of a connection is looked at.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What an HTTP/2 connection begins with.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Length in three bytes, type, flags, and the stream in four (RFC 9113 §4.1).
const FRAME_HEADER_LEN: usize = 9;
const HEADERS: u8 = 1;

/// A literal with the first name of the static table, `:authority`, that joins the dynamic one
/// (RFC 7541 §6.2.1).
const AUTHORITY: u8 = 0x41;
/// The bit of a string's length that says that its bytes are Huffman's.
const IS_HUFFMAN: u8 = 0x80;
/// `http://` in Huffman's code, and `httpB--`; both go on for one bit, which is the same.
const SCHEME: [u8; 5] = [0x9d, 0x29, 0xae, 0xe3, 0x0c];
const REPLACEMENT: [u8; 5] = [0x9d, 0x29, 0xae, 0xea, 0xcb];

/// A connection whose first call may name a URL as its authority.
pub(crate) struct LenientAuthority<I> {
    io: I,
    /// Until the first call was seen.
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

/// Where in the beginning of a connection we are.
#[derive(Default)]
struct FrameScanner {
    preface_len: usize,
    header: [u8; FRAME_HEADER_LEN],
    header_len: usize,
    /// What is left of a frame that is none of a call.
    skip: usize,
}

impl FrameScanner {
    /// Takes what was read, mends the call in it, and says whether there is nothing more to look for.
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
                    if kind == HEADERS {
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

/// Replaces the scheme in a block of headers, if there is one.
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

    /// What `etcdctl` 3.4.23 sends: settings, their confirmation, and a call of `Maintenance/Status`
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
        let call = whole.len() - 0x77;
        for cut in 1..=call {
            let (mut first, mut second) = (whole[..cut].to_vec(), whole[cut..].to_vec());
            let mut scanner = FrameScanner::default();
            assert!(!scanner.scan(&mut first) || cut == call);
            if cut < call {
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
