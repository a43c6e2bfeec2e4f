//! Keeps the lease of a singleton in a cluster. The shim kills the instance when that expires.
//!
//! The control loop replaces an instance only after its node's lease has expired and a grace period
//! has passed. The singleton's lease starts before a renewal of the node's, and ends within that
//! period. It is measured in uptime, so it needs no synchronized clocks.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use synod_jobs::keys;
use synod_shim::BlockingLink;
use synod_shim::protocol::ShimRequest;
use synod_spec::Service;
use synod_store::{BoxFuture, Consistency, KeyRange, RangeRequest, SYNOD};
use synod_sys::uptime;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::InstanceTask;
use crate::agent::context::{AgentContext, STORE_RETRY_DELAY};

/// The time by which a singleton outlasts its node's lease. It is half of the control loop's
/// `lost_after`, which leaves the other half for the kill.
const LEASE_EXTENSION: Duration = Duration::from_secs(5);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(4);

impl InstanceTask {
    fn needs_lease(&self, service: &Service) -> bool {
        service.singleton && self.context.quorum.is_some()
    }

    /// Waits for a singleton's first lease. Returns `None` if the start is cancelled.
    pub(super) async fn acquire_lease(&mut self, service: &Service) -> Option<()> {
        let (key, mut delay) = (keys::instance(&self.app, &self.id), STORE_RETRY_DELAY);
        while self.needs_lease(service) {
            self.lease_expiry = renew(&self.context, &key).await;
            if self.lease_expiry.is_some() {
                break;
            }
            self.wait_to_retry("the servers have not confirmed this singleton", &mut delay).await?;
        }
        Some(())
    }

    /// Returns a future that renews a singleton's lease, and sends each expiry to the shim.
    pub(super) fn keep_lease(&self, service: &Service) -> BoxFuture<'static, Infallible> {
        if !self.needs_lease(service) {
            return Box::pin(pending());
        }
        let (context, directory) = (Arc::clone(&self.context), self.directory.clone());
        let key = keys::instance(&self.app, &self.id);
        Box::pin(async move {
            loop {
                let Some(expiry) = renew(&context, &key).await else {
                    sleep(STORE_RETRY_DELAY).await;
                    continue;
                };
                let (directory, request) = (directory.clone(), ShimRequest::RenewLease { expiry });
                // The next renewal repeats a failed request.
                let _ =
                    spawn_blocking(move || drop(BlockingLink::connect(&directory, Some(request))))
                        .await;
                sleep(RENEWAL_INTERVAL).await;
            }
        })
    }
}

/// Returns the uptime until which the instance cannot be replaced, if the servers confirm it.
async fn renew(context: &AgentContext, instance_key: &str) -> Option<Duration> {
    let store = context.quorum.as_ref()?.store();
    let read = |key: String| async move {
        let request = RangeRequest::new(SYNOD, KeyRange::key(key));
        store.range(request, Consistency::Linearizable).await.ok()?.kvs.pop()
    };
    let (started, lease) = (uptime::now(), context.lease.id());
    let confirmed = async {
        let ttl = store.lease_keep_alive(lease).await.ok()?.ttl;
        // A node that has been away has a new lease, and may have lost the instance meanwhile.
        read(keys::node(&context.node)).await.filter(|node| node.lease == Some(lease))?;
        read(instance_key.to_owned()).await?;
        Some(started + ttl + LEASE_EXTENSION)
    };
    timeout(RENEWAL_TIMEOUT, confirmed).await.ok()?
}
