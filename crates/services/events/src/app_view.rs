//! The subscriptions that are currently served, and the instances that consume them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_spec::{App, Subscription};

use crate::consumers::Consumers;

/// An app as its dispatcher sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DispatchView {
    /// The app, with the subscriptions that are served.
    pub(crate) app: Arc<App>,
    /// The consumers, by service.
    pub(crate) consumers: BTreeMap<String, Consumers>,
    /// The ids of all instances that have not exited.
    pub(crate) live_instances: Arc<BTreeSet<String>>,
}

impl DispatchView {
    /// Returns the instances that consume a subscription. Empty for pull and rebuild subscriptions.
    pub(crate) fn consumers_of(&self, spec: &Subscription) -> Consumers {
        let consumers = spec.to.as_ref().and_then(|to| self.consumers.get(&to.service));
        consumers.cloned().unwrap_or_default()
    }
}
