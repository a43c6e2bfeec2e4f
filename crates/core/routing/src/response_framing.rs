//! Decides which length headers of an upstream response are forwarded (RFC 9112 §6, RFC 9110 §8.6).
//!
//! The proxy reframes each response, so the original framing headers must not contradict the new
//! framing. A `Content-Length` sent along with chunked encoding would truncate the body.

use thiserror::Error;

/// The action to take on a response's `Content-Length`. `Transfer-Encoding` is always removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseFraming {
    /// Remove the header: the response used another framing, or must not have a length.
    Drop,
    /// Forward the header unchanged, if present.
    Keep,
    /// Forward one copy of a repeated header.
    Deduplicate,
}

/// A response's framing prevents forwarding it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ResponseFramingError {
    /// The body uses a hop-by-hop transfer coding that the proxy did not request.
    #[error("unsupported transfer-encoding; only `chunked` is accepted")]
    UnsupportedCoding,
}

impl ResponseFraming {
    /// Classifies a response by its status, `Transfer-Encoding` values and number of
    /// `Content-Length` headers. hyper has already checked that repeated lengths agree.
    ///
    /// # Errors
    /// Fails if the body has a transfer coding other than `chunked`, which the client would not
    /// know about.
    pub fn from_headers<'a>(
        status: u16,
        mut codings: impl Iterator<Item = &'a [u8]>,
        length_count: usize,
    ) -> Result<Self, ResponseFramingError> {
        let has_no_length = matches!(status, 100..=199 | 204);
        let has_no_body = has_no_length || status == 304;
        match (codings.next(), codings.next()) {
            (None, _) if has_no_length => Ok(Self::Drop),
            (None, _) if length_count > 1 => Ok(Self::Deduplicate),
            (None, _) => Ok(Self::Keep),
            (Some(coding), None) if coding.trim_ascii().eq_ignore_ascii_case(b"chunked") => {
                Ok(Self::Drop)
            }
            (Some(_), _) if has_no_body => Ok(Self::Drop),
            (Some(_), _) => Err(ResponseFramingError::UnsupportedCoding),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_one_framing() {
        use ResponseFraming::{Deduplicate, Drop, Keep};
        type FramingCase =
            (u16, &'static [&'static str], usize, Result<ResponseFraming, ResponseFramingError>);
        let cases: &[FramingCase] = &[
            (200, &[], 0, Ok(Keep)),
            (200, &[], 1, Ok(Keep)),
            (200, &[], 2, Ok(Deduplicate)),
            (200, &["chunked"], 0, Ok(Drop)),
            (200, &[" Chunked\t"], 1, Ok(Drop)),
            (200, &["gzip, chunked"], 0, Err(ResponseFramingError::UnsupportedCoding)),
            (200, &["gzip"], 0, Err(ResponseFramingError::UnsupportedCoding)),
            (200, &["chunked", "chunked"], 0, Err(ResponseFramingError::UnsupportedCoding)),
            (200, &[""], 1, Err(ResponseFramingError::UnsupportedCoding)),
            (204, &[], 1, Ok(Drop)),
            (204, &["gzip"], 1, Ok(Drop)),
            (101, &[], 1, Ok(Drop)),
            (304, &[], 1, Ok(Keep)),
            (304, &["chunked"], 1, Ok(Drop)),
            (304, &["gzip"], 1, Ok(Drop)),
        ];
        for (status, codings, lengths, expected) in cases {
            let lines = codings.iter().map(|coding| coding.as_bytes());
            let actual = ResponseFraming::from_headers(*status, lines, *lengths);
            assert_eq!(actual, *expected, "{status} {codings:?} with {lengths} lengths");
        }
    }
}
