//! Content negotiation and preconditions.

use http::header::{ACCEPT, IF_NONE_MATCH};
use http::{HeaderMap, HeaderName, HeaderValue};

/// Returns whether `Accept` names `media_type`, and gives no other type a higher weight
/// (RFC 9110 §12.5.1).
pub(super) fn prefers(headers: &HeaderMap, media_type: &str) -> bool {
    let ranges = || list_items(headers, ACCEPT).map(split_weight);
    let named = ranges().find(|(range, _)| range.eq_ignore_ascii_case(media_type));
    named.is_some_and(|(_, weight)| weight > 0.0 && ranges().all(|(_, other)| other <= weight))
}

/// Returns whether `If-None-Match` matches `etag` by weak comparison (RFC 9110 §13.1.2).
pub(super) fn has_etag(headers: &HeaderMap, etag: &HeaderValue) -> bool {
    headers.get(IF_NONE_MATCH).is_some_and(|value| value == "*")
        || list_items(headers, IF_NONE_MATCH)
            .any(|tag| etag == tag.strip_prefix("W/").unwrap_or(tag))
}

fn list_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim).filter(|item| !item.is_empty())
}

fn split_weight(item: &str) -> (&str, f32) {
    let mut parts = item.split(';').map(str::trim);
    let range = parts.next().unwrap_or_default();
    let weight =
        parts.find_map(|part| part.strip_prefix(['q', 'Q'])?.strip_prefix('=')?.parse().ok());
    (range, weight.unwrap_or(1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &HeaderName, lines: &str) -> HeaderMap {
        lines.lines().map(|line| (name.clone(), line.parse().unwrap())).collect()
    }

    #[test]
    fn the_highest_weight_is_preferred() {
        for (accept, expected) in [
            ("", false),
            ("*/*", false),
            ("application/json, text/plain, */*", true),
            ("text/html;q=0.1\nApplication/JSON; charset=utf-8; Q=0.5,", true),
            ("application/json;q=0", false),
            ("application/json;q=0.9, application/yaml", false),
            ("application/json-seq", false),
        ] {
            assert_eq!(
                prefers(&headers(&ACCEPT, accept), "application/json"),
                expected,
                "{accept}"
            );
        }
    }

    #[test]
    fn etags_match_weakly_and_in_lists() {
        let etag = HeaderValue::from_static("\"a\"");
        for (tags, expected) in [
            ("", false),
            ("*", true),
            ("\"a\"", true),
            ("\"b\" , W/\"a\"", true),
            ("\"b\"\n\"a\"", true),
            ("a", false),
            ("\"a,*,a\"", false),
        ] {
            assert_eq!(has_etag(&headers(&IF_NONE_MATCH, tags), &etag), expected, "{tags}");
        }
    }
}
