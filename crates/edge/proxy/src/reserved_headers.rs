//! Removes the request headers that only the platform may set.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};

#[derive(Clone, Default)]
pub(crate) struct ReservedHeaders {
    /// The identity headers of all routes of the app.
    pub(crate) identity: Option<Arc<[String]>>,
    /// Whether all `Synod-*` and `X-Synod-*` headers are reserved.
    pub(crate) is_public: bool,
}

impl ReservedHeaders {
    pub(crate) fn strip(&self, headers: &mut HeaderMap) {
        while let Some(name) = headers.keys().find(|name| self.contains(name)).cloned() {
            headers.remove(name);
        }
    }

    fn contains(&self, name: &HeaderName) -> bool {
        let name = name.as_str();
        let mut identity = self.identity.as_deref().unwrap_or_default().iter();
        self.is_public && (starts_like(name, "synod-") || starts_like(name, "x-synod-"))
            || identity.any(|other| name.len() == other.len() && starts_like(name, other))
    }
}

/// Compares like the servers that treat all punctuation alike.
fn starts_like(name: &str, prefix: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'-' };
    name.bytes().take(prefix.len()).map(fold).eq(prefix.bytes().map(fold))
}
