//! Configuration of the etcd-compatible API server.

use std::time::Duration;

use synod_serve::ConnectionMetrics;

use crate::ExtraMetrics;

#[derive(Clone, Debug)]
pub struct EtcdFrontOptions {
    /// The keyspace exposed as the etcd cluster's data.
    pub keyspace: String,
    /// The quota of a newly created keyspace, or 0 for no limit. An existing keyspace keeps its
    /// quota.
    pub quota_bytes: u64,
    /// The etcd version reported to clients, which enable features by it. Kubernetes needs 3.4.31
    /// or newer, excluding 3.5.0 to 3.5.12.
    pub version: String,
    /// The size limit of a request.
    pub request_bytes_max: usize,
    /// The maximum number of compares or operations in one list of a transaction.
    pub txn_ops_max: usize,
    /// The minimum lease TTL. Shorter TTLs are raised to it.
    pub lease_ttl_min: Duration,
    /// The interval of progress notifications to idle watchers that requested them. Up to 10% of
    /// jitter is added.
    pub progress_interval: Duration,
    /// The time without a leader after which streams that require one fail.
    pub leaderless_max: Duration,
    /// The lifetime of a token after it was issued or last used.
    pub token_ttl: Duration,
    /// The idle time before a gRPC client is pinged. `None` disables pings.
    pub ping_interval: Option<Duration>,
    /// The time to wait for a ping's ack before closing the connection and cancelling its calls.
    pub ping_timeout: Duration,
    /// This machine's host names. To prevent DNS rebinding, the host of a request on loopback must
    /// be one of these, `localhost` or an IP address. gRPC is exempt, because web pages cannot send
    /// it.
    pub host_names: Vec<String>,
    /// The process's connection metrics, included in `/metrics`.
    pub connections: ConnectionMetrics,
    pub extra_metrics: ExtraMetrics,
}

impl EtcdFrontOptions {
    /// Returns the minimum version of all members: `version` with a patch number of 0.
    pub(crate) fn cluster_version(&self) -> String {
        let major_minor =
            self.version.rsplit_once('.').map_or(&*self.version, |(major_minor, _)| major_minor);
        format!("{major_minor}.0")
    }
}

impl Default for EtcdFrontOptions {
    fn default() -> Self {
        Self {
            keyspace: "etcd".into(),
            quota_bytes: 2 << 30,
            version: "3.6.14".into(),
            request_bytes_max: 3 << 19,
            txn_ops_max: 128,
            lease_ttl_min: Duration::from_secs(2),
            progress_interval: Duration::from_secs(600),
            leaderless_max: Duration::from_secs(3),
            token_ttl: Duration::from_secs(300),
            ping_interval: Some(Duration::from_secs(2 * 60 * 60)),
            ping_timeout: Duration::from_secs(20),
            host_names: Vec::new(),
            connections: ConnectionMetrics::default(),
            extra_metrics: ExtraMetrics::default(),
        }
    }
}
