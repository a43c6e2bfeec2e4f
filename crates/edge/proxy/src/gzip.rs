//! Compresses responses. Each frame is flushed, so that no data waits for later data.

use std::io::{self, Write};
use std::task::{Poll, ready};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::StatusCode;
use http::header::{self, HeaderMap, HeaderValue};
use http_body::Frame;
use synod_policy::{accepts_gzip, is_compressible};

use crate::policy_chain::{add_vary, has_token, header_text};

/// Smaller bodies fit into one packet anyway.
const LENGTH_MIN: u64 = 1024;

/// A response with one of these headers is already encoded, or depends on its exact bytes.
const EXCLUDING_HEADERS: [&str; 4] =
    ["content-digest", "content-encoding", "content-range", "repr-digest"];

/// The properties of a request that affect compression.
#[derive(Clone, Copy)]
pub(crate) struct GzipRequest {
    is_accepted: bool,
    has_weak_validator: bool,
}

impl GzipRequest {
    pub(crate) fn new(headers: &HeaderMap) -> Self {
        Self {
            is_accepted: accepts_gzip(header_text(headers, header::ACCEPT_ENCODING))
                && !has_token(headers, header::CACHE_CONTROL, "no-transform"),
            has_weak_validator: header_text(headers, header::IF_NONE_MATCH).starts_with("W/"),
        }
    }

    /// Adjusts a response's headers, and returns whether its body must be compressed.
    pub(crate) fn negotiate(self, status: StatusCode, headers: &mut HeaderMap) -> bool {
        if matches!(status, StatusCode::NOT_MODIFIED | StatusCode::PARTIAL_CONTENT) {
            // A cache copies these headers to the response that it has stored.
            add_vary(headers, "accept-encoding");
            if status == StatusCode::NOT_MODIFIED && self.is_accepted && self.has_weak_validator {
                weaken_etag(headers);
            }
            return false;
        }
        if !is_eligible(status, headers) {
            return false;
        }
        add_vary(headers, "accept-encoding");
        if self.is_accepted {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            headers.remove(header::CONTENT_LENGTH);
            headers.remove(header::ACCEPT_RANGES);
            weaken_etag(headers);
        }
        self.is_accepted
    }
}

fn is_eligible(status: StatusCode, headers: &HeaderMap) -> bool {
    !matches!(status.as_u16(), ..200 | 204 | 205)
        && header_text(headers, header::CONTENT_LENGTH).parse().unwrap_or(u64::MAX) >= LENGTH_MIN
        && is_compressible(header_text(headers, header::CONTENT_TYPE))
        && !EXCLUDING_HEADERS.into_iter().any(|name| headers.contains_key(name))
        && !has_token(headers, header::CACHE_CONTROL, "no-transform")
}

fn weaken_etag(headers: &mut HeaderMap) {
    if let Some(etag) = headers.get_mut(header::ETAG)
        && !etag.as_bytes().starts_with(b"W/")
        && let Ok(weak) = HeaderValue::from_bytes(&[b"W/", etag.as_bytes()].concat())
    {
        *etag = weak;
    }
}

pub(crate) struct GzipStream {
    encoder: GzEncoder<Vec<u8>>,
    is_finished: bool,
    /// Held back until the end of the compressed data has been sent.
    trailers: Option<Frame<Bytes>>,
}

impl GzipStream {
    pub(crate) fn new() -> Self {
        let encoder = GzEncoder::new(Vec::new(), Compression::fast());
        Self { encoder, is_finished: false, trailers: None }
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.is_finished && self.trailers.is_none()
    }

    /// Compresses the next frame of `source`.
    pub(crate) fn poll_frame<E: From<io::Error>>(
        &mut self,
        source: impl FnOnce() -> Poll<Option<Result<Frame<Bytes>, E>>>,
    ) -> Poll<Option<Result<Frame<Bytes>, E>>> {
        if self.is_finished {
            return Poll::Ready(self.trailers.take().map(Ok));
        }
        let frame = ready!(source()).transpose()?;
        if let Some(data) = frame.as_ref().and_then(Frame::data_ref) {
            self.encoder.write_all(data)?;
            self.encoder.flush()?;
        } else {
            self.encoder.try_finish()?;
            self.is_finished = true;
            self.trailers = frame;
        }
        Poll::Ready(Some(Ok(Frame::data(std::mem::take(self.encoder.get_mut()).into()))))
    }
}
