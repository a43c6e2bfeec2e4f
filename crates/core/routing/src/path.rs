//! One spelling per path, before anything is matched.
//!
//! The trouble: `/a/../admin`, `/a/%2e%2e/admin`, `//admin`, `/a\..\admin`, `/a/..;x/admin` and
//! `/%61dmin` all reach `/admin` in some back end, so a rule for `/admin` must see that path. The
//! remedy is to match by one spelling: percent-encoded unreserved characters
//! are decoded and other escapes get upper-case digits (RFC 3986 §6.2.2), `\` becomes `/`, the
//! slashes that a path begins with become one, and dot segments are resolved without leaving the root
//! (§5.2.4), where a segment's `;parameters` do not hide its dots, nor a run of slashes what lies above.
//! What has no safe reading is refused: `%5C`, `%00`, a broken escape, a fragment.
//!
//! The back end gets the same segments with their escapes as they came, since a signature may cover
//! those: [`as_forwarded`].
//!
//! `%2F` is a part of a name to some back ends, as in `/@scope%2Fname`, and a slash to others. It goes on
//! if neither reading has dot segments, and only if both lead to the same route, for which
//! [`with_decoded_slashes`] gives the other one.
//!
//! Parameters of other segments and runs of slashes, as in `/thumb/https://example.org/a.png`, are
//! forwarded but do not count when matching: [`as_matched`].

use std::borrow::Cow;

use crate::BadRequestError;

/// The one spelling of `path` (without its query). Borrowed when it is normal already.
///
/// # Errors
/// `EscapeForbidden`, `EscapeInvalid`, `Fragment` or `TargetInvalid`.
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

/// The segments of the [normal](normalize) path as `path` spells them. Borrowed when that is `path`.
///
/// # Errors
/// Those of [`normalize`].
pub fn as_forwarded(path: &str) -> Result<Cow<'_, str>, BadRequestError> {
    if let Cow::Borrowed(path) = normalize(path)? {
        return Ok(Cow::Borrowed(path));
    }
    let out = resolve_dot_segments(&path.replace('\\', "/"));
    Ok(if out == path { Cow::Borrowed(path) } else { Cow::Owned(out) })
}

/// The path without dot segments, whose dots may be escaped, and with one slash at its beginning.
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
            // Many back ends join slashes before they resolve dots.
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

/// Whether nothing is left to resolve: no dot segment, and one slash at the beginning.
fn is_resolved(path: &str) -> bool {
    let mut names = path.split('/').map(|segment| segment.split(';').next().unwrap_or_default());
    !path.starts_with("//") && !names.any(|name| matches!(name, "." | ".."))
}

/// The normal path as back ends read it that take `%2F` for a slash, if they read another one.
#[must_use]
pub fn with_decoded_slashes(path: &str) -> Option<String> {
    path.contains("%2F").then(|| path.replace("%2F", "/"))
}

/// The path as rules compare it: every segment without its `;parameters`, and without the segments
/// that are empty or held nothing else, which some back ends skip.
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

/// Whether `path` lies at or below `prefix`, by whole segments: `/a` covers `/a`, `/a/` and
/// `/a/b` but not `/ab`.
#[must_use]
pub fn has_path_prefix(path: &str, prefix: &str) -> bool {
    let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Whether nothing in the path needs a second look. One pass, no branches that miss.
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

fn parse_hex_digit(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).and_then(|value| u8::try_from(value).ok())
}

#[cfg(test)]
mod tests;
