//! A parsed request.

use std::borrow::Cow;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION};
use http::{HeaderMap, Method, Request, StatusCode};
use serde::de::DeserializeOwned;
use synod_catalog::Caller;
use synod_checks::AgentInfo;
use synod_consul_policy::Authorizer;
use synod_store::Consistency;

use crate::error::ConsulError;
use crate::json;

/// It has no `Debug`, because it holds a token.
pub(crate) struct ConsulRequest {
    pub(crate) method: Method,
    /// The percent-decoded path, such as `/v1/kv/a/b`.
    full_path: String,
    query: Vec<(String, String)>,
    pub(crate) body: Bytes,
    /// Whether the `Accept` header names `text/plain`.
    pub(crate) accepts_text: bool,
    /// The token's secret.
    pub(crate) token: Option<String>,
    /// The token's rights when the request arrived.
    pub(crate) authorizer: Authorizer,
    /// The agent that the client is connected to.
    pub(crate) agent: Arc<AgentInfo>,
    pub(crate) caller: Caller,
    pub(crate) consistency: Consistency,
}

impl ConsulRequest {
    /// Parses a request. It has no rights until `authorizer` is set.
    pub(crate) fn parse(
        request: Request<Bytes>,
        agent: Arc<AgentInfo>,
        caller: Caller,
    ) -> Result<Self, ConsulError> {
        let (head, body) = request.into_parts();
        let query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
        let path = merge_key_slashes(&head.method, head.uri.path())?;
        let mut request = Self {
            method: head.method,
            full_path: decode_path(&path).ok_or_else(|| {
                ConsulError::bad_request("The path must be percent-encoded UTF-8; write % as %25")
            })?,
            query: query.into_owned().collect(),
            body,
            accepts_text: header(&head.headers, ACCEPT.as_str())
                .is_some_and(|types| types.contains("text/plain")),
            token: None,
            authorizer: Authorizer::deny_all(),
            agent,
            caller,
            consistency: Consistency::Linearizable,
        };
        request.token =
            request.param("token").or_else(|| header_token(&head.headers)).map(Into::into);
        if let Some(mode) = ["stale", "cached"].into_iter().find(|mode| request.has(mode)) {
            if request.has("consistent") {
                let message =
                    format!("Cannot specify ?{mode} with ?consistent, conflicting semantics.");
                return Err(ConsulError::bad_request(message));
            }
            // A linearizable read meets any bound on staleness.
            if !request.has("max_stale") {
                request.consistency = Consistency::Serializable;
            }
        }
        request.check_scope(&head.headers)?;
        Ok(request)
    }

    /// Refuses namespaces, partitions and peers. Ignoring them would mix the data of several tenants.
    fn check_scope(&self, headers: &HeaderMap) -> Result<(), ConsulError> {
        for (name, header_name) in
            [("ns", "x-consul-namespace"), ("partition", "x-consul-partition")]
        {
            let scope = self.param(name).or_else(|| header(headers, header_name));
            if let Some(scope) = scope.filter(|scope| *scope != "default") {
                return Err(ConsulError::unsupported(&format!(
                    "namespaces or partitions ({name}={scope:?})"
                )));
            }
        }
        match ["peer", "sameness-group", "sg", "segment"]
            .into_iter()
            .find(|name| self.param(name).is_some_and(|value| value != "_all"))
        {
            Some(name) => Err(ConsulError::unsupported(&format!("the query parameter {name:?}"))),
            None => Ok(()),
        }
    }

    /// Returns the segment after `/v1/`, such as `kv`.
    pub(crate) fn section(&self) -> &str {
        self.split_path().0
    }

    /// Returns the path after the section: `a/b` for `/v1/kv/a/b`.
    pub(crate) fn path(&self) -> &str {
        self.split_path().1
    }

    /// Splits [`path`](Self::path) at its first slash.
    pub(crate) fn route(&self) -> (&str, &str) {
        split_segment(self.path())
    }

    fn split_path(&self) -> (&str, &str) {
        split_segment(self.full_path.strip_prefix("/v1/").unwrap_or_default())
    }

    /// Returns whether the query has the parameter, with or without a value.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.params(name).next().is_some()
    }

    /// Returns the parameter's first value, unless it is empty.
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        self.params(name).next().filter(|value| !value.is_empty())
    }

    pub(crate) fn params<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Parses a parameter. An empty value is parsed too, so that `?cas=` is an error.
    pub(crate) fn parsed<T: FromStr>(&self, name: &str) -> Result<Option<T>, ConsulError> {
        let parse = |value: &str| value.parse().map_err(|_| invalid_param(name, value));
        self.params(name).next().map(parse).transpose()
    }

    /// Parses a boolean parameter. Without a value, it is true.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, ConsulError> {
        match self.params(name).next() {
            Some("" | "1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(true),
            None | Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(false),
            Some(value) => Err(invalid_param(name, value)),
        }
    }

    /// Returns whether the request may be served from local state.
    pub(crate) fn is_stale(&self) -> bool {
        self.consistency != Consistency::Linearizable
    }

    /// Decodes the body with [`json::decode`].
    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, ConsulError> {
        json::decode(&self.body)
            .map_err(|error| ConsulError::bad_request(format!("Request decode failed: {error}")))
    }

    pub(crate) fn require_method(&self, method: &Method) -> Result<(), ConsulError> {
        if self.method == method { Ok(()) } else { Err(self.method_not_allowed()) }
    }

    pub(crate) fn method_not_allowed(&self) -> ConsulError {
        ConsulError::new(
            StatusCode::METHOD_NOT_ALLOWED,
            format!("method {} not allowed", self.method),
        )
    }

    pub(crate) fn unknown_endpoint(&self) -> ConsulError {
        ConsulError::unsupported(&format!("the endpoint {:?}", self.full_path))
    }
}

fn invalid_param(name: &str, value: &str) -> ConsulError {
    ConsulError::bad_request(format!("Invalid value for ?{name}: {value:?}"))
}

fn split_segment(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok().filter(|value| !value.is_empty())
}

fn header_token(headers: &HeaderMap) -> Option<&str> {
    header(headers, "x-consul-token").or_else(|| {
        let (scheme, token) = header(headers, AUTHORIZATION.as_str())?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    })
}

/// Merges repeated slashes in a read of keys, as Consul does with a redirect. A write is refused,
/// because deleting the tree `a/$UNSET/` must not delete `a/`.
fn merge_key_slashes<'a>(method: &Method, path: &'a str) -> Result<Cow<'a, str>, ConsulError> {
    if !path.starts_with("/v1/kv/") || !path.contains("//") {
        return Ok(path.into());
    }
    if method != Method::GET {
        return Err(ConsulError::bad_request(
            "The key has a leading or repeated slash; remove it, or write it as %2F",
        ));
    }
    let segments = path.split_inclusive('/').filter(|segment| *segment != "/");
    Ok(std::iter::once("/").chain(segments).collect())
}

fn decode_path(path: &str) -> Option<String> {
    let mut decoded = Vec::with_capacity(path.len());
    let mut bytes = path.bytes();
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(if byte == b'%' {
            u8::try_from(digit()? * 16 + digit()?).ok()?
        } else {
            byte
        });
    }
    String::from_utf8(decoded).ok()
}
