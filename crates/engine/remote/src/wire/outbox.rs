//! What waits to be sent on a connection.

use std::io;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;

/// From here on nothing more should be put in before the other side has taken some: enough to keep
/// a fast connection busy.
const HIGH_WATER_BYTES: usize = 1 << 20;

/// Bytes on their way out. What is put in while a write goes on leaves with the next one.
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
    /// Has `write` append to what is to be sent.
    pub fn put<T>(&self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let result = write(&mut self.state().queued);
        self.filled.notify_one();
        result
    }

    /// Whether enough waits.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.state().queued.len() >= HIGH_WATER_BYTES
    }

    /// Completes when there may be room again. Cancel safe.
    pub async fn drained(&self) {
        self.drained.notified().await;
    }

    /// Completes when everything that was put in has been sent. Cancel safe.
    pub async fn flushed(&self) {
        while {
            let state = self.state();
            state.is_sending || !state.queued.is_empty()
        } {
            self.drained().await;
        }
    }

    /// Sends what is put in, until that fails or the other side takes nothing for `stall_max`.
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
    io::Error::new(io::ErrorKind::TimedOut, "the other side takes nothing")
}
