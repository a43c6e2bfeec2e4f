//! An HTTP/2 transport for the generated gRPC clients.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::lease_client::LeaseClient;
use synod_etcd_proto::etcdserverpb::watch_client::WatchClient;
use tokio::net::TcpStream;
use tonic::body::Body;
use tonic::codegen::Service;

#[derive(Clone)]
pub(crate) struct BenchConnection(SendRequest<Body>);

impl BenchConnection {
    pub(crate) async fn open(address: &str) -> Self {
        Self::try_open(address).await.unwrap_or_else(|error| panic!("{address}: {error}"))
    }

    pub(crate) async fn try_open(address: &str) -> Result<Self, Box<dyn std::error::Error>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self(sender))
    }

    pub(crate) fn kv(&self) -> KvClient<Self> {
        KvClient::with_origin(self.clone(), origin())
    }

    pub(crate) fn lease(&self) -> LeaseClient<Self> {
        LeaseClient::with_origin(self.clone(), origin())
    }

    pub(crate) fn watch(&self) -> WatchClient<Self> {
        WatchClient::with_origin(self.clone(), origin())
    }
}

fn origin() -> http::Uri {
    http::Uri::from_static("http://127.0.0.1")
}

impl Service<http::Request<Body>> for BenchConnection {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, hyper::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}
