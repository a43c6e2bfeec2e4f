//! The logs, checks and instances of a cluster's nodes, through a server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use anyhow::{Context, Result};
use http::header::{CONNECTION, UPGRADE};
use http::{Method, Request};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use synod_api::{NodeCheckParams, NodeChecks};
use synod_http_client::{ByteStream, ClientBody};
use synod_k8s::PodProblems;
use synod_logs::{ClusterLogs, LogEvent, LogFuture, LogQuery, LogSender, LoggedServices};
use tokio::time::timeout;

use super::{ResponseFuture, with_query};
use crate::{AdminClient, JsonLineStream, RESPONSE_TIMEOUT, percent_encode, response_timeout};

const LOGS_PATH: &str = "/v1/view/logs";
/// The server sends a heartbeat every second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

impl AdminClient {
    pub fn check_nodes(&self, params: &NodeCheckParams) -> ResponseFuture<'_, NodeChecks> {
        self.fetch(with_query("/v1/view/checks", params))
    }

    /// Returns the namespace of a daemon that runs on Kubernetes.
    pub async fn kube_namespace(&self) -> Result<Option<String>> {
        Ok(self.show_health().await?.info.kubernetes.map(|installation| installation.namespace))
    }

    /// Only for Kubernetes. The inner error is that of its API server.
    pub fn pod_problems(&self) -> ResponseFuture<'_, Result<PodProblems, String>> {
        self.fetch("/v1/view/pods".into())
    }

    pub fn instance_variables(
        &self,
        node: &str,
        target: &impl Serialize,
    ) -> ResponseFuture<'_, BTreeMap<String, String>> {
        self.with_body(Method::POST, format!("/v1/view/variables/{}", percent_encode(node)), target)
    }

    /// Opens a connection on which `node` runs one command.
    pub async fn connect_exec(&self, node: &str, protocol: &str) -> Result<Box<dyn ByteStream>> {
        let request = Request::post(format!("/v1/view/exec/{}", percent_encode(node)));
        let request = request.header(CONNECTION, "upgrade").header(UPGRADE, protocol);
        let response = timeout(RESPONSE_TIMEOUT, self.request(request.body(ClientBody::empty())?));
        let response = Self::check_status(response.await.map_err(|_| response_timeout())??).await?;
        Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
    }

    /// Returns the logs of all nodes. `warn` gets each message about a missing node once.
    pub fn cluster_logs(
        &self,
        warn: impl Fn(&str) + Send + Sync + 'static,
    ) -> Arc<dyn ClusterLogs> {
        Arc::new(ServerLogs {
            client: self.clone(),
            warn: Box::new(warn),
            warned: Mutex::default(),
        })
    }
}

struct ServerLogs {
    client: AdminClient,
    warn: Box<dyn Fn(&str) + Send + Sync>,
    warned: Mutex<BTreeSet<String>>,
}

impl ServerLogs {
    async fn forward(&self, query: LogQuery, sender: LogSender) -> Result<()> {
        let body = self.client.send(Method::POST, LOGS_PATH, Some(&query)).await?.into_body();
        let mut events = JsonLineStream { body, buffer: Vec::new(), consumed: 0 };
        loop {
            let event = timeout(SILENCE_TIMEOUT, events.next::<LogEvent>()).await;
            let Some(event) = event.context("the server stopped responding")?? else {
                return Ok(());
            };
            sender.send(Ok(event)).await?;
        }
    }
}

impl ClusterLogs for ServerLogs {
    fn services(&self) -> LogFuture<'_, LoggedServices> {
        Box::pin(async { self.client.fetch(LOGS_PATH.into()).await.map_err(io::Error::other) })
    }

    fn run(&self, query: LogQuery, sender: LogSender) -> LogFuture<'_, ()> {
        Box::pin(async { self.forward(query, sender).await.map_err(io::Error::other) })
    }

    fn report_missing(&self, message: &str) {
        if self.warned.lock().is_ok_and(|mut warned| warned.insert(message.to_owned())) {
            (self.warn)(message);
        }
    }
}

impl fmt::Debug for ServerLogs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerLogs").finish_non_exhaustive()
    }
}
