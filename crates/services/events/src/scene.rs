//! The subscriptions that are currently served, and the instances that consume them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synod_spec::{App, Subscription};

use crate::staff::Staff;

/// What is delivered, and who takes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scene {
    /// The app, with the subscriptions that are served.
    pub(crate) app: Arc<App>,
    /// By service.
    pub(crate) staff: BTreeMap<String, Staff>,
    /// The ids of all instances that have not ended.
    pub(crate) present: Arc<BTreeSet<String>>,
}

impl Scene {
    /// Who takes the events of a subscription. Nobody is known to for one that is pulled, or fills a directory.
    pub(crate) fn staff_of(&self, spec: &Subscription) -> Staff {
        let staff = spec.to.as_ref().and_then(|to| self.staff.get(&to.service));
        staff.cloned().unwrap_or_default()
    }
}
