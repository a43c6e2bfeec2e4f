//! Sends each request on a new connection, to one process or to any server of a cluster.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result};
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use synod_crypto::AccessToken;
use synod_http_client::{ClientBody, send_once};
use synod_kube::KubeLocation;

use crate::remote::RemoteCluster;
use crate::{
    AdminClient, AdminEndpoint, RequestSpec, ResponseFuture, connection_lost, response_failure,
};

#[derive(Clone, Debug)]
pub(crate) enum AdminTransport {
    Direct(AdminEndpoint),
    Remote(Arc<RemoteCluster>),
}

impl fmt::Display for AdminTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct(endpoint) => endpoint.fmt(f),
            Self::Remote(_) => f.write_str("the cluster"),
        }
    }
}

impl AdminTransport {
    /// Sends a JSON request. The response may have an error status.
    pub(crate) async fn exchange(
        &self,
        spec: &RequestSpec<'_>,
        token: Option<&HeaderValue>,
    ) -> Result<Response<Incoming>> {
        let mut request = Request::builder()
            .method(spec.method.clone())
            .uri(spec.path)
            .header(CONTENT_TYPE, "application/json");
        if let Some(key) = spec.idempotency_key {
            request = request.header("idempotency-key", key);
        }
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, token.clone());
        }
        let request = request.body(ClientBody::Full(spec.body.clone()));
        self.send(request.context("failed to build the request")?).await
    }

    fn send(&self, mut request: Request<ClientBody>) -> ResponseFuture<'_, Response<Incoming>> {
        match self {
            Self::Direct(endpoint) => Box::pin(async move {
                let stream = endpoint.connect().await;
                let stream = stream.map_err(|error| endpoint.connect_failure(&error))?;
                request.headers_mut().entry(HOST).or_insert(endpoint.host().try_into()?);
                let response = send_once(stream, request).await;
                Ok(response.map_err(|error| endpoint.request_failure(error))?)
            }),
            Self::Remote(cluster) => Box::pin(cluster.send(request)),
        }
    }
}

impl AdminClient {
    /// Creates a client for the cluster of `token`. It caches the servers' addresses in
    /// `servers_file`.
    pub fn remote(token: AccessToken, servers_file: PathBuf) -> Result<Self> {
        let cluster = RemoteCluster::new(token, servers_file)?;
        Ok(Self::from_transport(AdminTransport::Remote(Arc::new(cluster))))
    }

    #[must_use]
    pub fn is_remote(&self) -> bool {
        matches!(self.endpoint, AdminTransport::Remote(_))
    }

    /// Returns the installation, if requests go through Kubernetes' API server.
    #[must_use]
    pub fn kube_location(&self) -> Option<&KubeLocation> {
        let AdminTransport::Remote(cluster) = &self.endpoint else { return None };
        cluster.tunnel.as_ref().map(|tunnel| &tunnel.location)
    }

    /// Sends `request`, whose URI is a path, and returns the response head with any status. The
    /// bodies may be streams, and the connection may be upgraded. Only connecting has a timeout.
    pub fn request(&self, request: Request<ClientBody>) -> ResponseFuture<'_, Response<Incoming>> {
        Box::pin(async move { self.selected().await?.endpoint.send(request).await })
    }

    /// Turns a response into a failure, unless it is successful or an upgrade.
    pub async fn check_status(response: Response<Incoming>) -> Result<Response<Incoming>> {
        let status = response.status();
        if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        let bytes = response.into_body().collect().await.map_err(connection_lost)?.to_bytes();
        Err(response_failure(status, &bytes).into())
    }
}
