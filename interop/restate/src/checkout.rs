//! The saga, and the service that it calls.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use restate_sdk::prelude::*;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket};

const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\n{\"id\":1}";

struct Checkout {
    client: reqwest::Client,
    service: SocketAddr,
}

#[service]
impl Checkout {
    #[handler]
    async fn three(
        &self,
        context: Context<'_>,
        input: Json<Value>,
    ) -> Result<Json<BTreeMap<String, Value>>, HandlerError> {
        let (input, mut responses) = (input.into_inner(), BTreeMap::new());
        for step in ["a", "b", "c"] {
            let body = json!({ "input": input, "steps": responses }).to_string();
            let call = || async move {
                let url = format!("http://{}/{step}", self.service);
                let response = self.client.post(url).body(body).send().await?.error_for_status()?;
                Ok(Json::from(serde_json::from_slice::<Value>(&response.bytes().await?)?))
            };
            let response = context.run(call).name(step).await?.into_inner();
            responses.insert(step.to_owned(), response);
        }
        Ok(Json::from(responses))
    }
}

/// Serves the saga and returns its address.
pub async fn serve(service: SocketAddr) -> SocketAddr {
    let listener = listen();
    let address = listener.local_addr().expect("a listener");
    let checkout = Checkout { client: reqwest::Client::new(), service };
    let server = HttpServer::new(Endpoint::builder().bind(checkout).build());
    tokio::spawn(server.serve(listener));
    address
}

/// Starts a service that responds 200 to every request.
pub async fn start_service() -> SocketAddr {
    let listener = listen();
    let address = listener.local_addr().expect("a listener");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut stream = BufReader::new(stream);
                while read_message(&mut stream).await.is_some() {
                    if stream.write_all(RESPONSE).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

/// Returns a listener with `TCP_NODELAY`, which its connections inherit.
fn listen() -> TcpListener {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_nodelay(true).expect("set TCP_NODELAY");
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
    socket.listen(1024).expect("a listener")
}

/// Reads an HTTP message framed by `Content-Length`, and returns its first line.
pub async fn read_message(stream: &mut (impl AsyncBufReadExt + Unpin)) -> Option<String> {
    let (mut head, mut len) = (String::new(), 0);
    loop {
        let begin = head.len();
        if stream.read_line(&mut head).await.ok()? == 0 {
            return None;
        }
        let line = head[begin..].to_ascii_lowercase();
        if let Some(text) = line.strip_prefix("content-length:") {
            len = text.trim().parse().ok()?;
        }
        if line == "\r\n" {
            break;
        }
    }
    stream.read_exact(&mut vec![0; len]).await.ok()?;
    head.lines().next().map(str::to_owned)
}
