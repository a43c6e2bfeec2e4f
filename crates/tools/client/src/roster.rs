//! Reads a PBFT store's roster, and queries the status of its members.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use synod_operation::{Failure, FailureKind};
use synod_pbft::EpochChain;
use synod_pbft_client::PbftClusterStatus;

/// Short, because a member's status needs no quorum.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

pub fn read_roster(path: &Path) -> Result<EpochChain, Failure> {
    synod_pbft_client::read_roster(path)
        .map_err(|error| Failure::from_error(FailureKind::Usage, error))
}

pub async fn poll_members(epochs: EpochChain) -> PbftClusterStatus {
    synod_pbft_client::cluster_status(epochs, STATUS_TIMEOUT).await
}
