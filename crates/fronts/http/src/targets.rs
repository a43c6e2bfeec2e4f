//! Prometheus HTTP service discovery for instances that expose metrics.

mod metrics_page;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::extract::State;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use synod_registry::{InstanceHealth, Protocol, RegisteredPort, Registration, RegistryFilter};
use synod_rest::{Json, Problem, QueryParams};

use self::metrics_page::serves_metrics;
use crate::api::AdminApi;

/// The timeout for probing one port, including redirects.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(crate) struct TargetParams {
    /// Only this app.
    app: Option<String>,
}

/// An instance's address, with the labels for the metrics scraped from it.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "PrometheusTarget"))]
pub(crate) struct PrometheusTarget {
    targets: [String; 1],
    labels: BTreeMap<&'static str, String>,
}

/// Probes each HTTP port for `/metrics`, and lists the ports that serve it.
pub(crate) async fn list(
    State(api): State<AdminApi>,
    QueryParams(query): QueryParams<TargetParams>,
) -> Result<Json<Vec<PrometheusTarget>>, Problem> {
    let filter = RegistryFilter { app: query.app, service: None };
    let mut registrations = api.registry().list(&filter).await?.registrations;
    if api.deps().cluster_view.is_some() {
        // The loopback address of another node's instance would reach an unrelated process.
        let (_, local) = crate::usage::local_instances(&api).await?;
        registrations
            .retain(|it| local.iter().any(|own| own.app == it.app && own.instance == it.instance));
    }
    let active =
        registrations.iter().filter(|instance| instance.health != InstanceHealth::Draining);
    // Prometheus cannot connect to the virtual address of a container.
    let active = active.filter(|instance| !synod_netns::is_virtual(instance.address));
    let probes: Vec<_> = active.flat_map(http_endpoints).map(probe).collect();
    Ok(Json(join_all(probes).await.into_iter().flatten().collect()))
}

fn http_endpoints(instance: &Registration) -> Vec<(Registration, SocketAddr)> {
    let http = instance.ports.values().filter(|port| port.protocol == Protocol::Http);
    let port =
        |port: &RegisteredPort| (instance.clone(), SocketAddr::new(instance.address, port.number));
    http.map(port).collect()
}

async fn probe((instance, address): (Registration, SocketAddr)) -> Option<PrometheusTarget> {
    let has_metrics = tokio::time::timeout(PROBE_TIMEOUT, serves_metrics(address)).await;
    (has_metrics == Ok(Some(true))).then(|| PrometheusTarget::new(&instance, address))
}

impl PrometheusTarget {
    fn new(instance: &Registration, address: SocketAddr) -> Self {
        let labels = [
            ("app", &instance.app),
            ("service", &instance.service),
            ("instance", &instance.instance),
        ];
        let labels = labels.map(|(name, value)| (name, value.clone())).into();
        Self { targets: [address.to_string()], labels }
    }
}
