//! What all instances of a node share.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_logs::SegmentLimits;
use synod_registry::{NodeLease, Registry};
use synod_shim::ShimLauncher;
use tokio::sync::watch;

use super::gateway_progress::GatewayProgress;
use super::ports::Ports;
use super::statuses::Statuses;
use crate::environment::AddressBook;
use crate::pass::Passes;
use crate::probe::Roster;
use crate::surroundings::KeptSurroundings;

/// From a failed write to the store to the next attempt.
pub(crate) const STORE_AGAIN: Duration = Duration::from_millis(200);

/// What all instances of a node share.
pub(crate) struct Context {
    pub(crate) node: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) logs: PathBuf,
    pub(crate) driver: ShimLauncher,
    pub(crate) registry: Registry,
    pub(crate) lease: Arc<NodeLease>,
    pub(crate) statuses: Arc<Statuses>,
    pub(crate) addresses: watch::Receiver<Arc<AddressBook>>,
    pub(crate) gateway: GatewayProgress,
    pub(crate) roster: Roster,
    pub(crate) surroundings: KeptSurroundings,
    pub(crate) log_limits: SegmentLimits,
    pub(crate) passes: Option<Passes>,
    pub(crate) ports: Arc<Ports>,
}
