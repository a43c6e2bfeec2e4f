//! Checks an installation's access to Kubernetes.

use synod_client::AdminClient;

use super::{CheckState, DoctorFinding};

/// On Kubernetes, adds a check of the API server, and replaces the remedies for machines.
pub async fn extend(client: &AdminClient, findings: &mut Vec<DoctorFinding>) {
    let Ok(Some(namespace)) = client.kube_namespace().await else { return };
    for finding in findings.iter_mut().filter(|finding| finding.state != CheckState::Good) {
        let remedy = match finding.check {
            "nodes" => format!("see `kubectl -n {namespace} get pods`"),
            "node ports" => "allow it in the namespace's NetworkPolicies".into(),
            "node versions" => "`synod kube install` completes the upgrade".into(),
            _ => {
                finding.detail = finding
                    .detail
                    .replace("synod cluster token --server", "synod kube install --servers 3");
                continue;
            }
        };
        let problem = finding.detail.rsplit_once("; ").map_or(&*finding.detail, |parts| parts.0);
        finding.detail = format!("{problem}; {remedy}");
    }
    findings.push(match client.pod_problems().await.map_err(|it| format!("{it:#}")).flatten() {
        Ok(_) => DoctorFinding::good(
            "kubernetes",
            format!("the server can read the Pods of namespace {namespace}"),
        ),
        Err(error) => DoctorFinding::bad("kubernetes", error),
    });
}
