//! State that all connections of a front share.

use std::sync::Arc;

use synod_party::PbftService;
use synod_pbft::Signer;
use synod_store::{Cluster, ClusterId, MemberId, Store, StoreCapabilities};

#[derive(Clone)]
pub(crate) struct NativeFrontState {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cluster: Arc<dyn Cluster>,
    /// Set under PBFT, where only signed requests are served.
    pub(crate) pbft: Option<Arc<dyn PbftService>>,
    pub(crate) signer: Option<Arc<dyn Signer>>,
    pub(crate) cluster_id: ClusterId,
    pub(crate) member: MemberId,
    pub(crate) capabilities: StoreCapabilities,
}
