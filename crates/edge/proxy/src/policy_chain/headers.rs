//! Reads and changes headers for policies.

use std::collections::BTreeMap;

use http::header::{HeaderMap, HeaderName, HeaderValue, VARY};
use synod_spec::HeaderChanges;

pub(crate) struct HeaderEdits {
    remove: Vec<HeaderName>,
    set: Vec<(HeaderName, HeaderValue)>,
    add: Vec<(HeaderName, HeaderValue)>,
}

impl HeaderEdits {
    pub(super) fn new(changes: &HeaderChanges) -> http::Result<Self> {
        let parse = |headers: &BTreeMap<String, String>| -> http::Result<Vec<_>> {
            headers.iter().map(|(name, value)| Ok((name.parse()?, value.parse()?))).collect()
        };
        let remove = changes.remove.iter().map(|name| name.parse()).collect::<Result<_, _>>()?;
        Ok(Self { remove, set: parse(&changes.set)?, add: parse(&changes.add)? })
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for name in &self.remove {
            headers.remove(name);
        }
        for (name, value) in &self.set {
            headers.insert(name, value.clone());
        }
        for (name, value) in &self.add {
            headers.append(name, value.clone());
        }
    }
}

/// Returns a header's first value, or an empty string if it is missing or not ASCII.
pub(crate) fn header_text(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Returns whether a comma-separated header lists `token`.
pub(crate) fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).iter();
    let mut tokens = values.flat_map(|value| value.as_bytes().split(|&byte| byte == b','));
    tokens.any(|listed| listed.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}

pub(crate) fn add_vary(headers: &mut HeaderMap, name: &'static str) {
    if !has_token(headers, VARY, name) {
        headers.append(VARY, HeaderValue::from_static(name));
    }
}
