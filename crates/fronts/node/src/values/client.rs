//! Fetches values from the servers.

use std::io;

use axum::body::Bytes;
use http::Method;
use synod_agent::{EnvTable, ValueSource};
use synod_document::ConfigContent;
use synod_jobs::format::HasRepr;
use synod_peers::{PeerError, Peers};
use synod_placement::{ConfigBinding, Job};
use synod_task::BoxFuture;

/// A worker's [`ValueSource`].
pub struct WorkerValues(Peers);

impl WorkerValues {
    #[must_use]
    pub fn new(peers: Peers) -> Self {
        Self(peers)
    }

    async fn fetch(&self, object: String) -> io::Result<Bytes> {
        let path = format!("/v1/worker/{object}");
        self.0.call_server(Method::GET, &path, Bytes::new()).await.map_err(|error| match error {
            PeerError::Status { detail, .. } => io::Error::other(detail),
            error => io::Error::other(error),
        })
    }
}

impl ValueSource for WorkerValues {
    fn config<'a>(
        &'a self,
        binding: &'a ConfigBinding,
    ) -> BoxFuture<'a, io::Result<ConfigContent>> {
        Box::pin(async move {
            let ConfigBinding { app, name, version } = binding;
            let body = self.fetch(format!("configs/{app}/{name}/{version}")).await?;
            Ok(serde_json::from_slice(&body)?)
        })
    }

    fn secret<'a>(
        &'a self,
        app: &'a str,
        name: &'a str,
        version: u64,
    ) -> BoxFuture<'a, io::Result<Vec<u8>>> {
        Box::pin(async move {
            Ok(self.fetch(format!("secrets/{app}/{name}/{version}")).await?.to_vec())
        })
    }

    fn env<'a>(&'a self, job: &'a Job) -> BoxFuture<'a, io::Result<Option<EnvTable>>> {
        Box::pin(async move {
            if job.spec.env.is_empty() {
                return Ok(None);
            }
            let object = format!("env/{}/{}/{}", job.app, job.spec.name, job.version);
            let body = self.fetch(object).await?;
            Ok(Some(EnvTable::from_repr(serde_json::from_slice(&body)?)))
        })
    }
}
