//! Checks the claims of a token whose signature is valid (RFC 7519 §4.1).

use std::borrow::Cow;

use http::{HeaderName, HeaderValue};
use serde_json::Value;
use synod_spec::JwtAuth;

use crate::identity::{Identity, escape};

/// The tolerated difference between the issuer's clock and ours.
const LEEWAY_SECS: u64 = 30;

/// Checks that the token is valid for this route at `now`, and returns the time when that ends.
/// Times are in seconds since the Unix epoch.
pub(crate) fn validate(claims: &Value, rules: &JwtAuth, now: u64) -> Result<u64, &'static str> {
    // A time may have a fraction. The cast saturates.
    let time = |value: &Value| value.as_f64().map(|seconds| seconds as u64);
    let expiry = time(&claims["exp"]).ok_or("the token has no expiry time")?;
    let expiry = expiry.saturating_add(LEEWAY_SECS);
    let start = claims.get("nbf").map_or(Some(0), time).ok_or("the token is malformed")?;
    let is_ours = |audience: &Value| rules.audience.iter().any(|ours| audience == ours);
    if now >= expiry {
        Err("the token has expired")
    } else if now + LEEWAY_SECS < start {
        Err("the token is not valid yet")
    } else if claims["iss"] != rules.issuer {
        Err("the token is from another issuer")
    } else if !items(&claims["aud"]).iter().any(is_ours) {
        Err("the token is for another audience")
    } else {
        Ok(expiry)
    }
}

/// Checks the scopes and claims that the route requires.
pub(crate) fn authorize(claims: &Value, rules: &JwtAuth) -> Result<(), &'static str> {
    let lists = items(&claims["scope"]).iter().chain(items(&claims["scp"]));
    let granted: Vec<_> =
        lists.filter_map(Value::as_str).flat_map(|list| list.split(' ')).collect();
    if !rules.scopes.iter().all(|scope| granted.contains(&scope.as_str())) {
        return Err("the token lacks a required scope");
    }
    for (name, allowed) in &rules.claims {
        let mut values = items(find(claims, name)).iter().map(text);
        if !values.any(|value| allowed.iter().any(|allowed| *allowed == value)) {
            return Err("the token lacks a required claim");
        }
    }
    Ok(())
}

/// `headers` pairs each header with the name of its claim.
pub(crate) fn identity(claims: &Value, headers: &[(HeaderName, String)]) -> Identity {
    let value = |name: &str| header_value(find(claims, name));
    let headers = headers.iter().filter_map(|(header, name)| Some((header.clone(), value(name)?)));
    Identity {
        consumer: ["sub", "client_id", "azp"].into_iter().find_map(value),
        headers: headers.collect(),
        keeps_authorization: true,
    }
}

/// Tries the whole name first, because claims such as `https://example.org/roles` contain dots.
fn find<'a>(claims: &'a Value, name: &str) -> &'a Value {
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |value, key| &value[key]))
}

fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        Value::Null => &[],
        _ => std::slice::from_ref(value),
    }
}

fn text(value: &Value) -> Cow<'_, str> {
    value.as_str().map_or_else(|| value.to_string().into(), Cow::Borrowed)
}

fn header_value(claim: &Value) -> Option<HeaderValue> {
    let items: Vec<_> = items(claim).iter().map(|item| escape(&text(item))).collect();
    HeaderValue::try_from(items.join(",")).ok().filter(|value| !value.is_empty())
}
