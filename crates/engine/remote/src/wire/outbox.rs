//! A connection's send buffer.

use std::io;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

/// The size at which producers should wait for the buffer to drain. Large enough to keep a fast
/// connection busy.
const HIGH_WATER_BYTES: usize = 1 << 20;

/// Buffers outgoing bytes. Bytes appended during a write are sent with the next one.
#[derive(Debug, Default)]
pub struct FrameOutbox {
    state: Mutex<FrameOutboxState>,
    filled: Notify,
    drained: Notify,
}

#[derive(Debug, Default)]
struct FrameOutboxState {
    queued: Vec<u8>,
    is_sending: bool,
}

impl FrameOutbox {
    /// Calls `write` to append to the buffer.
    pub fn put<T>(&self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let result = write(&mut self.state().queued);
        self.filled.notify_one();
        result
    }

    /// Returns whether producers should wait for [`drained`](Self::drained).
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.state().queued.len() >= HIGH_WATER_BYTES
    }

    /// Completes when the buffer may have space again. Cancel safe.
    pub async fn drained(&self) {
        self.drained.notified().await;
    }

    /// Completes when all buffered bytes have been sent. Cancel safe.
    pub async fn flushed(&self) {
        while {
            let state = self.state();
            state.is_sending || !state.queued.is_empty()
        } {
            self.drained().await;
        }
    }

    /// Writes buffered bytes until a write fails or makes no progress for `write_timeout`.
    pub async fn run_writer(
        &self,
        mut writer: impl AsyncWrite + Unpin,
        write_timeout: Duration,
    ) -> io::Error {
        let mut sending = Vec::new();
        loop {
            {
                let mut state = self.state();
                std::mem::swap(&mut sending, &mut state.queued);
                state.is_sending = !sending.is_empty();
            }
            self.drained.notify_one();
            if sending.is_empty() {
                self.filled.notified().await;
                continue;
            }
            if let Err(error) = send(&mut writer, &sending, write_timeout).await {
                return error;
            }
            sending.clear();
            sending.shrink_to(HIGH_WATER_BYTES);
        }
    }

    fn state(&self) -> MutexGuard<'_, FrameOutboxState> {
        self.state.lock().expect("encoding does not panic")
    }
}

async fn send(
    writer: &mut (impl AsyncWrite + Unpin),
    mut bytes: &[u8],
    write_timeout: Duration,
) -> io::Result<()> {
    while !bytes.is_empty() {
        let written = tokio::time::timeout(write_timeout, writer.write(bytes)).await;
        match written.map_err(|_| stalled())?? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            len => bytes = &bytes[len..],
        }
    }
    tokio::time::timeout(write_timeout, writer.flush()).await.map_err(|_| stalled())?
}

fn stalled() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "write timed out: the peer is not reading")
}
