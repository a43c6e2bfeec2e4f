//! Identifies the client of a call by its metadata and certificate.

use std::sync::Arc;

use synod_access::Credentials;
use tonic::Extensions;
use tonic::metadata::MetadataMap;

/// The metadata and credentials sent with a call. They have not been checked yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallerInfo {
    metadata: MetadataMap,
    certified_name: Option<CertifiedName>,
}

/// The common name of the certificate that a client has connected with.
#[derive(Clone, Debug)]
pub(crate) struct CertifiedName(pub(crate) Arc<str>);

impl CallerInfo {
    pub(crate) fn new(metadata: MetadataMap, extensions: &Extensions) -> Self {
        Self { metadata, certified_name: extensions.get().cloned() }
    }

    /// Returns whether the call must fail if the member has no leader.
    pub(crate) fn requires_leader(&self) -> bool {
        self.metadata.get("hasleader").is_some_and(|value| value == "true")
    }
}

impl Credentials for CallerInfo {
    fn token(&self) -> Option<&str> {
        let token = self.metadata.get("token").or_else(|| self.metadata.get("authorization"))?;
        let token = token.to_str().ok()?;
        Some(token.strip_prefix("Bearer ").unwrap_or(token))
    }

    fn certified_name(&self) -> Option<&str> {
        self.certified_name.as_ref().map(|name| &*name.0)
    }
}
