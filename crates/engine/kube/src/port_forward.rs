//! Connections to Pods through the API server.

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::client::UpgradeConnectionError;
use tokio::io::DuplexStream;

use crate::{KubeClient, KubeError, KubeFuture};

impl KubeClient {
    /// Connects to a Pod's loopback interface. If the port is closed, the stream ends at once.
    #[must_use]
    pub fn port_forward<'a>(&'a self, pod: &'a str, port: u16) -> KubeFuture<'a, DuplexStream> {
        Box::pin(async move {
            let pods = Api::<Pod>::default_namespaced(self.inner.clone());
            let mut forwarder = pods.portforward(pod, &[port]).await.map_err(describe)?;
            // The forwarder's task runs until the stream is dropped.
            let stream = forwarder.take_stream(port);
            stream.ok_or_else(|| KubeError::Transport("the port was not forwarded".into()))
        })
    }
}

fn describe(error: kube::Error) -> KubeError {
    let kube::Error::UpgradeConnection(UpgradeConnectionError::ProtocolSwitch(status)) = error
    else {
        return error.into();
    };
    let message = format!("the Kubernetes API server returned {status}");
    KubeError::Status { code: status.as_u16(), message }
}
