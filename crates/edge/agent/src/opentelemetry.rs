//! Sets the variables that make OpenTelemetry SDKs export to Synod without configuration.

use std::collections::BTreeMap;

/// The prefix of all OpenTelemetry variables.
pub(crate) const PREFIX: &str = "OTEL_";

/// Adds the exporter settings and the instance's identity to its environment. Does nothing if any
/// `OTEL_` variable is already set, because a mix of two configurations would not work.
pub(crate) fn inject(
    environment: &mut BTreeMap<String, String>,
    api_variables: &BTreeMap<String, String>,
    [app, service, instance]: [&str; 3],
) {
    let (Some(url), Some(token)) =
        (api_variables.get("SYNOD_URL"), api_variables.get("SYNOD_TOKEN"))
    else {
        return;
    };
    if environment.keys().any(|name| name.starts_with(PREFIX)) {
        return;
    }
    let variables = [
        ("EXPORTER_OTLP_ENDPOINT", url.clone()),
        // Header values are URL-encoded. Names are lowercase, as gRPC requires.
        ("EXPORTER_OTLP_HEADERS", headers(token)),
        ("EXPORTER_OTLP_PROTOCOL", "http/protobuf".to_owned()),
        // Name each exporter: `otlp` is the specification's default, but not every SDK's.
        ("LOGS_EXPORTER", "otlp".to_owned()),
        ("METRICS_EXPORTER", "otlp".to_owned()),
        // By default, the Node.js SDK queries the metadata services of four clouds on each start,
        // and warns if they are absent.
        ("NODE_RESOURCE_DETECTORS", "env,host,os,process".to_owned()),
        ("RESOURCE_ATTRIBUTES", format!("service.namespace={app},service.instance.id={instance}")),
        ("SERVICE_NAME", service.to_owned()),
        ("TRACES_EXPORTER", "otlp".to_owned()),
    ];
    environment.extend(variables.map(|(name, value)| (format!("{PREFIX}{name}"), value)));
}

/// Returns whether Synod injected the `OTEL_` variables, as in a shell that an instance opened.
pub(crate) fn is_injected(environment: &BTreeMap<String, String>) -> bool {
    let actual = environment.get("OTEL_EXPORTER_OTLP_HEADERS");
    actual.is_some()
        && actual == environment.get("SYNOD_TOKEN").map(|token| headers(token)).as_ref()
}

fn headers(token: &str) -> String {
    format!("authorization=Bearer%20{token}")
}
