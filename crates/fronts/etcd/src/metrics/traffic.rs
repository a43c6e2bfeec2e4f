//! Counts the bytes that gRPC clients send and receive.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

/// Counts the bytes of one direction.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrafficCounter(Arc<AtomicU64>);

impl TrafficCounter {
    /// Wraps `body`, so that its data frames are counted.
    pub(crate) fn count<B>(self, body: B) -> CountingBody<B> {
        CountingBody { body, counter: self }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

pub(crate) struct CountingBody<B> {
    body: B,
    counter: TrafficCounter,
}

impl<B: Body<Data = Bytes> + Unpin> Body for CountingBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.counter.0.fetch_add(u64::try_from(data.len()).unwrap_or(0), Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
