//! Parses a request's host, which must be `host[:port]`.
//!
//! Backends disagree on user info, malformed ports and repeated hosts, so only the plain form is
//! accepted (RFC 9110 §7.2, RFC 3986 §3.2.2): a name of letters, digits, `-`, `.`, `_` and `~`, an
//! IPv4 address, or an IPv6 address in brackets; then optionally a port from 0 to 65535.

use std::borrow::Cow;
use std::net::Ipv6Addr;

use crate::BadRequestError;

/// A validated host, normalized for route matching.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHost<'a> {
    name: Cow<'a, str>,
    port: Option<u16>,
}

impl<'a> RequestHost<'a> {
    /// Parses a `Host` header value or a URI authority.
    ///
    /// # Errors
    /// Fails with `HostInvalid` unless `text` is `host[:port]`.
    pub fn parse(text: &'a str) -> Result<Self, BadRequestError> {
        let (name, port) = split_port(text)?;
        let name = name.strip_suffix('.').unwrap_or(name);
        if !is_valid_name(name) {
            return Err(BadRequestError::HostInvalid);
        }
        let name = if name.bytes().fold(false, |any, byte| any | byte.is_ascii_uppercase()) {
            Cow::Owned(name.to_ascii_lowercase())
        } else {
            Cow::Borrowed(name)
        };
        Ok(Self { name, port })
    }

    /// Returns the lowercase name or address, without a trailing dot. IPv6 addresses keep their
    /// brackets.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub fn port(&self) -> Option<u16> {
        self.port
    }

    /// Returns whether name and port are equal. A missing port counts as `default_port`.
    #[must_use]
    pub fn is_same_origin(&self, other: &RequestHost<'_>, default_port: u16) -> bool {
        self.name == other.name
            && self.port.unwrap_or(default_port) == other.port.unwrap_or(default_port)
    }
}

fn split_port(text: &str) -> Result<(&str, Option<u16>), BadRequestError> {
    let after_name = if text.starts_with('[') {
        text.find(']').ok_or(BadRequestError::HostInvalid)? + 1
    } else {
        text.find(':').unwrap_or(text.len())
    };
    let (name, rest) = text.split_at(after_name);
    if rest.is_empty() {
        return Ok((name, None));
    }
    let digits = rest.strip_prefix(':').ok_or(BadRequestError::HostInvalid)?;
    if digits.is_empty() {
        return Err(BadRequestError::HostInvalid);
    }
    // `u16::from_str` would accept a leading plus sign.
    let port = digits.bytes().try_fold(0u16, |port, byte| {
        let digit = byte.is_ascii_digit().then(|| u16::from(byte - b'0'))?;
        port.checked_mul(10)?.checked_add(digit)
    });
    port.map(|port| (name, Some(port))).ok_or(BadRequestError::HostInvalid)
}

fn is_valid_name(name: &str) -> bool {
    if let Some(inner) = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return inner.parse::<Ipv6Addr>().is_ok();
    }
    !name.is_empty()
        && name.len() <= 255
        // Does not short-circuit, so that the loop vectorizes.
        && name.bytes().fold(true, |valid, byte| {
            let is_punctuation = (byte == b'-') | (byte == b'.') | (byte == b'_') | (byte == b'~');
            valid & (byte.is_ascii_alphanumeric() | is_punctuation)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_host_and_port() {
        type HostCase = (&'static str, Option<(&'static str, Option<u16>)>);
        let cases: &[HostCase] = &[
            ("a", Some(("a", None))),
            ("Shop.LOCALHOST:8080", Some(("shop.localhost", Some(8080)))),
            ("a.b.", Some(("a.b", None))),
            ("127.0.0.1:80", Some(("127.0.0.1", Some(80)))),
            ("[::1]", Some(("[::1]", None))),
            ("[::1]:443", Some(("[::1]", Some(443)))),
            ("a_b", Some(("a_b", None))),
            ("", None),
            (".", None),
            (":80", None),
            ("a:", None),
            ("a:8x", None),
            ("a:+8", None),
            ("a:65536", None),
            ("a:1:2", None),
            ("a@b", None),
            ("a/b", None),
            ("a,b", None),
            ("a b", None),
            ("a%2eb", None),
            ("[::1", None),
            ("[::1]x", None),
            ("[a]", None),
            ("é", None),
        ];
        for (text, expected) in cases {
            let actual = RequestHost::parse(text).ok();
            let actual = actual.as_ref().map(|host| (host.name(), host.port()));
            assert_eq!(actual, *expected, "{text:?}");
        }
    }

    #[test]
    fn missing_port_equals_default_port() {
        let plain = RequestHost::parse("a").unwrap();
        assert!(plain.is_same_origin(&RequestHost::parse("A:80").unwrap(), 80));
        assert!(!plain.is_same_origin(&RequestHost::parse("a:81").unwrap(), 80));
        assert!(!plain.is_same_origin(&RequestHost::parse("b").unwrap(), 80));
    }
}
