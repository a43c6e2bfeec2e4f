//! Strict validation of an HTTP/1.1 request head.
//!
//! hyper also parses heads, but is too lenient for a proxy: it accepts bare line feeds, repeated
//! lengths, `Transfer-Encoding` together with `Content-Length`, and requests without a host. A head
//! that passes here has an unambiguous length and host (RFC 9112 §3, §5, §6; RFC 9110 §5.6.2).

use crate::find::find;
use crate::{BadRequestError, RequestHost};

/// The properties of a request head that determine the meaning of the bytes after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHead {
    pub body: BodyLength,
    /// Whether the client requests a WebSocket upgrade. The following bytes then belong to the next
    /// request only if the response is not 101.
    pub is_websocket: bool,
}

/// The framing of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyLength {
    Chunked,
    /// Exactly this many bytes; 0 for no body.
    Exactly(u64),
}

/// Size limits for a request head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadLimits {
    /// Maximum number of header lines.
    pub headers_max: usize,
    /// Maximum combined size of the request line and header section, in bytes.
    pub head_size_max: usize,
}

impl Default for HeadLimits {
    fn default() -> Self {
        Self { headers_max: 100, head_size_max: 64 * 1024 }
    }
}

/// Validates a head: the request line, the header lines and the empty line, each ending in CR LF.
///
/// # Errors
/// Fails with the first rule that the head violates.
pub fn inspect_head(head: &[u8], limits: HeadLimits) -> Result<RequestHead, BadRequestError> {
    if head.len() > limits.head_size_max {
        return Err(BadRequestError::HeadersTooLarge);
    }
    let mut lines = CrlfLines(head);
    let request_line =
        RequestLine::parse(lines.next().ok_or(BadRequestError::RequestLineInvalid)??)?;
    let mut fields = HeadFields::default();
    let mut count = 0;
    for line in lines {
        let line = line?;
        if line.is_empty() {
            return fields.finish(&request_line);
        }
        count += 1;
        if count > limits.headers_max {
            return Err(BadRequestError::TooManyHeaders);
        }
        fields.add(line)?;
    }
    Err(BadRequestError::RequestLineInvalid)
}

/// Yields lines without their CR LF, or an error for a bare line feed.
struct CrlfLines<'a>(&'a [u8]);

impl<'a> Iterator for CrlfLines<'a> {
    type Item = Result<&'a [u8], BadRequestError>;

    fn next(&mut self) -> Option<Self::Item> {
        let end = find(b'\n', self.0)?;
        let line = &self.0[..end];
        self.0 = &self.0[end + 1..];
        Some(line.strip_suffix(b"\r").ok_or(BadRequestError::BareLineFeed))
    }
}

struct RequestLine<'a> {
    is_get: bool,
    is_http_1_0: bool,
    /// The host of an absolute-form target, and its scheme's default port.
    host: Option<(RequestHost<'a>, u16)>,
}

impl<'a> RequestLine<'a> {
    fn parse(line: &'a [u8]) -> Result<Self, BadRequestError> {
        let mut words = line.split(|&byte| byte == b' ');
        let (Some(method), Some(target), Some(version), None) =
            (words.next(), words.next(), words.next(), words.next())
        else {
            return Err(BadRequestError::RequestLineInvalid);
        };
        if method.is_empty() || !method.iter().all(|&byte| is_token(byte)) {
            return Err(BadRequestError::RequestLineInvalid);
        }
        let is_http_1_0 = match version {
            b"HTTP/1.0" => true,
            b"HTTP/1.1" => false,
            [b'H', b'T', b'T', b'P', b'/', major, b'.', minor]
                if major.is_ascii_digit() && minor.is_ascii_digit() =>
            {
                return Err(BadRequestError::VersionUnsupported);
            }
            _ => return Err(BadRequestError::RequestLineInvalid),
        };
        if method == b"CONNECT" {
            return Err(BadRequestError::ConnectMethod);
        }
        let host = check_target(method, target)?;
        Ok(Self { is_get: method == b"GET", is_http_1_0, host })
    }
}

/// Checks the four forms of RFC 9112 §3.2 and returns the host of an absolute one.
fn check_target<'a>(
    method: &[u8],
    target: &'a [u8],
) -> Result<Option<(RequestHost<'a>, u16)>, BadRequestError> {
    if target.contains(&b'#') {
        return Err(BadRequestError::Fragment);
    }
    if !target.iter().all(u8::is_ascii_graphic) {
        return Err(BadRequestError::TargetInvalid);
    }
    if target == b"*" {
        let is_allowed = method == b"OPTIONS";
        return if is_allowed { Ok(None) } else { Err(BadRequestError::TargetInvalid) };
    }
    if matches!(target.first(), Some(b'/' | b'\\')) {
        return Ok(None);
    }
    let text = std::str::from_utf8(target).map_err(|_| BadRequestError::TargetInvalid)?;
    let (scheme, rest) = text.split_once("://").ok_or(BadRequestError::TargetInvalid)?;
    let default_port = match scheme.to_ascii_lowercase().as_str() {
        "http" => 80,
        "https" => 443,
        _ => return Err(BadRequestError::TargetInvalid),
    };
    let authority = rest.split(['/', '?', '\\']).next().unwrap_or_default();
    RequestHost::parse(authority).map(|host| Some((host, default_port)))
}

/// The framing and routing headers seen so far.
#[derive(Default)]
struct HeadFields<'a> {
    host: Option<&'a [u8]>,
    content_length: Option<&'a [u8]>,
    transfer_encoding: Option<&'a [u8]>,
    is_upgrade_nominated: bool,
    upgrade: Option<&'a [u8]>,
}

impl<'a> HeadFields<'a> {
    fn add(&mut self, line: &'a [u8]) -> Result<(), BadRequestError> {
        if matches!(line.first(), Some(b' ' | b'\t')) {
            return Err(BadRequestError::ObsoleteFold);
        }
        let (name, value) = split_field(line)?;
        if name.eq_ignore_ascii_case(b"host") {
            if self.host.replace(value).is_some() {
                return Err(BadRequestError::HostRepeated);
            }
        } else if name.eq_ignore_ascii_case(b"content-length") {
            if self.content_length.replace(value).is_some() {
                return Err(BadRequestError::ContentLengthInvalid);
            }
        } else if name.eq_ignore_ascii_case(b"transfer-encoding") {
            if self.transfer_encoding.replace(value).is_some() {
                return Err(BadRequestError::TransferEncodingInvalid);
            }
        } else if name.eq_ignore_ascii_case(b"connection") {
            let mut tokens = value.split(|&byte| byte == b',').map(<[u8]>::trim_ascii);
            self.is_upgrade_nominated |= tokens.any(|t| t.eq_ignore_ascii_case(b"upgrade"));
        } else if name.eq_ignore_ascii_case(b"upgrade") {
            // Repeated lines form a list, which never equals `websocket`.
            self.upgrade = Some(if self.upgrade.is_some() { b"" } else { value });
        }
        Ok(())
    }

    fn finish(self, request_line: &RequestLine<'_>) -> Result<RequestHead, BadRequestError> {
        let body =
            body_length(request_line.is_http_1_0, self.transfer_encoding, self.content_length)?;
        let host = self.host.ok_or(BadRequestError::HostMissing)?;
        let host = std::str::from_utf8(host).map_err(|_| BadRequestError::HostInvalid)?;
        let host = RequestHost::parse(host)?;
        if let Some((target, default_port)) = &request_line.host
            && !host.is_same_origin(target, *default_port)
        {
            return Err(BadRequestError::HostMismatch);
        }
        let is_websocket = request_line.is_get
            && !request_line.is_http_1_0
            && body == BodyLength::Exactly(0)
            && self.is_upgrade_nominated
            && self.upgrade.is_some_and(|value| value.eq_ignore_ascii_case(b"websocket"));
        Ok(RequestHead { body, is_websocket })
    }
}

/// Determines the body's framing. Exactly one row matches:
///
/// | transfer-encoding | content-length | version | |
/// |---|---|---|---|
/// | given | given | any | rejected: two lengths |
/// | `chunked` | none | 1.1 | chunked |
/// | any other, or 1.0 | none | | rejected |
/// | none | one number | any | that many bytes |
/// | none | anything else | any | rejected |
/// | none | none | any | no body |
fn body_length(
    is_http_1_0: bool,
    transfer_encoding: Option<&[u8]>,
    content_length: Option<&[u8]>,
) -> Result<BodyLength, BadRequestError> {
    match (transfer_encoding, content_length) {
        (Some(_), Some(_)) => Err(BadRequestError::ConflictingLengths),
        (Some(coding), None) if !is_http_1_0 && coding.eq_ignore_ascii_case(b"chunked") => {
            Ok(BodyLength::Chunked)
        }
        (Some(_), None) => Err(BadRequestError::TransferEncodingInvalid),
        (None, Some(digits)) => parse_content_length(digits).map(BodyLength::Exactly),
        (None, None) => Ok(BodyLength::Exactly(0)),
    }
}

fn parse_content_length(digits: &[u8]) -> Result<u64, BadRequestError> {
    // Any 19 digits fit in a u64. The limit also excludes `u64::MAX`, which some parsers read as an
    // unlimited length.
    if digits.is_empty() || digits.len() > 19 || !digits.iter().all(u8::is_ascii_digit) {
        return Err(BadRequestError::ContentLengthInvalid);
    }
    Ok(digits.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0')))
}

/// Splits a header or trailer line into name and value, and validates both.
pub(crate) fn split_field(line: &[u8]) -> Result<(&[u8], &[u8]), BadRequestError> {
    let colon = find(b':', line).ok_or(BadRequestError::HeaderInvalid)?;
    let (name, value) = (&line[..colon], trim(&line[colon + 1..]));
    let is_valid = !name.is_empty()
        && name.iter().all(|&byte| is_token(byte))
        // Does not short-circuit, so that the loop vectorizes.
        && value.iter().fold(true, |valid, &byte| valid & is_field_byte(byte));
    if is_valid { Ok((name, value)) } else { Err(BadRequestError::HeaderInvalid) }
}

/// Trims spaces and tabs. Other whitespace stays, and fails validation.
fn trim(mut value: &[u8]) -> &[u8] {
    while let [b' ' | b'\t', rest @ ..] | [rest @ .., b' ' | b'\t'] = value {
        value = rest;
    }
    value
}

/// Returns whether `byte` is valid in a header value: visible ASCII, space, tab, or an opaque byte
/// from 0x80 up.
pub(crate) fn is_field_byte(byte: u8) -> bool {
    (byte == b'\t') | ((byte >= b' ') & (byte != 0x7f))
}

/// Returns whether `byte` is valid in a method or header name (RFC 9110 §5.6.2).
fn is_token(byte: u8) -> bool {
    const TOKEN: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0;
        while byte < 128 {
            let letter = byte as u8;
            table[byte] = letter.is_ascii_alphanumeric()
                || matches!(
                    letter,
                    b'!' | b'#'
                        | b'$'
                        | b'%'
                        | b'&'
                        | b'\''
                        | b'*'
                        | b'+'
                        | b'-'
                        | b'.'
                        | b'^'
                        | b'_'
                        | b'`'
                        | b'|'
                        | b'~'
                );
            byte += 1;
        }
        table
    };
    TOKEN[usize::from(byte)]
}

#[cfg(test)]
mod tests;
