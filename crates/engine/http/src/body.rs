//! Request and response bodies.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use synod_task::BoxFuture;

#[derive(Debug)]
pub enum ClientBody {
    /// An incoming body that is forwarded as it arrives.
    Forwarded(Incoming),
    /// Bytes in memory.
    Full(Bytes),
    /// Any other body, such as a file or a handler's request.
    Streamed(UnsyncBoxBody<Bytes, io::Error>),
}

impl ClientBody {
    #[must_use]
    pub fn empty() -> Self {
        Self::Full(Bytes::new())
    }

    pub fn streamed<B>(body: B) -> Self
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: std::error::Error + Send + Sync,
    {
        Self::Streamed(body.map_err(io::Error::other).boxed_unsync())
    }
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Forwarded(body) => Pin::new(body).poll_frame(context).map_err(io::Error::other),
            Self::Streamed(body) => Pin::new(body).poll_frame(context),
            Self::Full(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Full(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Forwarded(body) => body.is_end_stream(),
            Self::Streamed(body) => body.is_end_stream(),
            Self::Full(bytes) => bytes.is_empty(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Forwarded(body) => body.size_hint(),
            Self::Streamed(body) => body.size_hint(),
            Self::Full(bytes) => SizeHint::with_exact(bytes.len() as u64),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ReadBodyError {
    #[error(transparent)]
    Connection(hyper::Error),
    #[error("length limit exceeded")]
    TooLong,
}

/// Reads a body of at most `len_max` bytes to its end.
#[must_use]
pub fn read_body(
    body: Incoming,
    len_max: usize,
) -> BoxFuture<'static, Result<Bytes, ReadBodyError>> {
    Box::pin(async move {
        match Limited::new(body, len_max).collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) => Err(match error.downcast() {
                Ok(error) => ReadBodyError::Connection(*error),
                Err(_) => ReadBodyError::TooLong,
            }),
        }
    })
}
