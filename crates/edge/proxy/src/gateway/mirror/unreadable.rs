//! Recovers the protected routes of an app record that cannot be decoded, such as a later release's.

use serde_json::Value;
use synod_routing::{HostPattern, HttpRoute};

/// Returns an unavailable route for the host and path of each route that has policies.
pub(super) fn protected_routes(app: &str, record: &[u8]) -> Vec<HttpRoute> {
    let record: Value = serde_json::from_slice(record).unwrap_or_default();
    // Formats that have policies wrap the record in an envelope.
    let routes = record["value"]["app"]["routes"].as_object().into_iter().flatten();
    let placeholder = |(name, route): (&String, &Value)| {
        route.get("policies").filter(|_| route["action"].get("tcp").is_none())?;
        Some(HttpRoute {
            app: app.to_owned(),
            name: name.clone(),
            host: HostPattern::parse(route["host"].as_str()?),
            path: route["path"].as_str()?.split('{').next()?.to_owned(),
            unavailable: Some("the gateway cannot read its app; `synod ps` shows why".into()),
            ..HttpRoute::default()
        })
    };
    routes.filter_map(placeholder).collect()
}
