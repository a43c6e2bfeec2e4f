//! Connects to a cluster's servers with an access token.
//!
//! The client changes servers only when it cannot connect, so no request is sent twice.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use synod_api::LoginInfo;
use synod_crypto::{AccessToken, pinned_client_config};
use synod_http_client::{ByteStream, ClientBody, connect_tls, read_body, send_once};
use synod_kube::KubeLocation;
use synod_operation::{Failure, FailureKind, kind_of};
use synod_sys::file::{Durability, replace};
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;

use crate::tunnel::KubeTunnel;
use crate::{AdminClient, CONNECT_TIMEOUT, KEEPALIVE_IDLE, tls_error};

const LOGIN_INFO_BYTES_MAX: usize = 1 << 20;
/// A forwarded connection passes the API server, the kubelet and the container runtime.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct RemoteCluster {
    token: AccessToken,
    tls: Arc<ClientConfig>,
    /// A cache of the servers' addresses, which may have changed since the token was created.
    servers_file: PathBuf,
    selected: Mutex<Option<String>>,
    /// If set, the servers' addresses are the names of Pods.
    pub(crate) tunnel: Option<KubeTunnel>,
}

impl RemoteCluster {
    pub(crate) fn new(token: AccessToken, servers_file: PathBuf) -> Result<Self> {
        let tls = pinned_client_config(token.ca_digest)?;
        let tunnel = KubeLocation::from_servers(&token.servers).map(KubeTunnel::new);
        Ok(Self { token, tls, servers_file, selected: Mutex::default(), tunnel })
    }

    pub(crate) async fn send(&self, request: Request<ClientBody>) -> Result<Response<Incoming>> {
        let (address, stream) = self.connect_any().await?;
        self.send_on(&address, stream, request).await
    }

    async fn connect_any(&self) -> Result<(String, Box<dyn ByteStream>)> {
        let selected = self.selected.lock().await.clone();
        if let Some(address) = selected
            && let Ok(stream) = self.connect(&address).await
        {
            return Ok((address, stream));
        }
        let address = self.select().await?;
        *self.selected.lock().await = Some(address.clone());
        let stream = self.connect(&address).await?;
        Ok((address, stream))
    }

    /// Returns the first server that responds and knows a leader, or else any that responds.
    async fn select(&self) -> Result<String> {
        let cached = fs::read_to_string(&self.servers_file).unwrap_or_default();
        let addresses: BTreeSet<String> = match &self.tunnel {
            Some(tunnel) => tunnel.servers().await?.into_iter().collect(),
            None => cached.lines().map(str::to_owned).chain(self.token.servers.clone()).collect(),
        };
        let mut probes: FuturesUnordered<_> = addresses
            .into_iter()
            .map(|address| async move { (self.probe(&address).await, address) })
            .collect();
        let (mut leaderless, mut reasons) = (None, String::new());
        while let Some((result, address)) = probes.next().await {
            match result {
                Ok(info) if info.has_leader => {
                    self.cache_servers(&cached, &info.servers.join("\n"));
                    return Ok(address);
                }
                Ok(_) => leaderless = Some(address),
                Err(error) if kind_of(&error) == FailureKind::Denied => return Err(error),
                Err(error) => reasons += &format!("\n  {error:#}"),
            }
        }
        let message = format!("no server of the cluster is reachable [SYN-0005]:{reasons}");
        leaderless.ok_or_else(|| Failure::new(FailureKind::Unreachable, message).into())
    }

    fn cache_servers(&self, cached: &str, current: &str) {
        if cached != current {
            // Without the cache, the token's addresses still work.
            let _ = replace(&self.servers_file, current.as_bytes(), Durability::Durable);
        }
    }

    async fn probe(&self, address: &str) -> Result<LoginInfo> {
        let stream = self.connect(address).await?;
        let exchange = async {
            let request = Request::get("/v1/login").body(ClientBody::empty())?;
            let response = self.send_on(address, stream, request).await?;
            let body = AdminClient::check_status(response).await?.into_body();
            Ok(serde_json::from_slice(&read_body(body, LOGIN_INFO_BYTES_MAX).await?)?)
        };
        let result = timeout(CONNECT_TIMEOUT, exchange).await;
        result.with_context(|| format!("{address} did not respond"))?
    }

    async fn connect(&self, address: &str) -> Result<Box<dyn ByteStream>, Failure> {
        let failure = |error: io::Error| {
            Failure::gone(match tls_error(&error) {
                Some(reason) => format!("{address} is not a server of this cluster ({reason})"),
                None if self.tunnel.is_some() && error.kind() == io::ErrorKind::UnexpectedEof => {
                    format!("the Pod {address} does not listen; see its `kubectl logs`")
                }
                None => format!("cannot connect to {address} ({error})"),
            })
        };
        let open = async {
            let stream = match &self.tunnel {
                Some(tunnel) => tunnel.connect(address).await?,
                None => dial(address).await.map_err(failure)?,
            };
            connect_tls(stream, "server.synod", Arc::clone(&self.tls)).await.map_err(failure)
        };
        let limit = if self.tunnel.is_some() { TUNNEL_TIMEOUT } else { CONNECT_TIMEOUT };
        timeout(limit, open).await.map_err(|late| failure(late.into()))?
    }

    async fn send_on(
        &self,
        address: &str,
        stream: Box<dyn ByteStream>,
        mut request: Request<ClientBody>,
    ) -> Result<Response<Incoming>> {
        let mut bearer = HeaderValue::try_from(format!("Bearer {}", self.token))?;
        bearer.set_sensitive(true);
        request.headers_mut().insert(AUTHORIZATION, bearer);
        request.headers_mut().entry(HOST).or_insert(HeaderValue::from_static("localhost"));
        send_once(stream, request).await.map_err(|error| {
            let message = format!(
                "the connection to the server {address} closed ({error}); the request may or may \
                 not have taken effect [SYN-0005]"
            );
            Failure::gone(message).into()
        })
    }
}

async fn dial(address: &str) -> io::Result<Box<dyn ByteStream>> {
    let socket = synod_dial::connect(address).await?;
    socket.set_nodelay(true)?;
    synod_sys::socket::keep_alive(&socket, KEEPALIVE_IDLE)?;
    Ok(Box::new(socket))
}
