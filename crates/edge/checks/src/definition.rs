//! Check definitions. A check's status is in the catalog.

use std::net::IpAddr;
use std::time::Duration;

use http::uri::Authority;
use http::{HeaderName, HeaderValue, Method, Uri};
use serde::{Deserialize, Serialize};

/// Describes how the status of a check is determined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckDefinition {
    pub kind: CheckKind,
    /// The check's service is deregistered once the check has been critical for this long.
    pub deregister_after: Option<Duration>,
    pub output_bytes_max: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckKind {
    /// Follows the checks of a node and, unless `service_id` is empty, of one of its services.
    /// An empty `node` means the node of this check.
    Alias {
        node: String,
        service_id: String,
    },
    Probe(Box<Probe>),
    /// Becomes critical unless it is updated within this time.
    Ttl(Duration),
}

/// A periodic request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub target: ProbeTarget,
    pub interval: Duration,
    pub timeout: Duration,
    pub thresholds: Thresholds,
    /// The name to verify instead of the target's host.
    pub tls_server_name: Option<String>,
    pub tls_skip_verify: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProbeTarget {
    Grpc { address: String, service: String, tls: bool },
    Http(HttpTarget),
    Tcp { address: String, tls: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpTarget {
    pub url: String,
    pub method: String,
    pub headers: Vec<(String, String)>,
    pub body: String,
    pub follow_redirects: bool,
}

/// The numbers of consecutive results after which a probe has each status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thresholds {
    pub passing: u32,
    pub warning: u32,
    pub critical: u32,
}

/// The server that a probe connects to.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) tls: bool,
}

impl CheckKind {
    /// Returns the check's `Type` in Consul's API.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Alias { .. } => "alias",
            Self::Ttl(_) => "ttl",
            Self::Probe(probe) => match probe.target {
                ProbeTarget::Grpc { .. } => "grpc",
                ProbeTarget::Http(_) => "http",
                ProbeTarget::Tcp { .. } => "tcp",
            },
        }
    }

    /// Returns whether only the machine of the check's agent can reach the target.
    #[must_use]
    pub fn is_machine_local(&self) -> bool {
        let Self::Probe(probe) = self else { return false };
        probe.target.origin().is_ok_and(|origin| origin.is_machine_local())
    }
}

impl ProbeTarget {
    /// # Errors
    /// Fails if no request can be built for the target.
    pub fn validate(&self) -> Result<(), String> {
        if let Self::Http(HttpTarget { method, headers, .. }) = self {
            method.parse::<Method>().map_err(|_| format!("{method:?} is not an HTTP method"))?;
            for (name, value) in headers {
                if name.parse::<HeaderName>().is_err() || value.parse::<HeaderValue>().is_err() {
                    return Err(format!("header {name:?} has an invalid character"));
                }
            }
        }
        self.origin().map(drop)
    }

    pub(crate) fn origin(&self) -> Result<Origin, String> {
        match self {
            Self::Http(target) => parse_url(&target.url).map(|(_, origin)| origin),
            Self::Grpc { address, tls, .. } | Self::Tcp { address, tls } => (address.parse().ok())
                .and_then(|authority| Origin::new(&authority, None, *tls))
                .ok_or_else(|| format!("{address:?} is not an address; use host:port")),
        }
    }
}

impl Origin {
    fn new(authority: &Authority, default_port: Option<u16>, tls: bool) -> Option<Self> {
        let has_port = !authority.as_str().ends_with(authority.host());
        let port = authority.port_u16().or(default_port.filter(|_| !has_port))?;
        let host = authority.host().trim_matches(['[', ']']).to_ascii_lowercase();
        Some(Self { host: if host.is_empty() { "localhost".into() } else { host }, port, tls })
    }

    pub(crate) fn is_machine_local(&self) -> bool {
        match self.host.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
            Ok(ip) => ip.is_loopback() || ip.is_unspecified() || synod_netns::is_virtual(ip),
            Err(_) => self.host.trim_end_matches('.').rsplit('.').next() == Some("localhost"),
        }
    }
}

pub(crate) fn parse_url(url: &str) -> Result<(Uri, Origin), String> {
    let parsed = url.parse().ok().and_then(|uri: Uri| {
        let origin = match uri.scheme_str()? {
            "http" => Origin::new(uri.authority()?, Some(80), false),
            "https" => Origin::new(uri.authority()?, Some(443), true),
            _ => None,
        };
        Some((uri, origin?))
    });
    parsed.ok_or_else(|| {
        format!("{url:?} is not an http:// or https:// URL; percent-encode spaces and quotes")
    })
}
