//! Decides where a call goes, and whether it may be repeated. Paths omit `/v1`.

use http::{HeaderMap, Method, StatusCode};
use synod_api::ProblemDocument;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallEffect {
    /// The response goes to the caller.
    Final,
    /// The attempt changed nothing, and another one may succeed.
    None,
    Unknown,
}

pub(super) fn effect_of(status: StatusCode, body: &[u8]) -> CallEffect {
    let has_other_owner = || {
        serde_json::from_slice::<ProblemDocument>(body)
            .is_ok_and(|problem| problem.r#type.ends_with(":events-served-elsewhere"))
    };
    match status {
        StatusCode::SERVICE_UNAVAILABLE => CallEffect::None,
        StatusCode::CONFLICT if has_other_owner() => CallEffect::None,
        StatusCode::GATEWAY_TIMEOUT => CallEffect::Unknown,
        _ => CallEffect::Final,
    }
}

fn segments(path: &str) -> Vec<&str> {
    path.split('/').skip(1).collect()
}

pub(crate) fn needs_owner(path: &str) -> bool {
    matches!(segments(path)[..], ["subscriptions", _, "pull" | "ack"])
}

/// Returns whether a call that may have taken effect can be sent again.
pub(super) fn is_repeatable(method: &Method, path: &str, headers: &HeaderMap) -> bool {
    match (method.as_str(), &segments(path)[..]) {
        // The store recognizes an event by its source and id.
        ("POST", ["events"] | ["streams", _]) => true,
        ("POST", ["tx"] | ["sagas"] | ["sagas", _]) => headers.contains_key("idempotency-key"),
        // The events of a lost pull return when their leases expire.
        _ => method.is_safe() || needs_owner(path),
    }
}

/// Returns whether a call writes, and waits for nothing but the store.
pub(super) fn is_write(method: &Method, path: &str, query: Option<&str>) -> bool {
    !method.is_safe() && !needs_owner(path) && !query.is_some_and(|query| query.contains("wait="))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_only_idempotent_calls() {
        let keyed = [("idempotency-key".parse().unwrap(), "1".parse().unwrap())];
        let headers = [HeaderMap::new(), HeaderMap::from_iter(keyed)];
        // Without and with an idempotency key.
        for (method, path, expected) in [
            (Method::GET, "/keys/a/b", [true, true]),
            (Method::POST, "/events", [true, true]),
            (Method::POST, "/subscriptions/mail/ack", [true, true]),
            (Method::POST, "/tx", [false, true]),
            (Method::POST, "/sagas/checkout", [false, true]),
            (Method::POST, "/sagas/checkout-1/skip", [false, false]),
            (Method::POST, "/subscriptions/mail/skip", [false, false]),
            (Method::PUT, "/keys/subscriptions/mail/ack", [false, false]),
        ] {
            let found = headers.each_ref().map(|headers| is_repeatable(&method, path, headers));
            assert_eq!(found, expected, "{method} {path}");
        }
    }
}
