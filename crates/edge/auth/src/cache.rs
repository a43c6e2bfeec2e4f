//! The state that all routes of a gateway share.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::endpoint::Endpoint;
use crate::jwks::JwksSource;
use crate::verified::VerifiedCache;

/// Fetched keys and verified credentials.
#[derive(Default)]
pub struct AuthCache {
    /// A source lives as long as a route uses it.
    sources: Mutex<HashMap<String, Weak<JwksSource>>>,
    pub(crate) verified: Arc<VerifiedCache>,
}

impl AuthCache {
    pub(crate) fn jwks_source(&self, endpoint: Endpoint) -> Arc<JwksSource> {
        let name = endpoint.to_string();
        let mut sources = self.sources.lock();
        sources.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let source = Arc::new(JwksSource::new(endpoint));
            sources.retain(|_, source| source.strong_count() > 0);
            sources.insert(name, Arc::downgrade(&source));
            source
        })
    }
}
