//! Registration of instances and coordination with the gateway.

use std::sync::Arc;

use synod_placement::Phase;
use synod_registry::{InstanceHealth, Registry, RegistryFilter, RegistryListing};
use synod_spec::ProbeAction;
use synod_store::{Revision, Store};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::harness::{APP, AgentHarness, TIMEOUT, port, probe};

async fn wait_for_registry(
    harness: &AgentHarness,
    condition: impl Fn(&RegistryListing) -> bool,
) -> RegistryListing {
    let registry = Registry::new(Arc::new(harness.store.clone()));
    let mut revision = Revision::ZERO;
    let waited = timeout(TIMEOUT, async {
        loop {
            let listing =
                registry.changed_since(&RegistryFilter::app(APP), revision, TIMEOUT).await.unwrap();
            if condition(&listing) {
                return listing;
            }
            revision = listing.revision;
        }
    });
    waited.await.expect("timed out waiting for the registry")
}

#[tokio::test]
async fn signals_instance_only_after_gateway_drains() {
    let mut harness = AgentHarness::without_agent();
    harness.drained.send_replace(Revision::ZERO);
    harness.start_agent();
    let script = "trap 'echo ended; exit 0' TERM; echo up; while :; do sleep 0.01; done";
    let mut service = harness.shell_service(script);
    service.ports = vec![port("http", None)];
    harness.assign("web-0-1", &service).await;
    harness.wait_for_line("up").await;
    let status = harness.wait_for_status("web-0-1", |status| status.ready).await;
    let listing = wait_for_registry(&harness, |listing| !listing.registrations.is_empty()).await;
    let entry = &listing.registrations[0];
    assert_eq!((entry.health, entry.instance.as_str()), (InstanceHealth::Passing, "web-0-1"));
    assert_eq!(entry.socket_addr("http").unwrap().port(), status.ports["http"]);

    harness.stop("web-0-1").await;
    let listing = wait_for_registry(&harness, |listing| {
        listing.registrations.iter().any(|entry| entry.health == InstanceHealth::Draining)
    })
    .await;
    let draining =
        harness.wait_for_status("web-0-1", |status| status.phase >= Phase::Draining).await;
    assert_eq!((draining.phase, draining.ready), (Phase::Draining, false));
    assert_eq!(harness.output().await, ["up"]);

    harness.drained.send_replace(listing.revision);
    harness.wait_for_exit("web-0-1").await;
    wait_for_registry(&harness, |listing| listing.registrations.is_empty()).await;
    assert_eq!(harness.output().await, ["up", "ended"]);
    harness.shutdown().await;
}

#[tokio::test]
async fn reports_ready_only_after_gateway_routes() {
    let mut harness = AgentHarness::without_agent();
    harness.routed.send_replace(Revision::ZERO);
    harness.start_agent();
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    let listing = wait_for_registry(&harness, |listing| !listing.registrations.is_empty()).await;
    assert!(!harness.wait_for_status("web-0-1", |_| true).await.ready);
    harness.routed.send_replace(listing.revision);
    harness.wait_for_status("web-0-1", |status| status.ready).await;
    harness.shutdown().await;
}

#[tokio::test]
async fn deregisters_dead_instance() {
    let harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    let pid = harness.wait_for_status("web-0-1", |status| status.ready).await.pid.unwrap();
    wait_for_registry(&harness, |listing| !listing.registrations.is_empty()).await;
    let process = synod_sys::process::Process::find(pid).unwrap();
    process.signal(synod_sys::signal::Signal::KILL).unwrap();
    wait_for_registry(&harness, |listing| listing.registrations.is_empty()).await;
    harness.shutdown().await;
}

#[tokio::test]
async fn restores_keys_after_lost_lease() {
    let harness = AgentHarness::new().await;
    harness.assign("web-0-1", &harness.shell_service("exec sleep 1000")).await;
    harness.wait_for_status("web-0-1", |status| status.ready).await;
    wait_for_registry(&harness, |listing| !listing.registrations.is_empty()).await;
    let node = synod_store::KeyRange::prefix("nodes/");
    let request = synod_store::RangeRequest::new(synod_store::SYNOD, node);
    let found = harness.store.range(request.clone(), Default::default()).await.unwrap();
    let lease = found.kvs[0].lease.unwrap();
    harness.store.lease_revoke(lease).await.unwrap();
    wait_for_registry(&harness, |listing| !listing.registrations.is_empty()).await;
    crate::harness::poll_until_async("the node's record was not restored", async || {
        let found = harness.store.range(request.clone(), Default::default()).await.unwrap();
        found.kvs.first().is_some_and(|kv| kv.lease.is_some_and(|current| current != lease))
    })
    .await;
    harness.shutdown().await;
}

#[tokio::test]
async fn registers_ipv6_loopback_address() {
    let Ok(server) = TcpListener::bind("[::1]:0").await else { return };
    let address = server.local_addr().unwrap();
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service("exec sleep 1000");
    service.ports = vec![port("http", Some(address.port()))];
    service.health.ready = Some(probe(ProbeAction::Tcp { port: "http".into() }));
    harness.assign("web-0-1", &service).await;
    harness.wait_for_status("web-0-1", |status| status.ready).await;
    let listing = wait_for_registry(&harness, |listing| !listing.registrations.is_empty()).await;
    assert_eq!(listing.registrations[0].socket_addr("http"), Some(address));
    harness.shutdown().await;
}
