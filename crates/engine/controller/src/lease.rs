//! Lease renewal.

use std::time::Duration;

use synod_store::{Error, LeaseId, Store};
use tokio::time::sleep;

/// Allows two consecutive renewals to be lost.
const RENEWALS_PER_TTL: u32 = 3;
/// The retry rate after a failed renewal.
const RETRIES_PER_TTL: u32 = 10;

/// Renews a lease, and returns when it is lost: after a long pause of the process, or when the store
/// was restored.
pub async fn renew(store: &dyn Store, lease: LeaseId, ttl: Duration) {
    let mut delay = ttl / RENEWALS_PER_TTL;
    loop {
        sleep(delay).await;
        delay = match store.lease_keep_alive(lease).await {
            Ok(_) => ttl / RENEWALS_PER_TTL,
            Err(Error::Rejected(synod_keyspace::Error::LeaseNotFound(_))) => return,
            Err(error) => {
                tracing::warn!(%lease, %error, "failed to renew lease");
                ttl / RETRIES_PER_TTL
            }
        };
    }
}
