//! Which length headers of a service's answer go on (RFC 9112 §6, RFC 9110 §8.6).
//!
//! The proxy reads an answer by one framing and sends it by another, so the headers that framed it
//! must not contradict what the client is sent: a `Content-Length` that the service put beside its
//! chunks would cut the body.

use thiserror::Error;

/// What becomes of an answer's `Content-Length`. `Transfer-Encoding` ends here in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseFraming {
    /// It is removed: the answer was framed otherwise, or may not have one.
    Drop,
    /// It goes on as it is, if there is one.
    Keep,
    /// It was repeated, and goes on once.
    Deduplicate,
}

/// Why an answer can't be passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ResponseFramingError {
    /// The body is in a coding that only holds up to here, and that nobody asked for.
    #[error("its transfer-encoding is not just `chunked`")]
    UnsupportedCoding,
}

impl ResponseFraming {
    /// Judges an answer with `status` by its `Transfer-Encoding` lines and the number of its
    /// `Content-Length` lines. The library has read the body's length and found the lines agree.
    ///
    /// # Errors
    /// When the body is coded in a way that the client would not be told of.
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
