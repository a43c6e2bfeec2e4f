//! The crypto provider for all TLS connections.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Installs the process-wide default provider, for libraries that rely on it. This crate's
/// configurations set the provider explicitly. Idempotent.
pub fn install_provider() {
    // An error means that a provider is already installed, and the build contains only this one.
    let _ = ring().install_default();
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring())
}

#[expect(deprecated, reason = "ring lacks post-quantum key exchange; the other provider is banned")]
fn ring() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
