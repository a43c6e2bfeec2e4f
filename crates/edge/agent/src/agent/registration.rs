//! Keeps an instance's registration in sync with its health.

use std::future::pending;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use synod_registry::{
    Error as RegistryError, InstanceHealth, RegisteredPort, Registration, RegistryFilter,
};
use synod_spec::Kind;
use synod_store::{Error as StoreError, LeaseId};
use synod_sys::clock::now_ms;
use tokio::time::{Instant, sleep_until, timeout};

use super::context::{AgentContext, STORE_RETRY_DELAY};
use crate::assignment_record::AssignmentRecord;

/// The time after which deregistration is abandoned.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for the gateway before a readiness change is reported anyway.
const ROUTING_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest wait for the gateway to drain an instance. The gateway allows requests 5 seconds.
/// The rest is margin for a busy machine, because stopping the instance early may fail a request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct RegistryEntry {
    context: Arc<AgentContext>,
    /// `None` for a task, which is never registered.
    registration: Option<Registration>,
    /// The values last written to the registry.
    registered: Option<(LeaseId, InstanceHealth, IpAddr)>,
    /// Whether an earlier agent may have registered the instance.
    may_be_registered: bool,
    retry_at: Option<Instant>,
}

impl RegistryEntry {
    pub(crate) fn new(
        context: Arc<AgentContext>,
        record: &AssignmentRecord,
        may_be_registered: bool,
    ) -> Self {
        let is_service = record.service.kind == Kind::Service;
        let ports = record.service.ports.iter().filter_map(|port| {
            let number = *record.ports.get(&port.name)?;
            Some((port.name.clone(), RegisteredPort { number, protocol: port.protocol }))
        });
        let registration = is_service.then(|| Registration {
            app: record.app.clone(),
            service: record.service.name.clone(),
            instance: record.instance.clone(),
            node: context.node.clone(),
            version: record.version.clone(),
            address: record.address.unwrap_or(Ipv4Addr::LOCALHOST).into(),
            ports: ports.collect(),
            health: InstanceHealth::Failing,
            since_ms: now_ms(),
        });
        Self { context, registration, registered: None, may_be_registered, retry_at: None }
    }

    /// Restores the address that an earlier agent registered, so that requests keep going there
    /// until the next probe.
    pub(crate) async fn restore_address(&mut self) {
        let Some(registration) = &mut self.registration else { return };
        let filter = RegistryFilter::service(&registration.app, &registration.service);
        let Ok(listing) = self.context.registry.list(&filter).await else { return };
        let existing =
            listing.registrations.iter().find(|entry| entry.instance == registration.instance);
        registration.address = existing.map_or(registration.address, |existing| existing.address);
    }

    /// Sets the instance's address, if it is known.
    pub(crate) fn set_address(&mut self, address: Option<IpAddr>) {
        if let (Some(registration), Some(address)) = (&mut self.registration, address) {
            registration.address = address;
        }
    }

    /// Writes the instance's readiness to the registry and waits for the gateway to apply it. An
    /// instance that has never been ready is not registered.
    pub(crate) async fn sync(&mut self, ready: bool) {
        let Some(registration) = &mut self.registration else { return };
        if !ready && self.registered.is_none() && !self.may_be_registered {
            return;
        }
        let health = if ready { InstanceHealth::Passing } else { InstanceHealth::Failing };
        let desired = (self.context.lease.id(), health, registration.address);
        if self.registered == Some(desired) {
            self.retry_at = None;
            return;
        }
        if self.retry_at.is_some_and(|retry_at| retry_at > Instant::now()) {
            return;
        }
        // Without servers, a write would block the instance's task, and be outdated on arrival.
        if (!ready || self.retry_at.is_some()) && self.context.is_cut_off().await {
            self.retry_at = Some(Instant::now() + STORE_RETRY_DELAY);
            return;
        }
        registration.health = health;
        self.retry_at = None;
        match self.context.registry.register(desired.0, registration).await {
            Ok(revision) => {
                self.registered = Some(desired);
                let routed = self.context.gateway.wait_routed(revision);
                if timeout(ROUTING_TIMEOUT, routed).await.is_err() {
                    let instance = &registration.instance;
                    tracing::warn!(
                        instance,
                        ready,
                        "timed out waiting for the gateway to apply the instance's readiness"
                    );
                }
            }
            Err(error) => {
                tracing::warn!(%error, instance = registration.instance, "failed to register the instance");
                if matches!(error, RegistryError::Store(StoreError::Unknown { .. })) {
                    (self.registered, self.may_be_registered) = (None, true);
                }
                self.retry_at = Some(Instant::now() + STORE_RETRY_DELAY);
            }
        }
    }

    /// Completes when [`RegistryEntry::sync`] should be tried again.
    pub(crate) async fn retry_due(&self) {
        match self.retry_at {
            Some(retry_at) => sleep_until(retry_at).await,
            None => pending().await,
        }
    }

    /// Marks the instance as draining, and waits up to [`DRAIN_TIMEOUT`] for the gateway to finish
    /// its requests in flight.
    pub(crate) async fn drain(&mut self) {
        if self.registered.is_none() && !self.may_be_registered {
            return;
        }
        let Some(registration) = &self.registration else { return };
        let key = registration.key();
        let drained = async {
            match self
                .context
                .registry
                .set_health(&key.app, &key.service, &key.instance, InstanceHealth::Draining)
                .await
            {
                Ok(revision) => self.context.gateway.wait_drained(revision).await,
                Err(error) => tracing::debug!(%error, "failed to mark the instance as draining"),
            }
        };
        if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            tracing::warn!(
                instance = key.instance,
                "timed out waiting for the gateway to drain the instance"
            );
        }
    }

    pub(crate) async fn deregister(&mut self) {
        if self.registered.is_none() && !self.may_be_registered {
            return;
        }
        let Some(registration) = &self.registration else { return };
        let key = registration.key();
        let deregistered = async {
            while let Err(error) =
                self.context.registry.deregister(&key.app, &key.service, &key.instance).await
            {
                // The instance was replaced while its node was away, and its entry has expired.
                if self.context.quorum.is_some()
                    && matches!(error, RegistryError::Store(StoreError::Denied { .. }))
                {
                    return;
                }
                tracing::warn!(%error, instance = key.instance, "failed to deregister the instance");
                tokio::time::sleep(STORE_RETRY_DELAY).await;
            }
        };
        // After a timeout, the entry expires with the node's lease or is replaced at the next
        // start.
        // A cluster's lease outlasts an outage of the servers, so its nodes keep trying.
        match self.context.quorum {
            Some(_) => deregistered.await,
            None => drop(timeout(DEREGISTER_TIMEOUT, deregistered).await),
        }
    }
}
