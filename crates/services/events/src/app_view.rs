//! The subscriptions that are currently served, and the instances that consume them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_spec::{App, Subscription};

use crate::consumers::Consumers;

/// What is delivered, and who takes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DispatchView {
    /// The app, with the subscriptions that are served.
    pub(crate) app: Arc<App>,
    /// By service.
    pub(crate) consumers: BTreeMap<String, Consumers>,
    /// The ids of all instances that have not ended.
    pub(crate) live_instances: Arc<BTreeSet<String>>,
}

impl DispatchView {
    /// Who takes the events of a subscription. Nobody is known to for one that is pulled, or fills a directory.
    pub(crate) fn consumers_of(&self, spec: &Subscription) -> Consumers {
        let consumers = spec.to.as_ref().and_then(|to| self.consumers.get(&to.service));
        consumers.cloned().unwrap_or_default()
    }
}
