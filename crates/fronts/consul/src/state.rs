//! The state that all handlers share.

use std::sync::Arc;

use synod_catalog::Catalog;
use synod_checks::Checks;
use synod_consul_acl::AclStore;
use synod_consul_kv::KvStore;
use synod_store::Cluster;
use synod_task::Tasks;

use crate::error::ConsulError;
use crate::leader::LeaderContact;

pub(crate) struct ConsulState {
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) leader: LeaderContact,
    pub(crate) kv: KvStore,
    pub(crate) catalog: Catalog,
    pub(crate) checks: Checks,
    pub(crate) acl: AclStore,
    pub(crate) datacenter: String,
    pub(crate) requests: InFlight,
    pub(crate) blocked_queries: InFlight,
    /// Cancelled when the front starts to drain.
    pub(crate) tasks: Tasks,
}

impl ConsulState {
    /// Checks that `name` is empty or names this datacenter.
    pub(crate) fn check_datacenter(&self, name: &str) -> Result<(), ConsulError> {
        if name.is_empty() || name.eq_ignore_ascii_case(&self.datacenter) {
            return Ok(());
        }
        Err(ConsulError::internal(format!(
            "No path to datacenter {name:?}; the only datacenter is {:?}",
            self.datacenter
        )))
    }
}

/// Counts operations in progress.
#[derive(Default)]
pub(crate) struct InFlight(Arc<()>);

impl InFlight {
    /// Counts one operation until the result is dropped.
    pub(crate) fn enter(&self) -> Arc<()> {
        self.0.clone()
    }

    pub(crate) fn count(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}
