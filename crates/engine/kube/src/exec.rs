//! Runs a command in a container, with the protocol `v5.channel.k8s.io`.
//!
//! `kube`'s own `exec` reads and writes in one loop, so input that a command has not read yet would
//! block its output.

use std::future::ready;
use std::pin::Pin;

use futures_util::stream::BoxStream;
use futures_util::{Sink, SinkExt, StreamExt};
use http::Request;
use serde_json::{Value, json};
use synod_k8s::ObjectKind;

use crate::client::with_query;
use crate::{KubeClient, KubeError, KubeFuture};

// The first byte of each message.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;
const CLOSE: u8 = 255;

pub struct PodCommand {
    pub input: PodInput,
    /// Ends without [`PodOutput::Exit`] if the connection breaks.
    pub output: BoxStream<'static, PodOutput>,
}

pub struct PodInput(Pin<Box<dyn Sink<Vec<u8>, Error = KubeError> + Send>>);

#[derive(Debug, PartialEq, Eq)]
pub enum PodOutput {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// The exit code, or the reason why there is none.
    Exit(Result<u8, String>),
}

impl KubeClient {
    /// Starts `command` in a container. It keeps running if the connection closes.
    #[must_use]
    pub fn exec(
        &self,
        pod: &str,
        container: &str,
        command: &[&str],
        has_terminal: bool,
    ) -> KubeFuture<'_, PodCommand> {
        let mut query = vec![("container", container)];
        let streams = ["stdin", "stdout", if has_terminal { "tty" } else { "stderr" }];
        query.extend(streams.map(|stream| (stream, "true")));
        query.extend(command.iter().map(|word| ("command", *word)));
        let path = format!("{}/{pod}/exec", self.collection_path(ObjectKind::Pod));
        let request = Request::get(with_query(&path, &query)).body(Vec::new());
        Box::pin(async move {
            let request = request
                .map_err(|error| KubeError::Status { code: 414, message: error.to_string() })?;
            let (input, output) = self.inner.connect(request).await?.into_stream().split();
            let input = input
                .sink_map_err(|error| KubeError::transport(&error))
                .with(|message: Vec<u8>| ready(Ok(message.into())));
            let output = output.scan((), |(), message| ready(message.ok())).filter_map(|message| {
                ready(if message.is_binary() { decode(&message.into_data()) } else { None })
            });
            Ok(PodCommand { input: PodInput(Box::pin(input)), output: output.boxed() })
        })
    }
}

impl PodInput {
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), KubeError> {
        self.send(STDIN, bytes).await
    }

    pub async fn close(&mut self) -> Result<(), KubeError> {
        self.send(CLOSE, &[STDIN]).await
    }

    pub async fn resize(&mut self, columns: u16, rows: u16) -> Result<(), KubeError> {
        let size = json!({"Width": columns, "Height": rows}).to_string();
        self.send(RESIZE, size.as_bytes()).await
    }

    async fn send(&mut self, channel: u8, payload: &[u8]) -> Result<(), KubeError> {
        self.0.send([&[channel], payload].concat()).await
    }
}

fn decode(message: &[u8]) -> Option<PodOutput> {
    match message.split_first().filter(|(_, payload)| !payload.is_empty())? {
        (&STDOUT, bytes) => Some(PodOutput::Stdout(bytes.to_vec())),
        (&STDERR, bytes) => Some(PodOutput::Stderr(bytes.to_vec())),
        (&STATUS, json) => Some(PodOutput::Exit(exit_code(&serde_json::from_slice(json).ok()?))),
        _ => None,
    }
}

fn exit_code(status: &Value) -> Result<u8, String> {
    if status["status"] == "Success" {
        return Ok(0);
    }
    let mut causes = status["details"]["causes"].as_array().into_iter().flatten();
    let cause = causes.find(|cause| cause["reason"] == "ExitCode");
    let code = cause.and_then(|cause| cause["message"].as_str()?.parse().ok());
    code.ok_or_else(|| status["message"].as_str().unwrap_or("no exit code").to_owned())
}
