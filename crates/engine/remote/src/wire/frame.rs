//! Frames: bytes with their length before them.

use std::io;

use synod_base::Encode;
use thiserror::Error as ThisError;
use tokio::io::{AsyncRead, AsyncReadExt};

const LENGTH_BYTES: usize = 4;

/// Room that a reader makes for what comes next, and keeps.
const READ_BYTES: usize = 64 << 10;

/// A message that would be too long for who gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OversizedFrameError {
    /// Its bytes.
    pub len: usize,
}

/// Appends the frame of `message`, unless it has more than `len_max` bytes.
///
/// # Errors
/// When it has; then `out` is as it was.
pub fn push_frame(
    out: &mut Vec<u8>,
    len_max: usize,
    message: &impl Encode,
) -> Result<(), OversizedFrameError> {
    push_frame_with(out, len_max, |out| message.encode(out))
}

/// The same for a message that `write` appends.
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

/// Why there is no next frame.
#[derive(Debug, ThisError)]
pub enum FrameError {
    /// The other side is a web server.
    #[error(
        "HTTP is spoken there; Synod's own clients connect where a member's `--listen-native` says"
    )]
    Http,
    /// The connection ended or failed.
    #[error("the connection was lost: {0}")]
    Lost(#[from] io::Error),
    /// The other side announces more than it may.
    #[error("a frame of {len} bytes was announced; at most {max} are allowed")]
    TooLong {
        /// The length announced.
        len: usize,
        /// The length allowed.
        max: usize,
    },
}

/// What was received and not read yet.
#[derive(Debug)]
pub struct FrameBuffer {
    buffer: Vec<u8>,
    start: usize,
    len_max: usize,
}

impl FrameBuffer {
    /// An empty one for frames of up to `len_max` bytes.
    #[must_use]
    pub fn new(len_max: usize) -> Self {
        Self { buffer: Vec::new(), start: 0, len_max }
    }

    /// Takes frames of up to `len_max` bytes from now on.
    pub fn set_limit(&mut self, len_max: usize) {
        self.len_max = len_max;
    }

    /// Receives something. Cancel safe.
    ///
    /// # Errors
    /// When the connection has ended or failed.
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

    /// The next frame's bytes, if all of them are here.
    ///
    /// # Errors
    /// When it is too long.
    pub fn next_frame(&mut self) -> Result<Option<&[u8]>, FrameError> {
        let received = &self.buffer[self.start..];
        let Some((length, rest)) = received.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        if length == b"HTTP" {
            return Err(FrameError::Http);
        }
        let len = u32::from_le_bytes(*length) as usize;
        if len > self.len_max {
            return Err(FrameError::TooLong { len, max: self.len_max });
        }
        let frame = rest.get(..len);
        self.start += frame.map_or(0, |frame| LENGTH_BYTES + frame.len());
        Ok(frame)
    }

    /// The next frame, waited for. Cancel safe.
    ///
    /// # Errors
    /// When it is too long, or the connection has ended or failed.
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
