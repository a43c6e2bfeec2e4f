//! Client configuration.

use std::time::Duration;

use synod_crypto::ed25519::SigningKey;
use synod_pbft::EpochChain;
use synod_task::Tasks;

/// Longer than a few view changes take.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
#[must_use]
pub struct PbftClientOptions {
    /// The founding roster, and any later rosters that are known.
    pub epochs: EpochChain,
    /// A key that the roster lists.
    pub key: SigningKey,
    /// The time a call waits for f + 1 members to agree.
    pub timeout: Duration,
    /// The parent of the connection and watch tasks.
    pub tasks: Tasks,
}

impl PbftClientOptions {
    /// Creates options with the default timeout and a new task tree.
    pub fn new(epochs: EpochChain, key: SigningKey) -> Self {
        Self { epochs, key, timeout: DEFAULT_TIMEOUT, tasks: Tasks::new() }
    }
}
