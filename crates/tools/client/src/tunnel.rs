//! Reaches the servers of an installation through Kubernetes' API server.

use synod_http_client::ByteStream;
use synod_k8s::{ObjectKind, names};
use synod_kube::{KubeClient, KubeError, KubeLocation};
use synod_operation::{Failure, FailureKind};
use tokio::runtime;
use tokio::sync::Mutex;

pub(crate) struct KubeTunnel {
    pub(crate) location: KubeLocation,
    /// Shared by all connections, which avoids repeated runs of a credential plugin. It works only
    /// on the runtime that created it.
    client: Mutex<Option<(runtime::Id, KubeClient)>>,
}

impl std::fmt::Debug for KubeTunnel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.location.fmt(f)
    }
}

impl KubeTunnel {
    pub(crate) fn new(location: KubeLocation) -> Self {
        Self { location, client: Mutex::default() }
    }

    async fn client(&self) -> Result<KubeClient, Failure> {
        let (mut cached, runtime) = (self.client.lock().await, runtime::Handle::current().id());
        if let Some((_, client)) = cached.as_ref().filter(|(owner, _)| *owner == runtime) {
            return Ok(client.clone());
        }
        let client = self.location.connect().await.map_err(|error| self.failure(&error))?;
        *cached = Some((runtime, client.clone()));
        Ok(client)
    }

    /// Returns the names of the servers' Pods.
    pub(crate) async fn servers(&self) -> Result<Vec<String>, Failure> {
        let selector = format!("{}=server", names::COMPONENT_LABEL);
        let query = [("labelSelector", &*selector), ("fieldSelector", "status.phase=Running")];
        let pods = self.client().await?.list(ObjectKind::Pod, &query).await;
        let pods = pods.map_err(|error| self.failure(&error))?;
        if pods.is_empty() {
            let (location, namespace) = (&self.location, &self.location.namespace);
            return Err(Failure::gone(format!(
                "no server runs at {location}; check `kubectl get pods -n {namespace}`, or run \
                 `synod kube install` [SYN-0005]"
            )));
        }
        Ok(pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str().map(Into::into)).collect())
    }

    pub(crate) async fn connect(&self, pod: &str) -> Result<Box<dyn ByteStream>, Failure> {
        let stream = self.client().await?.port_forward(pod, synod_nodes::API_PORT).await;
        Ok(Box::new(stream.map_err(|error| self.failure(&error))?))
    }

    fn failure(&self, error: &KubeError) -> Failure {
        let message = format!("cannot connect to {}: {error}", self.location);
        let (kind, remedy) = match error {
            KubeError::Config(_) => (FailureKind::Usage, "check `kubectl config get-contexts`"),
            KubeError::Status { code: 401, .. } => {
                (FailureKind::Denied, "renew the credentials in your kubeconfig")
            }
            KubeError::Status { code: 403, .. } => (
                FailureKind::Denied,
                "your Kubernetes user needs `list` on pods, and `get` and `create` on \
                 pods/portforward",
            ),
            _ => return Failure::gone(format!("{message} [SYN-0005]")),
        };
        Failure::new(kind, format!("{message}; {remedy}"))
    }
}
