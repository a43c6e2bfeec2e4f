//! The flags of `synod server` for ZooKeeper's protocol.

use clap::Args;
use synod_operation::Failure;
use synod_server::budgets::parse_quota;
use synod_server::config::{ListenAddress, ZooKeeperConfig, usage_error};
use synod_zookeeper_front::{DEFAULT_MAX_CONNECTIONS, ZooKeeperOptions, parse_super_digest};

#[derive(Clone, Debug, Args)]
pub(super) struct ZooKeeperArgs {
    /// The address on which to serve ZooKeeper's protocol, such as 127.0.0.1:2181 [default: off]
    ///
    /// With --client-cert it uses TLS, unless you write tcp://ADDRESS. Beyond loopback it needs TLS
    /// and --client-ca.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', conflicts_with = "roster")]
    listen_zookeeper: Vec<String>,

    /// The digest identity that bypasses ZooKeeper's ACLs, as in ZooKeeper's superDigest property
    #[arg(long, value_name = "USER:DIGEST", requires = "listen_zookeeper")]
    zookeeper_super_digest: Option<String>,

    /// Limit the size of ZooKeeper's tree, or `none` [default: the previous limit, else 2GiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_quota, requires = "listen_zookeeper")]
    zookeeper_quota: Option<u64>,

    /// Limit the ZooKeeper connections of one client address; 0 for no limit [default: 60]
    #[arg(long, value_name = "COUNT", requires = "listen_zookeeper")]
    zookeeper_max_connections: Option<u32>,
}

impl ZooKeeperArgs {
    pub(super) fn config(&self, has_certificate: bool) -> Result<Option<ZooKeeperConfig>, Failure> {
        if self.listen_zookeeper.is_empty() {
            return Ok(None);
        }
        let parse = |text: &String| match text.split_once("://") {
            Some(("tcp", address)) => ListenAddress::parse(address),
            Some(_) => Err(usage_error(format!(
                "--listen-zookeeper {text:?}: write 127.0.0.1:2181, or tcp://127.0.0.1:2181 for a \
                 listener without TLS"
            ))),
            None => {
                ListenAddress::parse(text).map(|it| ListenAddress { is_tls: has_certificate, ..it })
            }
        };
        let super_digest =
            self.zookeeper_super_digest.as_deref().map(parse_super_digest).transpose();
        let super_digest = super_digest
            .map_err(|form| usage_error(format!("--zookeeper-super-digest: {form}")))?;
        Ok(Some(ZooKeeperConfig {
            listen: self.listen_zookeeper.iter().map(parse).collect::<Result<_, _>>()?,
            options: ZooKeeperOptions {
                super_digest,
                max_connections: self.zookeeper_max_connections.unwrap_or(DEFAULT_MAX_CONNECTIONS),
            },
            quota_bytes: self.zookeeper_quota,
        }))
    }
}
