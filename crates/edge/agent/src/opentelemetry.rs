//! What SDKs of OpenTelemetry read, so that what they find out comes to Synod without a setting.

use std::collections::BTreeMap;

/// How the names of all their variables begin.
pub(crate) const PREFIX: &str = "OTEL_";

/// Adds where an instance sends to, and as whom, to its environment. Who has set any variable of OpenTelemetry's has
/// seen to it: half of one setting and half of another would lead nowhere.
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
        // Values are encoded as in URLs. Names are in small letters, since gRPC takes no others.
        ("EXPORTER_OTLP_HEADERS", headers(token)),
        ("EXPORTER_OTLP_PROTOCOL", "http/protobuf".to_owned()),
        // The default of the specification, but not of every SDK.
        ("LOGS_EXPORTER", "otlp".to_owned()),
        ("METRICS_EXPORTER", "otlp".to_owned()),
        // Node's would otherwise ask the metadata services of four clouds at each start, and warn where there are none.
        ("NODE_RESOURCE_DETECTORS", "env,host,os,process".to_owned()),
        ("RESOURCE_ATTRIBUTES", format!("service.namespace={app},service.instance.id={instance}")),
        ("SERVICE_NAME", service.to_owned()),
        ("TRACES_EXPORTER", "otlp".to_owned()),
    ];
    environment.extend(variables.map(|(name, value)| (format!("{PREFIX}{name}"), value)));
}

/// Whether these variables are the ones that an instance was told, as in a shell that it has opened.
pub(crate) fn is_injected(environment: &BTreeMap<String, String>) -> bool {
    let actual = environment.get("OTEL_EXPORTER_OTLP_HEADERS");
    actual.is_some()
        && actual == environment.get("SYNOD_TOKEN").map(|token| headers(token)).as_ref()
}

fn headers(token: &str) -> String {
    format!("authorization=Bearer%20{token}")
}
