//! gRPC framing for unary calls.
//!
//! Most calls are unary and small. tonic's streams would allocate two 8 KiB buffers for each, while
//! this module allocates only the size of the message.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use prost::Message;
use tonic::Status;
use tonic::body::Body;

/// The size of a message's prefix: a compression flag and the length.
pub(crate) const PREFIX_LEN: usize = 5;

const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

/// Reads a request message of at most `max_len` bytes.
pub(crate) async fn read(mut body: Body, max_len: usize) -> Result<Bytes, Status> {
    let mut bytes = next_chunk(&mut body).await?.unwrap_or_default();
    check_length(&bytes, max_len)?;
    if let Some(second) = next_chunk(&mut body).await? {
        let mut whole = BytesMut::from(bytes);
        whole.put(second);
        check_length(&whole, max_len)?;
        while let Some(more) = next_chunk(&mut body).await? {
            whole.put(more);
            check_length(&whole, max_len)?;
        }
        bytes = whole.freeze();
    }
    if bytes.len() < PREFIX_LEN {
        return Err(Status::internal("the request has no message"));
    }
    if bytes.get_u8() != 0 {
        return Err(Status::internal(
            "the message is compressed, but the request has no grpc-encoding",
        ));
    }
    if bytes.get_u32() as usize != bytes.len() {
        return Err(Status::internal("the request must contain exactly one complete message"));
    }
    Ok(bytes)
}

pub(crate) fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// Returns the next non-empty data frame. Trailers are ignored.
pub(crate) async fn next_chunk(body: &mut Body) -> Result<Option<Bytes>, Status> {
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame?.into_data()
            && !data.is_empty()
        {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Rejects a message whose declared or received length exceeds `max_len`, before more of it is
/// buffered.
pub(crate) fn check_length(bytes: &[u8], max_len: usize) -> Result<(), Status> {
    let declared = bytes.get(1..PREFIX_LEN).map_or(0, |mut len| len.get_u32() as usize);
    let len = declared.max(bytes.len().saturating_sub(PREFIX_LEN));
    if len <= max_len {
        return Ok(());
    }
    // Matches the text of gRPC's Go server.
    let text = format!("grpc: received message larger than max ({len} vs. {max_len})");
    Err(Status::resource_exhausted(text))
}

/// Encodes a successful unary response.
pub(crate) fn response(message: &impl Message) -> Result<Response<Body>, Status> {
    let len = message.encoded_len();
    let prefix = prefix(len)?;
    let mut bytes = BytesMut::with_capacity(PREFIX_LEN + len);
    bytes.put_slice(&prefix);
    message.encode_raw(&mut bytes);
    Ok(framed_response(bytes))
}

fn framed_response(bytes: BytesMut) -> Response<Body> {
    let mut response = Response::new(Body::new(UnaryBody::Message(bytes.freeze())));
    response.headers_mut().insert(http::header::CONTENT_TYPE, CONTENT_TYPE);
    response
}

/// Returns the prefix for a message of `len` bytes. Fails if the length exceeds 32 bits, which a
/// range without a limit can.
pub(crate) fn prefix(len: usize) -> Result<[u8; PREFIX_LEN], Status> {
    // Matches the text of gRPC's Go server.
    let too_long = |_| Status::resource_exhausted(format!("grpc: message too large ({len} bytes)"));
    let [a, b, c, d] = u32::try_from(len).map_err(too_long)?.to_be_bytes();
    Ok([0, a, b, c, d])
}

/// The body of a unary response. The variant is the next frame to send.
enum UnaryBody {
    Message(Bytes),
    /// Trailers with the OK status.
    Trailers,
    Done,
}

impl http_body::Body for UnaryBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(match std::mem::replace(&mut *self, Self::Done) {
            Self::Message(bytes) => {
                *self = Self::Trailers;
                Some(Ok(Frame::data(bytes)))
            }
            Self::Trailers => {
                let mut trailers = HeaderMap::with_capacity(1);
                trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
                Some(Ok(Frame::trailers(trailers)))
            }
            Self::Done => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Done)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream::iter;
    use http_body_util::StreamBody;
    use synod_etcd_proto::etcdserverpb::CompactionRequest;
    use tonic::Code;

    use super::*;

    async fn read_pieces(pieces: &[&'static [u8]]) -> Result<i64, Code> {
        let frames = pieces.iter().map(|piece| Frame::data(Bytes::from_static(piece)));
        let frames: Vec<_> = frames.map(Ok::<_, Infallible>).collect();
        let read = read(Body::new(StreamBody::new(iter(frames))), 16).await;
        let read = read.and_then(decode::<CompactionRequest>);
        read.map(|request| request.revision).map_err(|status| status.code())
    }

    #[tokio::test]
    async fn reads_exactly_one_message() {
        assert_eq!(read_pieces(&[&[0, 0, 0, 0, 2, 8, 7]]).await, Ok(7));
        assert_eq!(read_pieces(&[&[0, 0], &[], &[0, 0, 2, 8], &[7]]).await, Ok(7));
        assert_eq!(read_pieces(&[]).await, Err(Code::Internal));
        assert_eq!(read_pieces(&[&[0, 0, 0, 0, 2, 8]]).await, Err(Code::Internal));
        assert_eq!(read_pieces(&[&[1, 0, 0, 0, 2, 8, 7]]).await, Err(Code::Internal));
        assert_eq!(read_pieces(&[&[0, 0, 0, 0, 17]]).await, Err(Code::ResourceExhausted));
        assert_eq!(read_pieces(&[&[0; 5], &[0; 17]]).await, Err(Code::ResourceExhausted));
    }

    #[test]
    fn rejects_oversized_response() {
        let max = usize::try_from(u32::MAX).unwrap();
        assert_eq!(prefix(max).unwrap(), [0, 255, 255, 255, 255]);
        assert_eq!(prefix(max + 1).unwrap_err().code(), Code::ResourceExhausted);
    }
}
