//! Starts the components that replace a server's control loop on Kubernetes.

use std::sync::Arc;

use anyhow::Result;
use synod_deploy::Deployer;
use synod_enroll::pod::{maintain_records, maintain_tokens, report_readiness};
use synod_jobs::ControlLoopOptions;
use synod_k8s::{INSTALLATION_KEY, Installation};
use synod_kube::KubeClient;
use synod_store::{Op, Put, SYNOD, Txn};
use synod_sys::clock::now_ms;
use synod_task::TaskKind;
use synod_workloads::{LoopMetrics, WorkloadLoop};

use super::StartContext;

/// A server's access to its namespace.
pub(super) struct KubeServer {
    pub(super) client: KubeClient,
    pub(super) installation: Installation,
    pub(super) metrics: Arc<LoopMetrics>,
}

impl KubeServer {
    /// Returns `None` outside Kubernetes. Call it first, because data planes read the installation
    /// from the store.
    pub(super) async fn open(context: &StartContext<'_>) -> Result<Option<Self>> {
        let Some(pod) = &context.options.kubernetes else { return Ok(None) };
        let put = Put::new(SYNOD, INSTALLATION_KEY, serde_json::to_vec(&pod.installation)?);
        context.store_handle.store.txn(Txn::new(vec![Op::Put(put)])).await?;
        Ok(Some(Self {
            client: KubeClient::in_cluster()?,
            installation: pod.installation.clone(),
            metrics: Arc::default(),
        }))
    }

    fn start_membership(&self, context: &StartContext<'_>, deployer: &Deployer) {
        let (handle, tasks) = (context.store_handle, &context.front_tasks);
        let Some(peers) = &handle.peers else { return };
        let (ca_digest, listen) =
            (peers.identity().credentials.ca_digest(), peers.identity().settings.listen);
        let tokens = maintain_tokens(self.client.clone(), deployer.control().clone(), ca_digest);
        tasks.spawn(TaskKind::long_running("join-tokens"), tokens);
        let records =
            maintain_records(self.client.clone(), handle.store.clone(), handle.cluster.clone());
        tasks.spawn(TaskKind::long_running("gateway-records"), records);
        let readiness = report_readiness(handle.cluster.clone(), handle.node.clone(), listen);
        tasks.spawn(TaskKind::long_running("readiness"), readiness);
    }

    pub(super) fn start(&self, context: &StartContext<'_>, deployer: &Deployer) {
        self.start_membership(context, deployer);
        let StartContext { store_handle, tasks, .. } = context;
        let workloads = WorkloadLoop {
            store: store_handle.store.clone(),
            configs: deployer.configs().clone(),
            secrets: deployer.secrets().clone(),
            kube: self.client.clone(),
            installation: self.installation.clone(),
            options: ControlLoopOptions::new(store_handle.node.as_str(), now_ms),
            metrics: self.metrics.clone(),
        };
        let cancelled = tasks.child();
        let run = workloads.run(Box::pin(async move { cancelled.cancelled().await }));
        tasks.spawn(TaskKind::long_running("jobs-loop").graceful(), run);
    }
}
