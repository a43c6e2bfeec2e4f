//! The Pod templates of servers and gateways.

use serde_json::{Value, json};
use synod_k8s::names;
use synod_nodes::NodeRole;

use crate::settings::{ACME_CA, GATEWAY_VARIABLES, InstallSettings, SETTINGS};

pub(crate) const SERVER: &str = "server";
pub(crate) const GATEWAY: &str = "gateway";
pub(crate) const DATA_VOLUME: &str = "data";
pub(crate) const ACME_CA_FILE: &str = "acme-ca.pem";

pub(crate) fn labels(component: &str) -> Value {
    json!({names::MANAGED_BY_LABEL: names::MANAGER, names::COMPONENT_LABEL: component})
}

pub(crate) fn server(settings: &InstallSettings) -> Value {
    let mut pod = template(SERVER, settings);
    if let Some(roots) = settings.variables.get(ACME_CA) {
        // A daemon reads the file only when it starts.
        let digest = synod_base::hex(&synod_crypto::sha256(roots.as_bytes()));
        pod["metadata"]["annotations"]["synod/acme-ca"] = digest.into();
    }
    let spec = &mut pod["spec"];
    spec["serviceAccountName"] = names::SERVERS.into();
    push(&mut spec["volumes"], json!({"name": "settings", "configMap": {"name": SETTINGS}}));
    let container = &mut spec["containers"][0];
    push(
        &mut container["args"],
        escape(&format!("--installation={}", json!(settings.installation))).into(),
    );
    push(&mut container["volumeMounts"], json!({"name": "settings", "mountPath": "/etc/synod"}));
    container["envFrom"] = json!([{"secretRef": {"name": SETTINGS, "optional": true}}]);
    container["readinessProbe"]["tcpSocket"] = json!({"port": names::READINESS_PORT});
    container["resources"]["requests"]["memory"] = "192Mi".into();
    pod
}

pub(crate) fn gateway(settings: &InstallSettings) -> Value {
    let mut pod = template(GATEWAY, settings);
    let spec = &mut pod["spec"];
    spec["automountServiceAccountToken"] = false.into();
    if settings.has_sidecars() {
        spec["serviceAccountName"] = names::GATEWAYS.into();
    }
    push(&mut spec["volumes"], json!({"name": DATA_VOLUME, "emptyDir": {}}));
    let container = &mut spec["containers"][0];
    let token =
        json!({"secretKeyRef": {"name": names::CLUSTER_SECRET, "key": NodeRole::Worker.as_str()}});
    push(&mut container["env"], json!({"name": "POD_JOIN_TOKEN", "valueFrom": token}));
    container["readinessProbe"]["httpGet"] =
        json!({"port": names::INTERNAL_PORT, "path": "/.well-known/synod/health"});
    container["resources"]["requests"]["memory"] = "64Mi".into();
    pod
}

fn template(component: &str, settings: &InstallSettings) -> Value {
    let container = json!({
        "name": names::CONTAINER,
        "image": settings.image,
        "args": ["kube", "node", component],
        "env": environment(component, settings),
        "volumeMounts": [
            {"name": DATA_VOLUME, "mountPath": "/var/lib/synod"},
            {"name": "tmp", "mountPath": "/tmp"},
        ],
        "resources": {"requests": {"cpu": format!("{}m", settings.cpu_millis)}},
        "readinessProbe": {"periodSeconds": 1, "timeoutSeconds": 3},
        // Services keep sending connections for a moment after a Pod is deleted.
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "readOnlyRootFilesystem": true,
        },
    });
    // Unlike a spread constraint, this also counts machines that lack a zone.
    let spread = ["kubernetes.io/hostname", "topology.kubernetes.io/zone"].map(|key| {
        let term = json!({"topologyKey": key, "labelSelector": {"matchLabels": labels(component)}});
        json!({"weight": 100, "podAffinityTerm": term})
    });
    let mut spec = json!({
        "containers": [container],
        "volumes": [{"name": "tmp", "emptyDir": {}}],
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": 60,
        "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": spread}},
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": settings.uid,
            "runAsGroup": settings.uid,
            "fsGroup": settings.uid,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    });
    if let Some(name) = &settings.installation.pull_secret {
        spec["imagePullSecrets"] = json!([{"name": name}]);
    }
    let mut metadata = json!({"labels": labels(component)});
    if let Some(provider) = settings.installation.mesh {
        provider.inject_outbound(&mut metadata);
    }
    json!({"metadata": metadata, "spec": spec})
}

fn environment(component: &str, settings: &InstallSettings) -> Vec<Value> {
    let field = |name, path| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    let mut variables = vec![
        field("POD_NAME", "metadata.name"),
        field("POD_NAMESPACE", "metadata.namespace"),
        field("POD_IP", "status.podIP"),
        // The daemon must own its directory, and root owns the volume's.
        json!({"name": "SYNOD_DATA_DIR", "value": synod_k8s::names::POD_DATA_DIR}),
    ];
    for (name, value) in &settings.variables {
        if component == SERVER || GATEWAY_VARIABLES.contains(&name.as_str()) {
            let is_file = name == ACME_CA && !value.is_empty();
            let value = if is_file { format!("/etc/synod/{ACME_CA_FILE}") } else { escape(value) };
            variables.push(json!({"name": name, "value": value}));
        }
    }
    variables
}

/// Keeps Kubernetes from expanding `$(NAME)`.
fn escape(text: &str) -> String {
    text.replace('$', "$$")
}

fn push(array: &mut Value, item: Value) {
    array.as_array_mut().expect("the template has this array").push(item);
}
