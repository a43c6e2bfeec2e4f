//! The objects of an installation.

use serde_json::{Value, json};
use synod_k8s::names::{self, GATEWAYS, SERVERS};
use synod_k8s::{MeshProvider, ObjectKind};
use synod_nodes::API_PORT;

use crate::pods::{self, ACME_CA_FILE, DATA_VOLUME, GATEWAY, SERVER, labels};
use crate::settings::{ACME_CA, InstallSettings, SETTINGS, SETTINGS_KEY};

pub(crate) const METRICS_GROUP: &str = "metrics.k8s.io";

/// Returns the objects in the order in which they are applied. None holds a secret or a namespace.
#[must_use]
pub fn render(settings: &InstallSettings) -> Vec<(ObjectKind, Value)> {
    let mut saved = json!({SETTINGS_KEY: json!(settings).to_string()});
    if let Some(roots) = settings.variables.get(ACME_CA) {
        saved[ACME_CA_FILE] = roots.as_str().into();
    }
    let binding = json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": SERVERS},
        "subjects": [{"kind": "ServiceAccount", "name": SERVERS}],
    });
    let node_port = json!({"name": "node", "port": API_PORT});
    // The servers must find each other before they are ready.
    let headless = json!({"spec": {
        "selector": labels(SERVER),
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "ports": [node_port],
    }});
    let ports = json!([{"name": "apps", "port": names::APP_API_PORT}, node_port]);
    let ready_servers = json!({"spec": {"selector": labels(SERVER), "ports": ports}});
    let mut objects = vec![
        object(ObjectKind::ConfigMap, SETTINGS, json!({"data": saved})),
        object(ObjectKind::ServiceAccount, SERVERS, json!({})),
        object(ObjectKind::Role, SERVERS, role(settings.installation.mesh)),
        object(ObjectKind::RoleBinding, SERVERS, binding),
        object(ObjectKind::Service, SERVERS, headless),
        object(ObjectKind::Service, names::APP_API_SERVICE, ready_servers),
        object(ObjectKind::Service, GATEWAYS, public_service(settings)),
        object(ObjectKind::PodDisruptionBudget, SERVERS, disruption_budget(SERVER)),
        object(ObjectKind::PodDisruptionBudget, GATEWAYS, disruption_budget(GATEWAY)),
        object(ObjectKind::StatefulSet, SERVERS, servers(settings)),
        object(ObjectKind::Deployment, GATEWAYS, gateways(settings)),
    ];
    if settings.has_sidecars() {
        objects.insert(1, object(ObjectKind::ServiceAccount, GATEWAYS, json!({})));
    }
    objects
}

pub(crate) fn object(kind: ObjectKind, name: &str, mut body: Value) -> (ObjectKind, Value) {
    body["apiVersion"] = kind.api_version().into();
    body["kind"] = json!(kind);
    body["metadata"] =
        json!({"name": name, "labels": labels(if name == GATEWAYS { GATEWAY } else { SERVER })});
    (kind, body)
}

pub(crate) fn metadata<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

pub(crate) fn is_owned(object: &Value) -> bool {
    let labels = &object["metadata"]["labels"];
    labels[names::MANAGED_BY_LABEL] == names::MANAGER && labels[names::COMPONENT_LABEL].is_string()
}

fn role(mesh: Option<MeshProvider>) -> Value {
    let rule = |group: &str, resources: &[&str], verbs: &[&str]| json!({"apiGroups": [group], "resources": resources, "verbs": verbs});
    let manage = ["get", "list", "watch", "create", "patch", "delete"];
    let mut rules = vec![
        rule("", &["configmaps", "secrets", "services"], &manage),
        rule("apps", &["daemonsets", "deployments", "statefulsets"], &manage),
        rule("batch", &["jobs"], &manage),
        rule("", &["persistentvolumeclaims"], &["get", "list", "create", "delete"]),
        rule("", &["pods"], &["get", "list", "watch", "patch", "delete"]),
        rule("", &["pods/log"], &["get"]),
        rule("", &["pods/exec"], &["get", "create"]),
        rule("", &["events"], &["list", "watch"]),
        rule(METRICS_GROUP, &["pods"], &["list"]),
    ];
    let mesh_kinds = mesh.into_iter().flat_map(MeshProvider::kinds);
    rules.extend(mesh_kinds.map(|kind| rule(kind.group(), &[&kind.resource()], &manage)));
    json!({"rules": rules})
}

fn public_service(settings: &InstallSettings) -> Value {
    let service_type = settings.installation.service_type.as_deref().unwrap_or("LoadBalancer");
    let mut spec = json!({"type": service_type, "selector": labels(GATEWAY), "ports": [
        {"name": "http", "port": 80, "targetPort": names::GATEWAY_HTTP_PORT},
        {"name": "https", "port": 443, "targetPort": names::GATEWAY_HTTPS_PORT},
    ]});
    if service_type != "ClusterIP" {
        // This keeps the clients' addresses.
        spec["externalTrafficPolicy"] = "Local".into();
    }
    json!({"spec": spec})
}

fn disruption_budget(component: &str) -> Value {
    json!({"spec": {"maxUnavailable": 1, "selector": {"matchLabels": labels(component)}}})
}

fn servers(settings: &InstallSettings) -> Value {
    let mut claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": settings.storage}}});
    if let Some(class) = &settings.installation.storage_class {
        claim["storageClassName"] = class.as_str().into();
    }
    json!({"spec": {
        "replicas": settings.servers,
        "serviceName": SERVERS,
        // No server is ready until most of them run.
        "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": labels(SERVER)},
        "template": pods::server(settings),
        "volumeClaimTemplates": [{"metadata": {"name": DATA_VOLUME}, "spec": claim}],
    }})
}

fn gateways(settings: &InstallSettings) -> Value {
    json!({"spec": {
        "replicas": settings.gateways,
        "strategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
        "selector": {"matchLabels": labels(GATEWAY)},
        "template": pods::gateway(settings),
    }})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(mesh: Option<MeshProvider>) -> String {
        let mut settings = InstallSettings::default();
        settings.installation.mesh = mesh;
        json!(render(&settings)).to_string()
    }

    #[test]
    fn only_a_mesh_adds_rights_and_sidecars() {
        let account = r#""serviceAccountName":"synod-gateway""#;
        for (mesh, words) in [
            (MeshProvider::Istio, &["peerauthentications", "sidecar.istio.io/inject", account][..]),
            (MeshProvider::Linkerd, &["httproutes", "linkerd.io/inject", account]),
            (MeshProvider::NetworkPolicy, &["networkpolicies", "mesh"]),
        ] {
            for word in words {
                assert!(
                    rendered(Some(mesh)).contains(word) && !rendered(None).contains(word),
                    "{word}"
                );
            }
        }
    }
}
