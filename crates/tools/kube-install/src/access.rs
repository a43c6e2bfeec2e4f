//! Creates the first access token. A user who may run commands in a server's Pod has all its rights.

use anyhow::{Context, Result, bail};
use futures_util::StreamExt;
use synod_crypto::AccessToken;
use synod_kube::{KubeClient, PodOutput};
use synod_operation::{Failure, FailureKind};

use crate::objects::metadata;
use crate::pods::SERVER;
use crate::rollout::{is_ready, list_pods};

pub async fn create_admin_token(kube: &KubeClient, user: &str) -> Result<AccessToken> {
    let pods = list_pods(kube, SERVER).await?;
    let Some(pod) = pods.iter().find(|pod| is_ready(pod)).map(|pod| metadata(pod, "name")) else {
        let kind = if pods.is_empty() { FailureKind::NotFound } else { FailureKind::Unreachable };
        let message = format!(
            "no server is ready in the namespace {}; check --namespace and `kubectl get pods`",
            kube.namespace()
        );
        return Err(Failure::new(kind, message).into());
    };
    let words = ["/usr/local/bin/synod", "access", "add", "--role=admin", "--", user];
    let mut command = kube
        .exec(pod, synod_k8s::names::CONTAINER, &words, false)
        .await
        .with_context(|| format!("cannot run a command in {pod}"))?;
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    while let Some(output) = command.output.next().await {
        match output {
            PodOutput::Stdout(bytes) => stdout.extend(bytes),
            PodOutput::Stderr(bytes) => stderr.extend(bytes),
            PodOutput::Exit(Ok(0)) => return Ok(String::from_utf8_lossy(&stdout).parse()?),
            PodOutput::Exit(exit) => {
                let reason = exit.err().unwrap_or_else(|| String::from_utf8_lossy(&stderr).into());
                bail!(
                    "failed to create a token in {pod}: {}",
                    reason.trim().trim_start_matches("error: ")
                );
            }
        }
    }
    bail!(
        "the connection to {pod} broke, and a token named {user} may exist; run `synod kube login`"
    )
}
