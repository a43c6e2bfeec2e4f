//! Where the store is, and how it is reached.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use synod_dial::SharedEndpoints;
use synod_task::Tasks;
use tokio_rustls::rustls::ClientConfig;

/// How long a call waits for a connection: longer than an election and a restart take.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);
/// Members that are all away have no need of more callers.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Where the store is, and how it is reached.
#[derive(Clone, Debug)]
#[must_use]
pub struct RemoteOptions {
    /// Members as `host:port`, or `unix:PATH` for one on this machine. One at a time is used, and the next one when that fails.
    pub endpoints: SharedEndpoints,
    /// What protects the connection.
    pub security: RemoteSecurity,
    /// How long a call waits while no member can be reached.
    pub timeout: Duration,
    /// The longest pause before all members are tried again.
    pub backoff_max: Duration,
    /// Where the connection and watches run as tasks.
    pub tasks: Tasks,
}

impl RemoteOptions {
    /// The usual patience, no encryption, and a task tree of the client's own.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: SharedEndpoints::from_addresses(endpoints),
            security: RemoteSecurity::Plain,
            timeout: DEFAULT_TIMEOUT,
            backoff_max: BACKOFF_MAX,
            tasks: Tasks::new(),
        }
    }
}

/// What protects the connection.
#[derive(Clone)]
pub enum RemoteSecurity {
    /// Nothing: for loopback, and networks that are protected otherwise.
    Plain,
    /// TLS. The configuration says whom to trust, and who the client is.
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
