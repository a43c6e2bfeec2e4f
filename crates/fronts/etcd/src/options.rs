//! What a front is made with.

use std::time::Duration;

use synod_serve::ConnectionMetrics;

/// Bounds and names of a front.
#[derive(Clone, Debug)]
pub struct EtcdFrontOptions {
    /// The keyspace shown as the etcd cluster's data.
    pub keyspace: String,
    /// Bytes that the keyspace may hold when it is made; 0 for no limit. One that exists keeps its own.
    pub quota_bytes: u64,
    /// The version told to clients. They switch features by it: Kubernetes wants 3.4.31 or newer,
    /// and none of 3.5.0 to 3.5.12.
    pub version: String,
    /// Bytes that one request may have.
    pub request_bytes_max: usize,
    /// The most compares or operations in one list of a transaction.
    pub txn_ops_max: usize,
    /// The shortest time to live of a lease; shorter ones are lengthened.
    pub lease_ttl_min: Duration,
    /// How often a watcher without events is told that it missed none, if it asked for that. Up to
    /// a tenth is added, so that not all are told at once.
    pub progress_interval: Duration,
    /// How long streams that require a leader go on without one.
    pub leaderless_max: Duration,
    /// How long a token is good after it was given out or last used.
    pub token_ttl: Duration,
    /// How long a gRPC client may be silent before it is asked whether it is still there; `None` for ever.
    pub ping_interval: Option<Duration>,
    /// How long it may take to answer that before its connection is closed, and its calls with it.
    pub ping_timeout: Duration,
    /// How clients elsewhere know this machine. On loopback, requests must name one of these,
    /// `localhost` or an address as their host, because a web page can give this machine a name of its
    /// own. gRPC is out of reach of such pages, and not asked.
    pub names: Vec<String>,
    /// The connections of this process, which `/metrics` tells.
    pub connections: ConnectionMetrics,
}

impl EtcdFrontOptions {
    /// The version that all members have at least: this one without its last part.
    pub(crate) fn cluster_version(&self) -> String {
        let minor = self.version.rsplit_once('.').map_or(&*self.version, |(minor, _)| minor);
        format!("{minor}.0")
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
            names: Vec::new(),
            connections: ConnectionMetrics::default(),
        }
    }
}
