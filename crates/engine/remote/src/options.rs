//! Client configuration.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use synod_dial::SharedEndpoints;
use synod_task::Tasks;
use tokio_rustls::rustls::ClientConfig;

/// Longer than an election plus a member restart, so that calls survive both.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);
/// Limits the reconnect rate while all members are down.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The endpoints and connection settings of a remote store.
#[derive(Clone, Debug)]
#[must_use]
pub struct RemoteOptions {
    /// Members as `host:port`, or `unix:PATH` for one on this machine. One at a time is used, and the next one when that fails.
    pub endpoints: SharedEndpoints,
    pub security: RemoteSecurity,
    /// The time a call waits while no member can be reached.
    pub timeout: Duration,
    /// The longest delay before all members are tried again.
    pub backoff_max: Duration,
    /// The time after which a silent or leaderless member is left for another one, if the default of
    /// about five seconds is too long.
    pub failover_timeout: Option<Duration>,
    /// The parent of the connection and watch tasks.
    pub tasks: Tasks,
}

impl RemoteOptions {
    /// Creates options with the default timeout, no encryption and a new task tree.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: SharedEndpoints::from_addresses(endpoints),
            security: RemoteSecurity::Plain,
            timeout: DEFAULT_TIMEOUT,
            backoff_max: BACKOFF_MAX,
            failover_timeout: None,
            tasks: Tasks::new(),
        }
    }
}

/// The transport security of the connection.
#[derive(Clone)]
pub enum RemoteSecurity {
    /// Plaintext, for loopback and otherwise protected networks.
    Plain,
    /// TLS, with the trusted CAs and the client certificate.
    Tls(Arc<ClientConfig>),
}

impl fmt::Debug for RemoteSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Plain => "Plain",
            Self::Tls(_) => "Tls",
        })
    }
}
