//! The names, labels and ports that all parts of an installation agree on.

/// The servers' `StatefulSet` and its headless Service.
pub const SERVERS: &str = "synod-server";
/// The gateways' Deployment and its public Service.
pub const GATEWAYS: &str = "synod-gateway";
/// The Service at `$SYNOD_URL`.
pub const APP_API_SERVICE: &str = "synod";
pub const APP_API_PORT: u16 = 7982;
/// The port that is open while a server has a quorum.
pub const READINESS_PORT: u16 = 7983;
/// The Secret with the Pods' join tokens. No server creates a cluster while it exists.
pub const CLUSTER_SECRET: &str = "synod-cluster";
/// The gateways' port for calls between services.
pub const INTERNAL_PORT: u16 = 7981;
/// The data directory in Synod's own Pods.
pub const POD_DATA_DIR: &str = "/var/lib/synod/node";
/// Serves the hosts that end in `.localhost` to `kubectl port-forward`.
pub const GATEWAY_LOOPBACK_PORT: u16 = 7983;
pub const GATEWAY_HTTP_PORT: u16 = 8080;
pub const GATEWAY_HTTPS_PORT: u16 = 8443;

/// The field manager, and the value of [`MANAGED_BY_LABEL`] on every object that Synod owns.
pub const MANAGER: &str = "synod";
pub const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
/// Marks the installation's own objects. Its Pods have the value `server` or `gateway`.
pub const COMPONENT_LABEL: &str = "synod/component";
pub const APP_LABEL: &str = "synod/app";
pub const SERVICE_LABEL: &str = "synod/service";
/// Marks the objects of a canary or a run; see [`ServicePart`](crate::ServicePart).
pub const PART_LABEL: &str = "synod/part";
/// The annotation with a singleton's token, and the scheduling gate that its Pod has until then.
pub const FENCING_TOKEN: &str = "synod/fencing-token";
/// A JSON object with the number of each of a Pod's ports, by name.
pub const PORTS_ANNOTATION: &str = "synod/ports";
/// The name of the container in an app's Pod.
pub const CONTAINER: &str = "main";

/// Returns the name of the Service that reaches a service's port through the gateways.
#[must_use]
pub fn gateway_service(service: &str, port: &str) -> String {
    format!("{service}-{port}-gateway")
}

/// Returns the name of the Service that reaches a route through the gateways.
#[must_use]
pub fn route_service(app: &str, route: &str) -> String {
    format!("{app}-{route}-route")
}
