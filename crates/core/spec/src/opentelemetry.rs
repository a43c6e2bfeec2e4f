//! Sets the variables that make OpenTelemetry SDKs export to Synod without configuration.

use std::collections::BTreeMap;

/// The prefix of all OpenTelemetry variables.
pub const PREFIX: &str = "OTEL_";

const ENDPOINT: &str = "EXPORTER_OTLP_ENDPOINT";
const HEADERS: &str = "EXPORTER_OTLP_HEADERS";

/// The variables that override [`ENDPOINT`] and [`HEADERS`] for one signal.
const SIGNALS: [(&str, &str); 3] = [
    ("EXPORTER_OTLP_LOGS_ENDPOINT", "EXPORTER_OTLP_LOGS_HEADERS"),
    ("EXPORTER_OTLP_METRICS_ENDPOINT", "EXPORTER_OTLP_METRICS_HEADERS"),
    ("EXPORTER_OTLP_TRACES_ENDPOINT", "EXPORTER_OTLP_TRACES_HEADERS"),
];

/// Adds the exporter settings and the instance's identity to its environment. Variables that are
/// already set keep their values.
pub fn inject(
    environment: &mut BTreeMap<String, String>,
    api_variables: &BTreeMap<String, String>,
    [app, service, instance]: [&str; 3],
    has_endpoint_option: bool,
) {
    let (Some(url), Some(token)) =
        (api_variables.get("SYNOD_URL"), api_variables.get("SYNOD_TOKEN"))
    else {
        return;
    };
    let connection = if has_endpoint_option {
        Vec::new()
    } else {
        connection_variables(environment, url, token)
    };
    let variables = [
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
    for (name, value) in connection.into_iter().chain(variables) {
        environment.entry(format!("{PREFIX}{name}")).or_insert(value);
    }
}

/// Returns the variables that connect exporters to Synod. The token is given only to the signals
/// that the user does not send elsewhere.
fn connection_variables(
    environment: &BTreeMap<String, String>,
    url: &str,
    token: &str,
) -> Vec<(&'static str, String)> {
    let names: Vec<_> = environment.keys().filter_map(|name| name.strip_prefix(PREFIX)).collect();
    // An SDK's configuration file may name any endpoint.
    let has_file = names.iter().any(|name| name.contains("CONFIG") && name.ends_with("_FILE"));
    if has_file || names.contains(&ENDPOINT) {
        return Vec::new();
    }
    let mut variables =
        vec![(ENDPOINT, url.to_owned()), ("EXPORTER_OTLP_PROTOCOL", "http/protobuf".to_owned())];
    if names.iter().any(|name| name.ends_with("_ENDPOINT") || *name == HEADERS) {
        let local = SIGNALS.into_iter().filter(|(endpoint, _)| !names.contains(endpoint));
        variables.extend(local.map(|(_, name)| (name, headers(token))));
    } else {
        variables.push((HEADERS, headers(token)));
    }
    variables
}

/// Returns whether a command's word or a variable's value has an option such as
/// `-Dotel.exporter.otlp.endpoint` or `--exporter_otlp_traces_endpoint`.
#[must_use]
pub fn sets_endpoint(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.split([' ', '=']).any(|word| word.contains("otlp") && word.ends_with("endpoint"))
}

/// Returns whether Synod injected the `OTEL_` variables, as in a shell that an instance opened.
#[must_use]
pub fn is_injected(environment: &BTreeMap<String, String>) -> bool {
    let Some(injected) = environment.get("SYNOD_TOKEN").map(|token| headers(token)) else {
        return false;
    };
    environment.iter().any(|(name, value)| name.starts_with(PREFIX) && *value == injected)
}

/// Header values are URL-encoded. Names are lowercase, as gRPC requires.
fn headers(token: &str) -> String {
    format!("authorization=Bearer%20{token}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_not_sent_to_endpoints_of_the_user() {
        let api = [("SYNOD_URL", "http://127.0.0.1:9"), ("SYNOD_TOKEN", "s3cret")];
        let api = api.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        for (own, expected) in [
            ("OTEL_SERVICE_NAME", "HEADERS"),
            ("OTEL_EXPORTER_OTLP_ENDPOINT", ""),
            ("OTEL_EXPERIMENTAL_CONFIG_FILE", ""),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "LOGS_HEADERS METRICS_HEADERS"),
            ("OTEL_EXPORTER_OTLP_PROFILES_ENDPOINT", "LOGS_HEADERS METRICS_HEADERS TRACES_HEADERS"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "LOGS_HEADERS METRICS_HEADERS TRACES_HEADERS"),
        ] {
            let mut environment = BTreeMap::from([(own.to_owned(), "theirs".to_owned())]);
            inject(&mut environment, &api, ["shop", "web", "web-0-1"], false);
            assert_eq!(environment[own], "theirs");
            assert_eq!(environment["OTEL_LOGS_EXPORTER"], "otlp");
            environment.retain(|_, value| value.contains("s3cret"));
            let names = environment.keys().map(|name| name.replace("OTEL_EXPORTER_OTLP_", ""));
            assert_eq!(names.collect::<Vec<_>>().join(" "), expected, "{own}");
        }
    }
}
