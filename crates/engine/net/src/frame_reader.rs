//! A buffered reader that reads many frames with one system call.

use std::io;
use std::ops::Range;

use tokio::io::{AsyncRead, AsyncReadExt};

use crate::frame::{HEADER_BYTES, PeerFrameHeader, check_version};

/// Fits about 200 small messages.
const BUFFER_BYTES: usize = 64 << 10;

/// The minimum free space for a read. With less, the buffer is compacted or grown.
const FREE_BYTES_MIN: usize = 16 << 10;

/// A buffer that has grown beyond this size is freed once it is empty.
const RETAINED_BYTES_MAX: usize = 2 << 20;

/// The read half of a connection, with its buffer.
pub(crate) struct PeerFrameReader<R> {
    reader: R,
    buffer: Vec<u8>,
    /// The part of `buffer` that has not been parsed yet.
    unread: Range<usize>,
    payload_bytes_max: usize,
}

impl<R: AsyncRead + Unpin> PeerFrameReader<R> {
    pub(crate) fn new(reader: R, payload_bytes_max: usize) -> Self {
        Self { reader, buffer: vec![0; BUFFER_BYTES], unread: 0..0, payload_bytes_max }
    }

    pub(crate) fn set_payload_limit(&mut self, payload_bytes_max: usize) {
        self.payload_bytes_max = payload_bytes_max;
    }

    /// Reads once from the connection, which invalidates earlier payload ranges. Cancel safe.
    pub(crate) async fn fill(&mut self) -> io::Result<()> {
        self.reserve();
        let read = self.reader.read(&mut self.buffer[self.unread.end..]).await?;
        if read == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "connection closed by the peer",
            ));
        }
        self.unread.end += read;
        Ok(())
    }

    /// Returns the next fully buffered frame, with its payload's range in [`bytes`](Self::bytes).
    pub(crate) fn try_next(&mut self) -> io::Result<Option<(PeerFrameHeader, Range<usize>)>> {
        let unread = &self.buffer[self.unread.clone()];
        check_version(unread).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        let Some(header) = unread.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let invalid = |message| io::Error::new(io::ErrorKind::InvalidData, message);
        let header = PeerFrameHeader::parse(header, self.payload_bytes_max).map_err(invalid)?;
        let Some(payload) = unread[HEADER_BYTES..].get(..header.len) else { return Ok(None) };
        header.verify_checksum(payload).map_err(invalid)?;
        let start = self.unread.start + HEADER_BYTES;
        self.unread.start = start + header.len;
        Ok(Some((header, start..self.unread.start)))
    }

    /// Waits for the next frame, without a timeout.
    pub(crate) async fn next(&mut self) -> io::Result<(PeerFrameHeader, Range<usize>)> {
        loop {
            if let Some(frame) = self.try_next()? {
                return Ok(frame);
            }
            self.fill().await?;
        }
    }

    /// Returns the buffer that payload ranges refer to. They are valid until the next
    /// [`fill`](Self::fill).
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer
    }

    /// Ensures free space for a read. The buffer grows only as bytes arrive, so a forged length
    /// allocates nothing.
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
