//! gzip compression of gRPC messages (`grpc-encoding`).
//!
//! Requests are decompressed and responses compressed transparently to the handlers. The size limit
//! applies after decompression, so that a small request cannot exhaust memory.

use std::future::Future;
use std::io::{Read, Write};

use bytes::{Buf, Bytes, BytesMut};
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use futures_util::stream::unfold;
use http::{HeaderName, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tonic::Status;
use tonic::body::Body;

use crate::message::{self, PREFIX_LEN, check_length, prefix};

const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");
const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// Larger responses are sent uncompressed, because compressing them would block other calls.
const COMPRESS_BYTES_MAX: usize = 1 << 20;

/// Runs `handler` on a request that may be compressed. Decompressed messages are limited to
/// `max_len` bytes.
pub(crate) async fn with_compression<F: Future<Output = Response<Body>>>(
    request: Request<Body>,
    max_len: usize,
    handler: impl FnOnce(Request<Body>) -> F,
) -> Response<Body> {
    match request.headers().get(ENCODING).map(HeaderValue::as_bytes) {
        None | Some(b"identity") => handler(request).await,
        Some(b"gzip") => {
            let mut request = request.map(|body| decompress_body(body, max_len));
            request.headers_mut().remove(ENCODING);
            let response = handler(request).await;
            let mut response =
                response.map(|body| Body::new(body.map_frame(|frame| frame.map_data(compress))));
            response.headers_mut().insert(ENCODING, GZIP);
            response
        }
        Some(other) => {
            let other = String::from_utf8_lossy(other);
            let text = format!("unsupported grpc-encoding {other:?}; only gzip is accepted");
            let mut response = Status::unimplemented(text).into_http();
            response.headers_mut().insert(ACCEPT_ENCODING, GZIP);
            response
        }
    }
}

fn decompress_body(body: Body, max_len: usize) -> Body {
    let messages = MessageDecompressor { body, buffer: BytesMut::new(), max_len };
    let messages = unfold(Some(messages), |messages| async {
        let mut messages = messages?;
        match messages.next().await {
            Ok(message) => Some((Ok(Frame::data(message?)), Some(messages))),
            Err(status) => Some((Err(status), None)),
        }
    });
    Body::new(StreamBody::new(messages))
}

struct MessageDecompressor {
    body: Body,
    /// Received bytes that have not been forwarded yet.
    buffer: BytesMut,
    max_len: usize,
}

impl MessageDecompressor {
    /// Returns the next message. A truncated message is forwarded, so that the decoder reports the
    /// error.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let len =
                self.buffer.get(1..PREFIX_LEN).map(|mut len| PREFIX_LEN + len.get_u32() as usize);
            if let Some(len) = len {
                check_length(&self.buffer[..self.buffer.len().min(len)], self.max_len)?;
                if self.buffer.len() >= len {
                    return decompress(self.buffer.split_to(len).freeze(), self.max_len).map(Some);
                }
            }
            match message::next_chunk(&mut self.body).await? {
                Some(more) => self.buffer.extend_from_slice(&more),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Ok(Some(self.buffer.split().freeze())),
            }
        }
    }
}

fn decompress(message: Bytes, max_len: usize) -> Result<Bytes, Status> {
    if message[0] == 0 {
        return Ok(message);
    }
    let mut plain = vec![0; PREFIX_LEN];
    // Read one extra byte to detect an oversized message.
    let limit = max_len as u64 + 1;
    let read = GzDecoder::new(&message[PREFIX_LEN..]).take(limit).read_to_end(&mut plain);
    read.map_err(|error| Status::internal(format!("failed to decompress the message: {error}")))?;
    let header = prefix(plain.len() - PREFIX_LEN)?;
    plain[..PREFIX_LEN].copy_from_slice(&header);
    check_length(&plain, max_len)?;
    Ok(plain.into())
}

/// Compresses each message in a response frame. Frames contain only whole messages.
fn compress(mut frame: Bytes) -> Bytes {
    if frame.len() > COMPRESS_BYTES_MAX {
        return frame;
    }
    let mut compressed = Vec::new();
    while let Some(mut len) = frame.get(1..PREFIX_LEN) {
        let message = frame.split_to(PREFIX_LEN + len.get_u32() as usize);
        let start = compressed.len();
        compressed.extend([0; PREFIX_LEN]);
        let mut encoder = GzEncoder::new(compressed, Compression::fast());
        encoder.write_all(&message[PREFIX_LEN..]).expect("writing to a Vec cannot fail");
        compressed = encoder.finish().expect("writing to a Vec cannot fail");
        let len = u32::try_from(compressed.len() - start - PREFIX_LEN)
            .expect("compressed length fits in u32");
        compressed[start] = 1;
        compressed[start + 1..start + PREFIX_LEN].copy_from_slice(&len.to_be_bytes());
    }
    compressed.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_within_size_limit() {
        let message = [&[0, 0, 0, 4, 0][..], &[7; 1024]].concat();
        let compressed = compress([&message[..], &message].concat().into());
        let one = compressed.slice(..compressed.len() / 2);
        assert!(one.len() < 100 && one[0] == 1);
        assert_eq!(decompress(one.clone(), 1024).unwrap(), message);
        let error = decompress(one, 1023).unwrap_err();
        assert_eq!(error.message(), "grpc: received message larger than max (1024 vs. 1023)");
        assert!(decompress(Bytes::from_static(&[1, 0, 0, 0, 1, 7]), 9).is_err());
    }
}
