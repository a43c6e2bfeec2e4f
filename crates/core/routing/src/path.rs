//! Normalizes request paths before route matching.
//!
//! `/a/../admin`, `/a/%2e%2e/admin`, `//admin`, `/a\..\admin`, `/a/..;x/admin` and `/%61dmin` all
//! reach `/admin` in some backend, so a route for `/admin` must match them. [`normalize`] decodes
//! percent-encoded unreserved characters and uppercases other escapes (RFC 3986 §6.2.2), turns `\`
//! into `/`, merges leading slashes, and resolves dot segments without leaving the root (§5.2.4). A
//! dot segment counts even with `;parameters`, and `..` skips repeated slashes. Input without a
//! safe interpretation is rejected: `%5C`, `%00`, malformed escapes and fragments.
//!
//! The backend receives the same segments with their original escapes, which a signature may cover.
//! See [`as_forwarded`].
//!
//! Some backends treat `%2F` as part of a name, as in `/@scope%2Fname`, and others as a slash. It
//! is forwarded only if neither interpretation has dot segments and both match the same route.
//! [`with_decoded_slashes`] returns the second interpretation.
//!
//! Parameters of other segments and repeated slashes, as in `/thumb/https://example.org/a.png`, are
//! forwarded but ignored for matching. See [`as_matched`].

use std::borrow::Cow;

use crate::BadRequestError;

/// Returns the canonical form of `path`, which excludes the query. Borrows if it is already
/// canonical.
///
/// # Errors
/// Fails with `EscapeForbidden`, `EscapeInvalid`, `Fragment` or `TargetInvalid`.
pub fn normalize(path: &str) -> Result<Cow<'_, str>, BadRequestError> {
    if is_plain(path.as_bytes()) {
        return Ok(Cow::Borrowed(path));
    }
    if !matches!(path.as_bytes().first(), Some(b'/' | b'\\')) {
        return Err(BadRequestError::TargetInvalid);
    }
    let out = resolve_dot_segments(&decode(path)?);
    if with_decoded_slashes(&out).is_some_and(|decoded| !is_resolved(&decoded)) {
        return Err(BadRequestError::EscapeForbidden);
    }
    Ok(if out == path { Cow::Borrowed(path) } else { Cow::Owned(out) })
}

/// Returns the [normalized](normalize) path with its original escapes. Borrows if that equals
/// `path`.
///
/// # Errors
/// Fails if [`normalize`] does.
pub fn as_forwarded(path: &str) -> Result<Cow<'_, str>, BadRequestError> {
    if let Cow::Borrowed(path) = normalize(path)? {
        return Ok(Cow::Borrowed(path));
    }
    let out = resolve_dot_segments(&path.replace('\\', "/"));
    Ok(if out == path { Cow::Borrowed(path) } else { Cow::Owned(out) })
}

/// Resolves dot segments, including escaped ones, and merges leading slashes.
fn resolve_dot_segments(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut segments = text.split('/').peekable();
    while let Some(segment) = segments.next() {
        let is_last = segments.peek().is_none();
        let name = segment.split(';').next().unwrap_or_default();
        let is_any = |spellings: &[&str]| {
            spellings.iter().any(|spelling| spelling.eq_ignore_ascii_case(name))
        };
        match name {
            // An empty name with parameters is a segment of its own, not a doubled slash.
            "" if segment.is_empty() => {
                if !is_last && !out.is_empty() {
                    out.push('/');
                }
            }
            _ if is_any(&[".", "%2e"]) => {}
            // Many backends merge slashes before they resolve dots.
            _ if is_any(&["..", ".%2e", "%2e.", "%2e%2e"]) => {
                out.truncate(out.trim_end_matches('/').rfind('/').unwrap_or(0));
            }
            _ => {
                out.push('/');
                out.push_str(segment);
                continue;
            }
        }
        if is_last {
            out.push('/');
        }
    }
    out
}

/// Returns whether `path` has no dot segments and at most one leading slash.
fn is_resolved(path: &str) -> bool {
    let mut names = path.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
    !path.starts_with("//") && !names.any(|name| matches!(name, "." | ".."))
}

/// Returns the normalized `path` with each `%2F` decoded to a slash, or `None` if it has none.
#[must_use]
pub fn with_decoded_slashes(path: &str) -> Option<String> {
    path.contains("%2F").then(|| path.replace("%2F", "/"))
}

/// Returns the path used for route matching. Drops `;parameters` and then empty segments, which
/// some backends skip.
#[must_use]
pub fn as_matched(path: &str) -> Cow<'_, str> {
    if !path.contains(';') && !path.contains("//") {
        return Cow::Borrowed(path);
    }
    let mut out = String::with_capacity(path.len());
    let names = path.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
    for name in names.filter(|name| !name.is_empty()) {
        out.push('/');
        out.push_str(name);
    }
    if path.ends_with('/') || out.is_empty() {
        out.push('/');
    }
    Cow::Owned(out)
}

/// Returns whether `path` starts with the whole segments of `prefix`: `/a` matches `/a`, `/a/` and
/// `/a/b`, but not `/ab`.
#[must_use]
pub fn has_path_prefix(path: &str, prefix: &str) -> bool {
    let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether `path` clearly needs no normalization. This is the fast path: one pass with
/// predictable branches.
fn is_plain(path: &[u8]) -> bool {
    let mut previous = 0;
    for &byte in path {
        let is_safe = byte.is_ascii_alphanumeric()
            || matches!(byte, b'-' | b'_' | b'~' | b'=' | b',' | b'@' | b':' | b'+' | b'!')
            || (byte == b'/' && previous != b'/')
            || (byte == b'.' && previous != b'/');
        if !is_safe {
            return false;
        }
        previous = byte;
    }
    path.first() == Some(&b'/')
}

fn decode(path: &str) -> Result<String, BadRequestError> {
    let mut out = String::with_capacity(path.len());
    let mut rest = path.bytes();
    while let Some(byte) = rest.next() {
        match byte {
            b'%' => {
                match (rest.next().and_then(parse_hex_digit), rest.next().and_then(parse_hex_digit))
                {
                    (Some(high), Some(low)) => push_escape(&mut out, high << 4 | low)?,
                    _ => return Err(BadRequestError::EscapeInvalid),
                }
            }
            b'\\' => out.push('/'),
            b'#' => return Err(BadRequestError::Fragment),
            b'?' | 0..=b' ' | 0x7f.. => return Err(BadRequestError::TargetInvalid),
            _ => out.push(char::from(byte)),
        }
    }
    Ok(out)
}

fn push_escape(out: &mut String, byte: u8) -> Result<(), BadRequestError> {
    match byte {
        0 | b'\\' => return Err(BadRequestError::EscapeForbidden),
        b'-' | b'.' | b'_' | b'~' => out.push(char::from(byte)),
        _ if byte.is_ascii_alphanumeric() => out.push(char::from(byte)),
        _ => {
            const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
            out.push('%');
            out.push(char::from(DIGITS[usize::from(byte >> 4)]));
            out.push(char::from(DIGITS[usize::from(byte & 15)]));
        }
    }
    Ok(())
}

/// Decodes all escapes, and keeps malformed ones as they are.
pub(crate) fn percent_decode(mut text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    while let [byte, rest @ ..] = text {
        let digit = |at: usize| rest.get(at).copied().and_then(parse_hex_digit);
        let (byte, rest) = match (byte, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => (high << 4 | low, &rest[2..]),
            _ => (*byte, rest),
        };
        out.push(byte);
        text = rest;
    }
    out
}

fn parse_hex_digit(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).and_then(|value| u8::try_from(value).ok())
}

#[cfg(test)]
mod tests;
