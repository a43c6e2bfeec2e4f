//! Prometheus HTTP service discovery for instances that expose metrics.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use axum::extract::State;
use futures_util::future::join_all;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{Request, StatusCode};
use serde::{Deserialize, Serialize};
use synod_http_client::{ClientBody, send_once};
use synod_registry::{InstanceHealth, Protocol, RegisteredPort, Registration, RegistryFilter};
use synod_rest::{Json, Problem, QueryParams};
use tokio::net::TcpStream;

use crate::api::AdminApi;

/// The timeout for an instance's response headers.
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
    let registrations = api.registry().list(&filter).await?.registrations;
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

/// Returns whether `/metrics` serves a metrics page, judging by the response headers.
async fn serves_metrics(address: SocketAddr) -> Option<bool> {
    let stream = TcpStream::connect(address).await.ok()?;
    let request =
        Request::get("/metrics").header(HOST, address.to_string()).header(ACCEPT, "text/plain");
    let request = request.body(ClientBody::empty()).ok()?;
    let (head, _) = send_once(Box::new(stream), request).await.ok()?.into_parts();
    let content_type = head.headers.get(CONTENT_TYPE)?.to_str().ok()?;
    // Single-page apps return HTML for every path.
    let is_metrics = ["text/plain", "application/openmetrics-text"]
        .iter()
        .any(|prefix| content_type.starts_with(prefix));
    Some(head.status == StatusCode::OK && is_metrics)
}
