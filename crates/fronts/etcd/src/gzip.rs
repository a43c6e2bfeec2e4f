//! Compressed messages, for clients that are told to send them (gRPC's `grpc-encoding`).
//!
//! Requests are unpacked before anybody sees them, and answers packed behind everybody's back. A request
//! may be as long unpacked as any other: what a few bytes swell to is not worth the memory.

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

/// Longer answers are sent as they are: other calls would wait while they are packed.
const COMPRESS_BYTES_MAX: usize = 1 << 20;

/// Has `answer` answer a request whose messages may be packed. None is longer than `longest`.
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
            let text = format!("messages can be compressed with gzip, and not with {other:?}");
            let mut response = Status::unimplemented(text).into_http();
            response.headers_mut().insert(ACCEPT_ENCODING, GZIP);
            response
        }
    }
}

/// The same messages, as they were before they were packed.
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
    /// What has arrived and was not passed on.
    buffer: BytesMut,
    max_len: usize,
}

impl MessageDecompressor {
    /// The next message. One that is cut off is passed on: whoever reads it says so.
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
    // One byte more tells that there are too many.
    let limit = max_len as u64 + 1;
    let read = GzDecoder::new(&message[PREFIX_LEN..]).take(limit).read_to_end(&mut plain);
    read.map_err(|error| Status::internal(format!("the message can't be unpacked: {error}")))?;
    let header = prefix(plain.len() - PREFIX_LEN)?;
    plain[..PREFIX_LEN].copy_from_slice(&header);
    check_length(&plain, max_len)?;
    Ok(plain.into())
}

/// Packs the messages of a part of an answer. Parts are whole messages.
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
        encoder.write_all(&message[PREFIX_LEN..]).expect("memory takes everything");
        compressed = encoder.finish().expect("memory takes everything");
        let len = u32::try_from(compressed.len() - start - PREFIX_LEN)
            .expect("it is shorter, or hardly longer");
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
