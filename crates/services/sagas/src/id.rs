//! Builds and parses saga ids.

use synod_store::{Digest, Position};

/// Longer keys are replaced by their digest.
const KEY_LEN_MAX: usize = 100;

/// Derives an id from an idempotency key. The id needs no escaping in a URL path.
pub(crate) fn from_key(saga: &str, key: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte);
    if (1..=KEY_LEN_MAX).contains(&key.len()) && key.bytes().all(is_plain) {
        return format!("{saga}.{key}");
    }
    let mut digest = Digest::default();
    digest.add(key.as_bytes());
    format!("{saga}.~{digest}")
}

/// Generates a unique id. Ids sort by creation time.
pub(crate) fn generate(saga: &str, now_ms: u64) -> String {
    let random = synod_sys::random::hex(5).unwrap_or_default();
    format!("{saga}.{now_ms:011x}{random}")
}

/// Returns the id of a step's nested saga, after `restarts` earlier ones were undone.
pub(crate) fn from_step(parent: &str, step: &str, restarts: u32) -> String {
    match restarts {
        0 => format!("{parent},{step}"),
        _ => format!("{parent},{step}~{}", u64::from(restarts) + 1),
    }
}

/// Returns the number of nested sagas that the same step started before this one.
pub(crate) fn restarts(id: &str) -> u32 {
    let number = id.rsplit_once('~').and_then(|(_, number)| number.parse::<u32>().ok());
    number.map_or(0, |number| number.saturating_sub(1))
}

/// Returns the id prefix of all sagas nested in `parent`, at any depth.
pub(crate) fn nested_prefix(parent: &str) -> String {
    format!("{parent},")
}

/// Returns the parent's id, if the saga is nested.
pub(crate) fn parent(id: &str) -> Option<&str> {
    id.rsplit_once(',').map(|(parent, _)| parent)
}

/// Returns the id of the saga that an event starts. Events with the same subject get different ids.
pub(crate) fn from_event(saga: &str, subject: Option<&str>, position: Position) -> String {
    let key = subject.map_or_else(|| format!("{saga}."), |subject| from_key(saga, subject));
    format!("{key}~{position}")
}

/// Whether [`from_event`] made this id for the event at `position`.
pub(crate) fn is_from_event(id: &str, position: Position) -> bool {
    parent(id).is_none() && id.ends_with(&format!("~{position}"))
}

/// Returns the `source` attribute of the events that a saga publishes.
pub(crate) fn source(saga: &str) -> String {
    format!("/sagas/{saga}")
}

/// Extracts the key or event subject from an id.
pub(crate) fn subject(id: &str) -> &str {
    let key = id.split_once('.').map_or(id, |(_, key)| key);
    match key.rsplit_once('~') {
        Some((subject, _)) if !subject.is_empty() => subject,
        _ => key,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_path_safe_and_parse_back() {
        assert_eq!(from_key("checkout", "order-17"), "checkout.order-17");
        assert_eq!(subject("checkout.order-17"), "order-17");
        let triggered = from_event("checkout", Some("order-17"), Position::new(9));
        assert_eq!((&*triggered, subject(&triggered)), ("checkout.order-17~9", "order-17"));
        let hashed = from_key("checkout", "order/17 ä");
        assert_eq!((hashed.len(), hashed.starts_with("checkout.~")), (42, true), "{hashed}");
        assert_ne!(hashed, from_key("checkout", "order/18 ä"));
        assert_ne!(generate("a", 1), generate("a", 1));
        assert_eq!(parent(&from_step("a.1", "refund", 1)), Some("a.1"));
        assert_eq!(parent("a.1"), None);
        assert_eq!(
            [0, 1, 7].map(|count| restarts(&from_step("a.1~9", "refund", count))),
            [0, 1, 7]
        );
    }
}
