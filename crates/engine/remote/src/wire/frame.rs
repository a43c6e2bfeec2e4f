//! Length-prefixed frames.

use std::io;

use synod_base::Encode;
use thiserror::Error as ThisError;
use tokio::io::{AsyncRead, AsyncReadExt};

const LENGTH_BYTES: usize = 4;

/// The buffer capacity reserved for each read and retained between reads.
const READ_BYTES: usize = 64 << 10;

/// A message exceeds the receiver's frame limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OversizedFrameError {
    /// The message's encoded size.
    pub len: usize,
}

/// Appends `message` as a frame.
///
/// # Errors
/// Fails if the message exceeds `len_max` bytes. `out` is then unchanged.
pub fn push_frame(
    out: &mut Vec<u8>,
    len_max: usize,
    message: &impl Encode,
) -> Result<(), OversizedFrameError> {
    push_frame_with(out, len_max, |out| message.encode(out))
}

/// Like [`push_frame`], but `write` encodes the message.
pub(crate) fn push_frame_with(
    out: &mut Vec<u8>,
    len_max: usize,
    write: impl FnOnce(&mut Vec<u8>),
) -> Result<(), OversizedFrameError> {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    write(out);
    let len = out.len() - start - LENGTH_BYTES;
    match u32::try_from(len) {
        Ok(prefix) if len <= len_max => {
            out[start..start + LENGTH_BYTES].copy_from_slice(&prefix.to_le_bytes());
            Ok(())
        }
        _ => {
            out.truncate(start);
            Err(OversizedFrameError { len })
        }
    }
}

/// A frame could not be read.
#[derive(Debug, ThisError)]
pub enum FrameError {
    /// The peer is an HTTP server.
    #[error(
        "this port serves HTTP; native clients must connect to a member's `--listen-native` \
         address"
    )]
    UnexpectedHttp,
    /// The connection ended or failed.
    #[error("the connection was lost: {0}")]
    Lost(#[from] io::Error),
    /// The length prefix exceeds the limit.
    #[error("a frame of {len} bytes was announced; at most {max} are allowed")]
    TooLong { len: usize, max: usize },
}

/// Buffers received bytes and splits them into frames.
#[derive(Debug)]
pub struct FrameBuffer {
    buffer: Vec<u8>,
    start: usize,
    len_max: usize,
}

impl FrameBuffer {
    /// Creates an empty buffer for frames of up to `len_max` bytes.
    #[must_use]
    pub fn new(len_max: usize) -> Self {
        Self { buffer: Vec::new(), start: 0, len_max }
    }

    /// Changes the frame size limit.
    pub fn set_limit(&mut self, len_max: usize) {
        self.len_max = len_max;
    }

    /// Reads more bytes into the buffer. Cancel safe.
    ///
    /// # Errors
    /// Fails if the connection is closed or broken.
    pub async fn fill(&mut self, reader: &mut (impl AsyncRead + Unpin)) -> Result<(), FrameError> {
        self.buffer.drain(..std::mem::take(&mut self.start));
        if self.buffer.is_empty() {
            self.buffer.shrink_to(READ_BYTES);
        }
        self.buffer.reserve(READ_BYTES);
        match reader.read_buf(&mut self.buffer).await? {
            0 => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            _ => Ok(()),
        }
    }

    /// Returns the next frame if it is complete.
    ///
    /// # Errors
    /// Fails if the frame exceeds the limit or the peer speaks HTTP.
    pub fn next_frame(&mut self) -> Result<Option<&[u8]>, FrameError> {
        let received = &self.buffer[self.start..];
        let Some((length, rest)) = received.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        if length == b"HTTP" {
            return Err(FrameError::UnexpectedHttp);
        }
        let len = u32::from_le_bytes(*length) as usize;
        if len > self.len_max {
            return Err(FrameError::TooLong { len, max: self.len_max });
        }
        let frame = rest.get(..len);
        self.start += frame.map_or(0, |frame| LENGTH_BYTES + frame.len());
        Ok(frame)
    }

    /// Waits for the next frame. Cancel safe.
    ///
    /// # Errors
    /// Fails if the frame exceeds the limit, or the connection is closed or broken.
    pub async fn receive(
        &mut self,
        reader: &mut (impl AsyncRead + Unpin),
    ) -> Result<Vec<u8>, FrameError> {
        loop {
            if let Some(frame) = self.next_frame()? {
                return Ok(frame.to_vec());
            }
            self.fill(reader).await?;
        }
    }
}
