//! Decides by name which headers are forwarded.
//!
//! Hop-by-hop headers apply to one connection and are removed (RFC 9110 §7.6.1). So are the headers
//! that `Connection` lists ("nominates"), with two exceptions that prevent attacks. Nominating a
//! routing or framing header is an error. Nominating an identity header has no effect, so a client
//! cannot make the gateway strip a header that the backend trusts.

use crate::BadRequestError;
use crate::find::find;

/// The proxy's treatment of a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeaderRule {
    /// Removed, along with the headers that it nominates.
    Connection,
    /// Removed from requests unless a trusted proxy sent it. The gateway sets its own values
    /// instead.
    Forwarding,
    /// Removed, because it applies only to this connection.
    HopByHop,
    /// Forwarded unchanged.
    Keep,
    /// Forwarded as `trailers` if it lists that value, otherwise removed.
    Te,
    /// Removed from requests, because CGI-style backends map `a_b` and `a-b` to the same variable.
    Underscore,
}

/// Returns the rule for the header `name`, which must be lowercase.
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

/// Returns whether services would read `name` as a forwarding header. Some servers treat all
/// punctuation alike, so `x.forwarded_for` counts as `x-forwarded-for`.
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

/// Returns whether `name` consists only of letters, digits and hyphens.
///
/// A trusted proxy spells its own forwarding headers this way, and passes unknown headers through.
/// A spelling such as `x_forwarded_for` therefore comes from its client and must not be trusted.
#[must_use]
pub fn is_canonical_name(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The action to take on a header that `Connection` nominates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NominationRule {
    /// The token is a connection option, or names a header that must be kept.
    Ignore,
    /// Remove the header.
    Strip,
}

/// Returns the rule for one token of the `Connection` header.
///
/// # Errors
/// Fails with `NominationForbidden` if the token names a routing or framing header.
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

/// Returns whether a trailer may be forwarded. Framing, routing and authentication fields may not
/// (RFC 9110 §6.5.1).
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
