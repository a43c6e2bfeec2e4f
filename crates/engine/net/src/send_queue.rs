//! The queue of frames to send to one peer.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

use crate::frame::{PeerFrame, gather};

pub(crate) type BoxedWriter = Box<dyn AsyncWrite + Send + Unpin>;

/// The most buffers per vectored write. Linux allows 1024, but more than a few dozen gain nothing.
const IO_SLICES_MAX: usize = 64;

/// Queued frames, and the current connection's write half, if any.
#[derive(Default)]
pub(crate) struct PeerSendQueue {
    frames: VecDeque<PeerFrame>,
    queued_bytes: usize,
    /// The number of bytes already written of the first frame.
    first_frame_offset: usize,
    sent_bytes: u64,
    writer: Option<BoxedWriter>,
    /// The connection is not writable, and its task is waiting for it.
    is_blocked: bool,
}

impl PeerSendQueue {
    pub(crate) fn has_capacity(&self, len: usize, bytes_max: usize, frames_max: usize) -> bool {
        self.queued_bytes + len <= bytes_max && self.frames.len() < frames_max
    }

    pub(crate) fn push(&mut self, frame: PeerFrame) {
        self.queued_bytes += frame.len();
        self.frames.push_back(frame);
    }

    /// Returns whether the caller of `push` should also write.
    pub(crate) fn is_writable(&self) -> bool {
        self.writer.is_some() && !self.is_blocked
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Returns the total bytes written, over all connections.
    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Leaves further writing to the connection's task.
    pub(crate) fn block(&mut self) {
        self.is_blocked = true;
    }

    /// Switches to a new connection. A partly written frame was never delivered, so it is resent in
    /// full. Earlier frames are not resent.
    pub(crate) fn attach(&mut self, writer: BoxedWriter) {
        self.writer = Some(writer);
        self.first_frame_offset = 0;
        self.is_blocked = false;
    }

    pub(crate) fn detach(&mut self) {
        self.writer = None;
    }

    /// Drops all queued frames and returns their number.
    pub(crate) fn clear(&mut self) -> usize {
        self.queued_bytes = 0;
        self.first_frame_offset = 0;
        std::mem::take(&mut self.frames).len()
    }

    /// Writes until the queue is empty or the connection would block.
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_blocked = true;
        while !self.frames.is_empty() {
            let Some(writer) = &mut self.writer else { return Poll::Ready(Ok(())) };
            let mut slices = [IoSlice::new(&[]); IO_SLICES_MAX];
            let count = gather(&self.frames, self.first_frame_offset, &mut slices);
            let written = ready!(Pin::new(writer).poll_write_vectored(cx, &slices[..count]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.advance(written);
        }
        if let Some(writer) = &mut self.writer {
            // TLS buffers the bytes that the socket did not accept.
            ready!(Pin::new(writer).poll_flush(cx))?;
        }
        self.is_blocked = false;
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, written: usize) {
        self.sent_bytes += written as u64;
        self.first_frame_offset += written;
        while let Some(first) =
            self.frames.front().filter(|first| first.len() <= self.first_frame_offset)
        {
            self.first_frame_offset -= first.len();
            self.queued_bytes -= first.len();
            self.frames.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use synod_base::GroupId;
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;
    use crate::frame::PeerFrameKind;

    #[tokio::test]
    async fn resends_partial_frame_after_reconnect() {
        let mut frame = PeerFrame::new();
        frame.extend_from_slice(b"message");
        frame.seal(PeerFrameKind::Message, 0, GroupId::new(1));
        let whole = frame.clone().into_vec();
        let mut queue = PeerSendQueue::default();
        queue.push(frame);
        let mut context = Context::from_waker(Waker::noop());
        let (narrow, _first) = duplex(10);
        queue.attach(Box::new(narrow));
        assert!(queue.poll_write(&mut context).is_pending());
        assert!(!queue.is_writable());
        queue.detach();
        let (wide, mut second) = duplex(100);
        queue.attach(Box::new(wide));
        assert!(matches!(queue.poll_write(&mut context), Poll::Ready(Ok(()))));
        assert_eq!(queue.queued_bytes(), 0);
        queue.detach();
        let mut arrived = Vec::new();
        second.read_to_end(&mut arrived).await.unwrap();
        assert_eq!(arrived, whole);
    }
}
