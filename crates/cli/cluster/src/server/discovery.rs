//! The flags of `synod server` for Consul's API and DNS.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{ArgGroup, Args};
use synod_consul::{DEFAULT_DATACENTER, parse_datacenter};
use synod_operation::Failure;
use synod_server::config::{AclDefault, DiscoveryConfig, ListenAddress};

#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("discovery").multiple(true).conflicts_with("roster")))]
pub(super) struct DiscoveryArgs {
    /// The address on which to serve Consul's HTTP API, such as 127.0.0.1:8500 [default: off]
    ///
    /// With --client-cert it uses TLS, unless you write http://ADDRESS. Beyond loopback it needs TLS
    /// and `--consul-acl deny`.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', group = "discovery")]
    listen_consul: Vec<String>,

    /// The address on which to serve DNS for .consul and .synod, such as 127.0.0.1:8600 [default: off]
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', group = "discovery")]
    listen_dns: Vec<SocketAddr>,

    /// The datacenter's name in Consul's API and DNS; give every member the same [default: dc1]
    #[arg(long, value_name = "NAME", value_parser = parse_datacenter, requires = "discovery")]
    consul_datacenter: Option<String>,

    /// Check Consul's ACL tokens, and deny or allow what no rule covers; give every member the same
    /// value [default: off]
    #[arg(long, value_name = "POLICY", value_parser = ["deny", "allow"], requires = "discovery")]
    consul_acl: Option<String>,

    /// Accept the token in this file as a management token for Consul's API
    #[arg(long, value_name = "FILE", requires = "consul_acl")]
    consul_management_token_file: Option<PathBuf>,
}

impl DiscoveryArgs {
    pub(super) fn config(&self, has_certificate: bool) -> Result<Option<DiscoveryConfig>, Failure> {
        if self.listen_consul.is_empty() && self.listen_dns.is_empty() {
            return Ok(None);
        }
        let parse = |text: &String| {
            let mut listen = ListenAddress::parse(text)?;
            listen.is_tls |= has_certificate && !text.starts_with("http://");
            Ok(listen)
        };
        Ok(Some(DiscoveryConfig {
            listen_consul: self.listen_consul.iter().map(parse).collect::<Result<_, Failure>>()?,
            listen_dns: self.listen_dns.clone(),
            datacenter: self.consul_datacenter.as_deref().unwrap_or(DEFAULT_DATACENTER).to_owned(),
            acl: self.consul_acl.as_deref().map(|policy| match policy {
                "allow" => AclDefault::Allow,
                _ => AclDefault::Deny,
            }),
            management_token_file: self.consul_management_token_file.clone(),
        }))
    }
}
