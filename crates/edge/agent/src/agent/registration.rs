//! An instance's entry in the registry, kept as the instance is.

use std::future::pending;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use synod_registry::{InstanceHealth, RegisteredPort, Registration, RegistryFilter};
use synod_spec::Kind;
use synod_store::LeaseId;
use synod_sys::clock::now_ms;
use tokio::time::{Instant, sleep_until, timeout};

use super::context::{AgentContext, STORE_RETRY_DELAY};
use crate::assignment_record::AssignmentRecord;

/// How long the way out of the registry may take before an instance is ended without it.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an instance waits for the gateway before it is called ready, or not ready, without it.
const ROUTING_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the gateway may take to be done with an instance. It gives requests 5 seconds to be
/// answered; the rest is for a busy machine, since ending the instance without its word may cost a
/// request.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct RegistryEntry {
    context: Arc<AgentContext>,
    /// `None` for a task, which serves nobody.
    registration: Option<Registration>,
    /// What the registry holds, as far as we know.
    registered: Option<(LeaseId, InstanceHealth, IpAddr)>,
    /// Whether an entry of an earlier agent may be there.
    may_be_registered: bool,
    retry_at: Option<Instant>,
}

impl RegistryEntry {
    pub(crate) fn new(
        context: Arc<AgentContext>,
        record: &AssignmentRecord,
        was_started: bool,
    ) -> Self {
        let serves = record.service.kind == Kind::Service;
        let ports = record.service.ports.iter().filter_map(|port| {
            let number = *record.ports.get(&port.name)?;
            Some((port.name.clone(), RegisteredPort { number, protocol: port.protocol }))
        });
        let registration = serves.then(|| Registration {
            app: record.app.clone(),
            service: record.service.name.clone(),
            instance: record.instance.clone(),
            node: context.node.clone(),
            version: record.version.clone(),
            address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            ports: ports.collect(),
            health: InstanceHealth::Failing,
            since_ms: now_ms(),
        });
        Self {
            context,
            registration,
            registered: None,
            may_be_registered: was_started,
            retry_at: None,
        }
    }

    /// Takes over where an earlier agent found the instance, so that no request goes elsewhere until it is
    /// asked again.
    pub(crate) async fn restore_address(&mut self) {
        let Some(registration) = &mut self.registration else { return };
        let filter = RegistryFilter::service(&registration.app, &registration.service);
        let Ok(listing) = self.context.registry.list(&filter).await else { return };
        let own =
            listing.registrations.iter().find(|entry| entry.instance == registration.instance);
        registration.address = own.map_or(registration.address, |own| own.address);
    }

    /// Where the instance takes connections, once that is known.
    pub(crate) fn set_address(&mut self, address: Option<IpAddr>) {
        if let (Some(registration), Some(address)) = (&mut self.registration, address) {
            registration.address = address;
        }
    }

    /// Makes the entry say whether the instance is ready, and waits until the gateway goes by that. One that never was
    /// has no entry.
    pub(crate) async fn sync(&mut self, ready: bool) {
        let Some(registration) = &mut self.registration else { return };
        if !ready && self.registered.is_none() && !self.may_be_registered {
            return;
        }
        let health = if ready { InstanceHealth::Passing } else { InstanceHealth::Failing };
        let desired = (self.context.lease.id(), health, registration.address);
        if self.registered == Some(desired)
            || self.retry_at.is_some_and(|retry_at| retry_at > Instant::now())
        {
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
                        "the gateway does not know yet whether it is ready"
                    );
                }
            }
            Err(error) => {
                tracing::warn!(%error, instance = registration.instance, "not registered");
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

    /// Tells the gateway to send no new requests, and waits until it says that those it sent are
    /// answered, up to a limit.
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
                Ok(revision) => self.context.gateway.wait_applied(revision).await,
                Err(error) => tracing::debug!(%error, "not registered any more"),
            }
        };
        if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            tracing::warn!(instance = key.instance, "the gateway did not follow in time");
        }
    }

    /// Takes the entry out of the registry.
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
                tracing::warn!(%error, instance = key.instance, "not taken out of the registry");
                tokio::time::sleep(STORE_RETRY_DELAY).await;
            }
        };
        // Past that the entry ends with the node's lease, or is replaced at the next start.
        let _ = timeout(DEREGISTER_TIMEOUT, deregistered).await;
    }
}
