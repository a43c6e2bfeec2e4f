//! Which headers of a message go on, decided by name.
//!
//! Hop-by-hop headers speak of one connection and end there (RFC 9110 §7.6.1). What `Connection`
//! nominates ends there too, with two exceptions that attacks are built on: nominating a header
//! that routes or frames the request is refused, and nominating one that carries identity is
//! ignored, so that a client cannot have the gateway strip what the back end trusts.

use crate::BadRequestError;
use crate::find::find;

/// What becomes of a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderRule {
    /// Nominates others and is then removed.
    Connection,
    /// Removed from requests, unless a trusted proxy sent them: only a gateway may say it. What we know
    /// of it we set ourselves.
    Forwarding,
    /// Removed: it speaks of this connection only.
    HopByHop,
    /// Goes on.
    Keep,
    /// Goes on as `trailers`, or not at all.
    Te,
    /// Removed from requests: `a_b` and `a-b` are one variable to CGI-style back ends.
    Underscore,
}

/// What becomes of the header `name`, in lower case.
#[must_use]
pub fn header_rule(name: &str) -> HeaderRule {
    match name {
        "connection" => HeaderRule::Connection,
        "te" => HeaderRule::Te,
        "keep-alive"
        | "proxy-authenticate"
        | "proxy-authorization"
        | "proxy-connection"
        | "transfer-encoding"
        | "upgrade"
        | "http2-settings" => HeaderRule::HopByHop,
        _ if is_forwarding(name) => HeaderRule::Forwarding,
        _ if find(b'_', name.as_bytes()).is_some() => HeaderRule::Underscore,
        _ => HeaderRule::Keep,
    }
}

/// Whether services take the header for a gateway's word about the client. Some servers fold every
/// mark of a name into one, so `x.forwarded_for` is `x-forwarded-for` here, too.
fn is_forwarding(name: &str) -> bool {
    let byte_after = |prefix: &str| {
        let is_same = |(byte, expected): (u8, u8)| match expected {
            b'-' => !byte.is_ascii_alphanumeric(),
            _ => byte == expected,
        };
        let has_prefix =
            name.len() >= prefix.len() && name.bytes().zip(prefix.bytes()).all(is_same);
        has_prefix.then(|| name.as_bytes().get(prefix.len()))
    };
    let is_boundary = |next: Option<&u8>| next.is_none_or(|byte| !byte.is_ascii_alphanumeric());
    byte_after("x-forwarded").is_some_and(is_boundary)
        || matches!(byte_after("forwarded"), Some(None))
        || matches!(byte_after("x-real-ip"), Some(None))
}

/// Whether a proxy writes the names of its headers like this. It passes on what it does not know, so that
/// another spelling, which some servers take for the same, is its client's.
#[must_use]
pub fn is_canonical_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// What becomes of a header that `Connection` nominates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NominationRule {
    /// Nothing: an option of the connection itself, or a header that may not be lost.
    Ignore,
    /// It is removed.
    Strip,
}

/// What becomes of the header that a token of `Connection` names.
///
/// # Errors
/// `NominationForbidden` when the header routes or frames the message.
pub fn nomination_rule(token: &str) -> Result<NominationRule, BadRequestError> {
    let token = token.trim_matches([' ', '\t']).to_ascii_lowercase();
    match token.as_str() {
        "host" | "content-length" | "content-type" | "content-encoding" | "transfer-encoding"
        | "trailer" => Err(BadRequestError::NominationForbidden),
        "" | "close" | "keep-alive" | "upgrade" => Ok(NominationRule::Ignore),
        "authorization" | "cookie" | "origin" | "via" => Ok(NominationRule::Ignore),
        name if is_forwarding(name) => Ok(NominationRule::Ignore),
        _ => Ok(NominationRule::Strip),
    }
}

/// Whether a trailer may go on: none that frames, routes or authenticates (RFC 9110 §6.5.1).
#[must_use]
pub fn is_trailer_allowed(name: &str) -> bool {
    let is_framing_or_routing = matches!(
        name,
        "age"
            | "authorization"
            | "cache-control"
            | "content-encoding"
            | "content-length"
            | "content-range"
            | "content-type"
            | "cookie"
            | "expect"
            | "host"
            | "max-forwards"
            | "range"
            | "set-cookie"
            | "trailer"
    );
    !is_framing_or_routing && header_rule(name) == HeaderRule::Keep
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_hop_by_hop_headers() {
        for name in ["keep-alive", "proxy-connection", "proxy-authorization", "upgrade"] {
            assert_eq!(header_rule(name), HeaderRule::HopByHop, "{name}");
        }
        for name in ["authorization", "content-length", "host", "trailer", "x-id"] {
            assert_eq!(header_rule(name), HeaderRule::Keep, "{name}");
        }
        assert_eq!(header_rule("x_id"), HeaderRule::Underscore);
    }

    #[test]
    fn recognizes_forwarding_headers_in_any_spelling() {
        let forged = "forwarded x-forwarded x-forwarded-for x-forwarded-prefix x-forwarded-ssl \
            x-forwarded-scheme x-forwarded-user x-forwarded-server x-forwarded-anything x-real-ip \
            x_forwarded_for x-forwarded_prefix x.forwarded.for x_real_ip";
        for name in forged.split_whitespace() {
            assert_eq!(header_rule(name), HeaderRule::Forwarding, "{name}");
        }
        for name in ["x-forwardedness", "forwarded-x", "x-forward", "x-real-ipv6", "x"] {
            assert_eq!(header_rule(name), HeaderRule::Keep, "{name}");
        }
    }

    #[test]
    fn nominations_cannot_strip_identity_or_framing() {
        use NominationRule::{Ignore, Strip};
        let cases = [
            ("X-Id", Ok(Strip)),
            (" x-id\t", Ok(Strip)),
            ("te", Ok(Strip)),
            ("Close", Ok(Ignore)),
            ("Upgrade", Ok(Ignore)),
            ("", Ok(Ignore)),
            ("Authorization", Ok(Ignore)),
            ("X-Forwarded-For", Ok(Ignore)),
            ("cookie", Ok(Ignore)),
            ("Host", Err(BadRequestError::NominationForbidden)),
            ("content-length", Err(BadRequestError::NominationForbidden)),
            ("Transfer-Encoding", Err(BadRequestError::NominationForbidden)),
        ];
        for (token, expected) in cases {
            assert_eq!(nomination_rule(token), expected, "{token:?}");
        }
    }

    #[test]
    fn forbids_framing_and_routing_trailers() {
        for name in ["content-length", "transfer-encoding", "host", "x-forwarded-for", "a_b"] {
            assert!(!is_trailer_allowed(name), "{name}");
        }
        assert!(is_trailer_allowed("grpc-status"));
    }
}
