//! A backend for one test, which answers as it is told.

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
use synod_otlp::{Backend, Endpoint, Forwarder};
use synod_otlp_proto::collector::trace::v1::ExportTraceServiceRequest;
use synod_task::Tasks;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// A status, and what is said with it.
pub(crate) type Answer = (u16, &'static [(&'static str, &'static str)]);

pub(crate) struct Recorder {
    pub(crate) address: SocketAddr,
    came: UnboundedReceiver<Request<Bytes>>,
}

impl Recorder {
    /// Gives these answers, and then 200.
    pub(crate) async fn start(answers: &[Answer]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (send, came) = unbounded_channel();
        let answers = Arc::new(Mutex::new(answers.iter().rev().copied().collect::<Vec<_>>()));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (send, answers) = (send.clone(), Arc::clone(&answers));
                let answer = move |request: Request<Incoming>| {
                    let (send, answers) = (send.clone(), Arc::clone(&answers));
                    async move {
                        let (head, body) = request.into_parts();
                        let body = body.collect().await?.to_bytes();
                        let _ = send.send(Request::from_parts(head, body));
                        let (status, headers) = answers.lock().unwrap().pop().unwrap_or((200, &[]));
                        let answer = Response::builder().status(status);
                        let answer = headers
                            .iter()
                            .fold(answer, |all, (name, value)| all.header(*name, *value));
                        Ok::<_, hyper::Error>(answer.body(Full::<Bytes>::default()).unwrap())
                    }
                };
                let serve = http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service_fn(answer));
                tokio::spawn(serve);
            }
        });
        Self { address, came }
    }

    pub(crate) fn forwarder(&self, tasks: &Tasks) -> Forwarder {
        let url = format!("http://{}/some/where/", self.address);
        let endpoint = Endpoint::parse(&url, "api-key=a%20secret, x=1").unwrap();
        Forwarder::start(&Backend::new(endpoint, None, tasks), tasks)
    }

    pub(crate) async fn next(&mut self) -> Request<Bytes> {
        let patience = std::time::Duration::from_secs(30);
        tokio::time::timeout(patience, self.came.recv()).await.expect("it comes").unwrap()
    }

    /// The attributes of the resource of the next spans, and the names of these.
    pub(crate) async fn spans(&mut self) -> (Vec<String>, Vec<String>) {
        let request = self.next().await;
        assert_eq!(request.uri().path(), "/some/where/v1/traces");
        let all = ExportTraceServiceRequest::decode(request.into_body()).unwrap().resource_spans;
        let resource = all[0].resource.clone().unwrap_or_default();
        let attributes = resource.attributes.into_iter().map(|attribute| {
            let value = attribute.value.and_then(|value| value.value);
            format!("{}={}", attribute.key, value.map(text).unwrap_or_default())
        });
        let scopes = all.into_iter().flat_map(|one| one.scope_spans);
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
