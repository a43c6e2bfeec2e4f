//! A client for the KV endpoints of Consul's API.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, Uri};
use serde::{Deserialize, Serialize};
use serde_json::json;
use synod_datadir::access::{ClusterAccess, is_loopback_url, read_password};
use synod_http_client::OriginClient;
use synod_operation::{Failure, FailureKind};

const TIMEOUT: Duration = Duration::from_secs(120);
const MAX_RESPONSE_BYTES: usize = 1 << 30;

/// The address and credentials of a server with Consul's API.
pub struct ConsulEndpoint {
    pub url: String,
    pub access: ClusterAccess,
    pub token_file: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    pub(super) key: String,
    /// In base64.
    pub(super) value: Option<String>,
    pub(super) flags: u64,
    pub(super) modify_index: u64,
    #[serde(default)]
    pub(super) session: String,
}

impl Entry {
    pub(super) fn content(&self) -> (&str, u64) {
        (self.value.as_deref().unwrap_or_default(), self.flags)
    }
}

pub(super) type Entries = BTreeMap<String, Entry>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Verb {
    Cas,
    DeleteCas,
}

/// A write that succeeds only if the key still has `index`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Write<'a> {
    pub(super) verb: Verb,
    pub(super) key: &'a str,
    pub(super) value: &'a str,
    pub(super) flags: u64,
    pub(super) index: u64,
}

pub(super) struct KvClient {
    pub(super) url: String,
    http: OriginClient,
    token: Option<String>,
    /// `--source` or `--to`, with which this endpoint's flags start.
    flag: &'static str,
}

impl KvClient {
    pub(super) fn new(endpoint: &ConsulEndpoint, flag: &'static str) -> Result<Self> {
        let usage = |message| Failure::new(FailureKind::Usage, message);
        let plain = if flag == "--to" { "http" } else { "consul" };
        let invalid = || {
            usage(format!(
                "invalid address `{}`; write {plain}://HOST:PORT, or {plain}s:// for TLS",
                endpoint.url
            ))
        };
        let uri: Uri = endpoint.url.parse().map_err(|_| invalid())?;
        let tls = endpoint.access.tls(&["http/1.1"])?;
        let scheme = match uri.scheme_str() {
            Some("consul" | "http") if tls.is_none() => "http",
            Some("consul" | "http" | "consuls" | "https") => "https",
            _ => bail!(invalid()),
        };
        let (Some(host), Some(port), "/", None) =
            (uri.host(), uri.port_u16(), uri.path(), uri.query())
        else {
            bail!(invalid());
        };
        let url = format!("{scheme}://{host}:{port}");
        if endpoint.token_file.is_some() && scheme == "http" && !is_loopback_url(&url) {
            bail!(usage(format!(
                "refusing to send a token to {url} unencrypted; add {flag}-cacert"
            )));
        }
        let token = endpoint.token_file.as_deref().map(read_password).transpose()?;
        Ok(Self { http: OriginClient::new(url.parse()?, tls), url, token, flag })
    }

    /// Reads all keys under `prefix` at one index.
    pub(super) async fn list(&self, prefix: &str) -> Result<Entries> {
        let Self { url, flag, .. } = self;
        let response = self
            .send(Method::GET, &format!("{}?recurse&consistent", key_path(prefix)), Vec::new())
            .await?;
        if response
            .headers()
            .get("x-consul-results-filtered-by-acls")
            .is_some_and(|value| value == "true")
        {
            let message = format!(
                "ACLs hide some keys of {url}; use another {flag}-token-file or a narrower --prefix"
            );
            bail!(Failure::new(FailureKind::Denied, message));
        }
        if response.status() == StatusCode::NOT_FOUND {
            if !response.headers().contains_key("x-consul-index") {
                bail!(
                    "{url} does not serve Consul's API; Synod serves it at its --listen-consul address"
                );
            }
            return Ok(Entries::new());
        }
        let entries: Vec<Entry> = serde_json::from_slice(&self.body_of(response)?)
            .with_context(|| format!("{url} did not return a list of keys"))?;
        Ok(entries.into_iter().map(|entry| (entry.key.clone(), entry)).collect())
    }

    pub(super) async fn write(&self, batch: &[Write<'_>]) -> Result<()> {
        let (path, body) = match batch {
            // The largest values exceed the size limit of a transaction, which carries them in base64.
            [Write { verb: Verb::Cas, key, value, flags, index }] => (
                format!("{}?cas={index}&flags={flags}", key_path(key)),
                BASE64_STANDARD.decode(value)?,
            ),
            _ => {
                let operations: Vec<_> = batch.iter().map(|write| json!({ "KV": write })).collect();
                ("/v1/txn".to_owned(), serde_json::to_vec(&operations)?)
            }
        };
        if self.body_of(self.send(Method::PUT, &path, body).await?)?.trim_ascii() == b"false" {
            bail!(Failure::new(
                FailureKind::Conflict,
                format!("another client changed the key in {}", self.url)
            ));
        }
        Ok(())
    }

    async fn send(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Response<Bytes>> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(token) = &self.token {
            request = request.header("x-consul-token", token);
        }
        let request =
            request.body(body.into()).context("the token or key cannot be sent over HTTP")?;
        let (kind, reason) = match tokio::time::timeout(
            TIMEOUT,
            self.http.send(request, MAX_RESPONSE_BYTES),
        )
        .await
        {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => (FailureKind::Unreachable, error.to_string()),
            Err(_) => (FailureKind::TimedOut, format!("no response in {TIMEOUT:?}")),
        };
        bail!(Failure::new(kind, format!("the request to {} failed: {reason}", self.url)))
    }

    fn body_of(&self, response: Response<Bytes>) -> Result<Bytes> {
        let status = response.status();
        let (kind, hint) = match status {
            StatusCode::OK => return Ok(response.into_body()),
            StatusCode::FORBIDDEN => {
                (FailureKind::Denied, format!("; check {}-token-file", self.flag))
            }
            StatusCode::CONFLICT => (FailureKind::Conflict, String::new()),
            _ => (FailureKind::Failed, String::new()),
        };
        let text = String::from_utf8_lossy(response.body()).replace(char::is_control, " ");
        bail!(Failure::new(
            kind,
            format!("{} returned {status}: {:.300}{hint}", self.url, text.trim())
        ))
    }
}

fn key_path(key: &str) -> String {
    let escaped: String = form_urlencoded::byte_serialize(key.as_bytes()).collect();
    format!("/v1/kv/{}", escaped.replace('+', "%20").replace("%2F", "/"))
}
