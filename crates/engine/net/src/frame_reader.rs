//! Reads frames, many with one system call.

use std::io;
use std::ops::Range;

use tokio::io::{AsyncRead, AsyncReadExt};

use crate::frame::{HEADER_BYTES, PeerFrameHeader, check_version};

/// Holds some two hundred small messages.
const BUFFER_BYTES: usize = 64 << 10;

/// The least room to read into: below it bytes are moved to the front, or the buffer grows.
const FREE_BYTES_MIN: usize = 16 << 10;

/// A buffer that one long message made larger than this is given back.
const RETAINED_BYTES_MAX: usize = 2 << 20;

/// The bytes of a connection that have arrived.
pub(crate) struct PeerFrameReader<R> {
    reader: R,
    buffer: Vec<u8>,
    /// Where what was not taken yet begins and ends.
    unread: Range<usize>,
    len_max: usize,
}

impl<R: AsyncRead + Unpin> PeerFrameReader<R> {
    pub(crate) fn new(reader: R, len_max: usize) -> Self {
        Self { reader, buffer: vec![0; BUFFER_BYTES], unread: 0..0, len_max }
    }

    /// From here on payloads may have `len_max` bytes.
    pub(crate) fn set_payload_limit(&mut self, len_max: usize) {
        self.len_max = len_max;
    }

    /// Reads once. What was taken before is gone then. Cancel safe.
    pub(crate) async fn fill(&mut self) -> io::Result<()> {
        self.reserve();
        let read = self.reader.read(&mut self.buffer[self.unread.end..]).await?;
        if read == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the other side has closed"));
        }
        self.unread.end += read;
        Ok(())
    }

    /// The next frame that is here in full, and where its payload is.
    pub(crate) fn try_next(&mut self) -> io::Result<Option<(PeerFrameHeader, Range<usize>)>> {
        let unread = &self.buffer[self.unread.clone()];
        check_version(unread).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let Some(header) = unread.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let invalid = |message| io::Error::new(io::ErrorKind::InvalidData, message);
        let header = PeerFrameHeader::parse(header, self.len_max).map_err(invalid)?;
        let Some(payload) = unread[HEADER_BYTES..].get(..header.len) else { return Ok(None) };
        header.check(payload).map_err(invalid)?;
        let start = self.unread.start + HEADER_BYTES;
        self.unread.start = start + header.len;
        Ok(Some((header, start..self.unread.start)))
    }

    /// The next frame, however long it takes.
    pub(crate) async fn next(&mut self) -> io::Result<(PeerFrameHeader, Range<usize>)> {
        loop {
            if let Some(frame) = self.try_next()? {
                return Ok(frame);
            }
            self.fill().await?;
        }
    }

    /// The bytes in which payloads are; good until the next [`fill`](Self::fill).
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer
    }

    /// The buffer grows only as bytes arrive: a length alone reserves nothing.
    fn reserve(&mut self) {
        if self.unread.is_empty() {
            self.unread = 0..0;
            if self.buffer.len() > RETAINED_BYTES_MAX {
                self.buffer = vec![0; BUFFER_BYTES];
            }
        }
        if self.buffer.len() - self.unread.end >= FREE_BYTES_MIN {
            return;
        }
        self.buffer.copy_within(self.unread.clone(), 0);
        self.unread = 0..self.unread.len();
        if self.buffer.len() - self.unread.end < FREE_BYTES_MIN {
            self.buffer.resize(self.buffer.len() * 2, 0);
        }
    }
}
