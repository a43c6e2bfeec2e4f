//! Errors that reject a request before routing.

use thiserror::Error;

/// A request is invalid. The proxy closes the connection afterwards, because it cannot trust the
/// framing of a malformed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadRequestError {
    #[error("a line ends without a carriage return")]
    BareLineFeed,
    /// A chunk's size, extension or terminator, or a trailer, is invalid.
    #[error("the chunked body is malformed")]
    ChunkMalformed,
    /// Both length headers are present, which enables request smuggling (RFC 9112 §6.1).
    #[error("content-length and transfer-encoding are mutually exclusive")]
    ConflictingLengths,
    #[error("the method CONNECT is not supported")]
    ConnectMethod,
    #[error("content-length must be one decimal number")]
    ContentLengthInvalid,
    /// The path contains `%5C`, `%00`, or a `%2F` that changes the destination if read as a slash.
    /// Backends disagree on how to decode these.
    #[error("the path contains an encoded slash, backslash or NUL")]
    EscapeForbidden,
    #[error("the path contains a percent sign without two hexadecimal digits")]
    EscapeInvalid,
    #[error("the request target contains a fragment")]
    Fragment,
    /// A header name or value contains an invalid byte.
    #[error("a header line is malformed")]
    HeaderInvalid,
    /// The head exceeds `HeadLimits::head_size_max`.
    #[error("the header section is too large")]
    HeadersTooLarge,
    #[error("the header section took too long to arrive")]
    HeadTimeout,
    #[error("the host is not a valid name or address with an optional port")]
    HostInvalid,
    #[error("the request target and the host header name different hosts")]
    HostMismatch,
    #[error("the host header is missing")]
    HostMissing,
    #[error("more than one host header")]
    HostRepeated,
    /// `Connection` nominates (lists for removal) a header that routes or frames the request.
    #[error("the connection header nominates a header that may not be removed")]
    NominationForbidden,
    /// A header value continued on the next line (RFC 9112 §5.2).
    #[error("a header value is folded over lines")]
    ObsoleteFold,
    /// The request line is not `METHOD SP target SP HTTP/1.x`.
    #[error("the request line is malformed")]
    RequestLineInvalid,
    /// The path is not absolute, or contains a byte that must be percent-encoded.
    #[error("the path or query is malformed")]
    TargetInvalid,
    /// The head exceeds `HeadLimits::headers_max`.
    #[error("too many headers")]
    TooManyHeaders,
    #[error("transfer-encoding must be chunked, once, and in HTTP/1.1")]
    TransferEncodingInvalid,
    /// Neither HTTP/1.0 nor HTTP/1.1.
    #[error("the protocol version is not supported")]
    VersionUnsupported,
}

impl BadRequestError {
    /// Returns the HTTP status code of the error response.
    #[must_use]
    pub fn status(self) -> u16 {
        match self {
            Self::ConnectMethod => 405,
            Self::HeadTimeout => 408,
            Self::HeadersTooLarge | Self::TooManyHeaders => 431,
            Self::VersionUnsupported => 505,
            _ => 400,
        }
    }
}
