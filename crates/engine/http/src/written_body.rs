//! A body that a blocking function writes.

use std::io::{self, BufWriter, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use tokio::sync::mpsc;

use crate::ClientBody;

const CHUNK_BYTES: usize = 256 << 10;
const QUEUED_CHUNKS: usize = 4;

impl ClientBody {
    /// Runs `write` on a blocking thread, and streams its output. Its error aborts the message.
    pub fn written_by(
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
        tokio::task::spawn_blocking(move || {
            let mut output = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(&sender));
            if let Err(error) = write(&mut output).and_then(|()| output.flush()) {
                // The receiver may be gone.
                let _ = sender.blocking_send(Err(error));
            }
        });
        Self::streamed(ChunkBody(receiver))
    }
}

struct ChunkWriter<'a>(&'a mpsc::Sender<io::Result<Bytes>>);

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes)));
        sent.map(|()| bytes.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct ChunkBody(mpsc::Receiver<io::Result<Bytes>>);

impl Body for ChunkBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.0.poll_recv(context).map_ok(Frame::data)
    }
}
