//! Removes the request headers that only the platform may set.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use synod_mesh::CALLER_HEADER;

#[derive(Clone, Default)]
pub(crate) struct ReservedHeaders {
    /// The identity headers of all routes of the app.
    pub(crate) identity: Option<Arc<[String]>>,
    /// Whether all `Synod-*` and `X-Synod-*` headers are reserved.
    pub(crate) is_public: bool,
    /// Whether the header that names the caller is reserved.
    pub(crate) is_meshed: bool,
}

impl ReservedHeaders {
    pub(crate) fn of_mesh() -> Self {
        Self { is_meshed: true, ..Self::default() }
    }

    pub(crate) fn strip(&self, headers: &mut HeaderMap) {
        while let Some(name) = headers.keys().find(|name| self.contains(name)).cloned() {
            headers.remove(name);
        }
    }

    fn contains(&self, name: &HeaderName) -> bool {
        let name = name.as_str().as_bytes();
        let mut identity = self.identity.as_deref().unwrap_or_default().iter();
        self.is_public && (starts_like(name, "synod-") || starts_like(name, "x-synod-"))
            || self.is_meshed && is_caller_header(name)
            || identity.any(|other| name.len() == other.len() && starts_like(name, other))
    }
}

pub(crate) fn is_caller_header(name: &[u8]) -> bool {
    name.len() == CALLER_HEADER.len() && starts_like(name, CALLER_HEADER)
}

/// Compares like the servers that treat all punctuation alike.
fn starts_like(name: &[u8], prefix: &str) -> bool {
    let fold =
        |byte: u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    name.iter().copied().take(prefix.len()).map(fold).eq(prefix.bytes().map(fold))
}
