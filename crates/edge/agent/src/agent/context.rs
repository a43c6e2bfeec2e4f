//! State shared by all instance tasks of a node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_logs::SegmentLimits;
use synod_registry::{NodeLease, Registry};
use synod_shim::ShimLauncher;
use tokio::sync::watch;

use super::gateway_progress::GatewayProgress;
use super::networks::Networks;
use super::ports::PortAllocator;
use super::quorum_check::QuorumCheck;
use super::status_queue::StatusQueue;
use crate::caller_env::EnvironmentStore;
use crate::environment::AddressBook;
use crate::probe::ProbeRegistry;
use crate::resolved_service::ProgramSource;
use crate::token::TokenRegistry;
use crate::values::ValueSource;

/// The delay before a failed store write is retried.
pub(crate) const STORE_RETRY_DELAY: Duration = Duration::from_millis(200);

pub(crate) struct AgentContext {
    pub(crate) node: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) logs_dir: PathBuf,
    pub(crate) shim_launcher: ShimLauncher,
    pub(crate) registry: Registry,
    /// `None` outside a cluster.
    pub(crate) quorum: Option<QuorumCheck>,
    pub(crate) lease: Arc<NodeLease>,
    pub(crate) statuses: Arc<StatusQueue>,
    pub(crate) addresses: watch::Receiver<Arc<AddressBook>>,
    pub(crate) gateway: GatewayProgress,
    pub(crate) probes: ProbeRegistry,
    pub(crate) environments: EnvironmentStore,
    pub(crate) values: Arc<dyn ValueSource>,
    pub(crate) programs: Option<Arc<dyn ProgramSource>>,
    pub(crate) log_limits: SegmentLimits,
    pub(crate) tokens: Option<TokenRegistry>,
    pub(crate) networks: Arc<Networks>,
    pub(crate) ports: Arc<PortAllocator>,
}

impl AgentContext {
    /// Returns whether this is a cluster's node that reaches no server with a quorum.
    pub(super) async fn is_cut_off(&self) -> bool {
        let Some(quorum) = &self.quorum else { return false };
        quorum.is_cut_off().await
    }
}
