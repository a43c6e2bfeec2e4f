//! Buffers the start of a request body, so that a small body can be sent again.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;

/// Maximum buffer size. Most RPCs are small, and an endpoint that has read more is already
/// processing the request.
const BUFFER_MAX: usize = 64 * 1024;
/// The extra cost of each chunk, which keeps its original read buffer alive.
const CHUNK_OVERHEAD: usize = 64;

/// Creates successive [`RewindReader`]s for one body. Dropping it stops the buffering.
pub(crate) struct RewindHandle<B = Incoming>(Arc<Mutex<RewindState<B>>>);

/// Reads the body from its start, until a newer reader replaces it.
pub(crate) struct RewindReader<B = Incoming> {
    source: Arc<Mutex<RewindState<B>>>,
    generation: usize,
}

struct RewindState<B> {
    /// The unread part of the body, or `None` after its end.
    rest: Option<B>,
    /// The chunks read so far, or `None` once buffering has stopped.
    buffer: Option<Vec<Bytes>>,
    buffered_bytes: usize,
    /// The current reader's index in `buffer`.
    position: usize,
    /// The generation of the current reader.
    generation: usize,
}

impl<B> RewindHandle<B> {
    pub(crate) fn new(body: B) -> (Self, RewindReader<B>) {
        let source = RewindState {
            rest: Some(body),
            buffer: Some(Vec::new()),
            buffered_bytes: 0,
            position: 0,
            generation: 0,
        };
        let source = Arc::new(Mutex::new(source));
        (Self(Arc::clone(&source)), RewindReader { source, generation: 0 })
    }

    pub(crate) fn is_buffered(&self) -> bool {
        self.0.lock().buffer.is_some()
    }

    /// Returns a reader that replaces the current one, or `None` if the body was not fully
    /// buffered.
    pub(crate) fn restart(&self) -> Option<RewindReader<B>> {
        let mut source = self.0.lock();
        source.buffer.as_ref()?;
        source.position = 0;
        source.generation += 1;
        Some(RewindReader { source: Arc::clone(&self.0), generation: source.generation })
    }
}

impl<B> RewindState<B> {
    fn unread_chunks(&self) -> &[Bytes] {
        self.buffer.as_ref().map_or(&[], |buffer| &buffer[self.position..])
    }

    fn buffer_frame<E>(&mut self, frame: &Result<Frame<Bytes>, E>) {
        let Some(buffer) = &mut self.buffer else { return };
        let data = frame.as_ref().ok().and_then(Frame::data_ref);
        self.buffered_bytes += data.map_or(0, |data| data.len() + CHUNK_OVERHEAD);
        match data {
            Some(data) if self.buffered_bytes <= BUFFER_MAX => {
                buffer.push(data.clone());
                self.position = buffer.len();
            }
            // Stop buffering on overflow, an error or trailers, which are rare in requests.
            _ => self.buffer = None,
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for RewindReader<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let is_last_reader = Arc::strong_count(&self.source) == 1;
        let mut source = self.source.lock();
        if source.generation != self.generation {
            // No wakeup is needed: the stream that polls this stale reader is about to be closed.
            return Poll::Pending;
        }
        if let Some(chunk) = source.unread_chunks().first().cloned() {
            source.position += 1;
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        if is_last_reader {
            source.buffer = None;
        }
        let Some(rest) = &mut source.rest else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(rest).poll_frame(cx));
        match &frame {
            Some(frame) => source.buffer_frame(frame),
            None => source.rest = None,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let source = self.source.lock();
        source.unread_chunks().is_empty() && source.rest.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let source = self.source.lock();
        let buffered_len: usize = source.unread_chunks().iter().map(Bytes::len).sum();
        let buffered_len = u64::try_from(buffered_len).unwrap_or(u64::MAX);
        let exact = source.rest.as_ref().map_or(Some(0), |rest| rest.size_hint().exact());
        exact.map_or_else(SizeHint::default, |rest| SizeHint::with_exact(rest + buffered_len))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{FutureExt, stream};
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    fn body(chunks: &[&'static [u8]]) -> impl Body<Data = Bytes, Error = Infallible> + Unpin {
        let frame = |&chunk| Ok(Frame::data(Bytes::from_static(chunk)));
        StreamBody::new(stream::iter(chunks.iter().map(frame).collect::<Vec<_>>()))
    }

    async fn next(reader: &mut (impl Body<Data = Bytes, Error = Infallible> + Unpin)) -> Bytes {
        reader.frame().await.unwrap().unwrap().into_data().unwrap()
    }

    #[tokio::test]
    async fn new_reader_restarts_and_invalidates_previous() {
        let (rewind, mut first) = RewindHandle::new(body(&[b"a", b"b", b"c"]));
        assert_eq!(next(&mut first).await, "a");
        assert_eq!(next(&mut first).await, "b");
        let mut second = rewind.restart().unwrap();
        assert!(first.frame().now_or_never().is_none());
        assert_eq!(next(&mut second).await, "a");
        let third = rewind.restart().unwrap();
        assert_eq!(third.collect().await.unwrap().to_bytes(), "abc");
        let fourth = rewind.restart().unwrap();
        assert_eq!(fourth.collect().await.unwrap().to_bytes(), "abc");
    }

    #[tokio::test]
    async fn large_body_cannot_be_replayed() {
        const HALF: &[u8] = &[7; BUFFER_MAX / 2];
        let (rewind, mut reader) = RewindHandle::new(body(&[HALF, HALF, b"end"]));
        next(&mut reader).await;
        assert!(rewind.restart().is_some());
        let (rewind, reader) = RewindHandle::new(body(&[HALF, HALF, b"end"]));
        assert_eq!(reader.collect().await.unwrap().to_bytes().len(), BUFFER_MAX + 3);
        assert!(rewind.restart().is_none());
    }
}
