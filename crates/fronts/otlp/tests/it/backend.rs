//! A test backend that records requests and returns scripted responses.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use prost::Message;
use synod_otlp::{Forwarder, OtlpBackend, OtlpEndpoint};
use synod_otlp_proto::collector::trace::v1::ExportTraceServiceRequest;
use synod_task::Tasks;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// A status and headers.
pub(crate) type ScriptedResponse = (u16, &'static [(&'static str, &'static str)]);

pub(crate) struct RecordingBackend {
    pub(crate) address: SocketAddr,
    requests: UnboundedReceiver<Request<Bytes>>,
}

impl RecordingBackend {
    /// Starts a backend that returns `responses` in order, and then 200.
    pub(crate) async fn start(responses: &[ScriptedResponse]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, requests) = unbounded_channel();
        let responses = Arc::new(Mutex::new(responses.iter().rev().copied().collect::<Vec<_>>()));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (sender, responses) = (sender.clone(), Arc::clone(&responses));
                let response = move |request: Request<Incoming>| {
                    let (sender, responses) = (sender.clone(), Arc::clone(&responses));
                    async move {
                        let (head, body) = request.into_parts();
                        let body = body.collect().await?.to_bytes();
                        let _ = sender.send(Request::from_parts(head, body));
                        let (status, headers) =
                            responses.lock().unwrap().pop().unwrap_or((200, &[]));
                        let response = Response::builder().status(status);
                        let response = headers
                            .iter()
                            .fold(response, |all, (name, value)| all.header(*name, *value));
                        Ok::<_, hyper::Error>(response.body(Full::<Bytes>::default()).unwrap())
                    }
                };
                let serve = http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service_fn(response));
                tokio::spawn(serve);
            }
        });
        Self { address, requests }
    }

    pub(crate) fn forwarder(&self, tasks: &Tasks) -> Forwarder {
        let url = format!("http://{}/some/where/", self.address);
        let endpoint = OtlpEndpoint::parse(&url, "api-key=a%20secret, x=1").unwrap();
        Forwarder::start(&OtlpBackend::new(endpoint, None, tasks), tasks)
    }

    pub(crate) async fn next(&mut self) -> Request<Bytes> {
        let timeout = std::time::Duration::from_secs(30);
        tokio::time::timeout(timeout, self.requests.recv())
            .await
            .expect("a request arrives in time")
            .unwrap()
    }

    /// Returns the resource attributes and span names of the next request.
    pub(crate) async fn spans(&mut self) -> (Vec<String>, Vec<String>) {
        let request = self.next().await;
        assert_eq!(request.uri().path(), "/some/where/v1/traces");
        let all = ExportTraceServiceRequest::decode(request.into_body()).unwrap().resource_spans;
        let resource = all[0].resource.clone().unwrap_or_default();
        let attributes = resource.attributes.into_iter().map(|attribute| {
            let value = attribute.value.and_then(|value| value.value);
            format!("{}={}", attribute.key, value.map(text).unwrap_or_default())
        });
        let scopes = all.into_iter().flat_map(|resource| resource.scope_spans);
        let names = scopes.flat_map(|scope| scope.spans).map(|span| span.name).collect();
        (attributes.collect(), names)
    }
}

fn text(value: synod_otlp_proto::common::v1::any_value::Value) -> String {
    use synod_otlp_proto::common::v1::any_value::Value;
    match value {
        Value::StringValue(text) => text,
        other => format!("{other:?}"),
    }
}
