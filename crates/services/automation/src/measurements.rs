//! The measurements that the loop needs from the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synod_rollout::{StepId, StepSample};
use synod_spec::App;
use synod_store::BoxFuture;

/// Reads the counters of all nodes. Each method must return within a few seconds.
pub trait Measurements: Send + Sync {
    fn rollouts(&self) -> BoxFuture<'_, RolloutReading>;

    fn load(&self) -> BoxFuture<'_, LoadReading>;

    /// Returns the total lag of the subscriptions that call `service`, or `None` if it is unknown.
    fn lag<'a>(&'a self, app: &'a App, service: &'a str) -> BoxFuture<'a, Option<u64>>;
}

#[derive(Clone, Debug, Default)]
pub struct RolloutReading {
    pub samples: BTreeMap<StepId, StepSample>,
    /// The nodes that did not respond.
    pub missing: BTreeSet<String>,
}

/// Cumulative counters.
#[derive(Clone, Debug, Default)]
pub struct LoadReading {
    /// By `<app>/<service>`.
    pub requests: BTreeMap<String, u64>,
    /// By app and instance.
    pub cpu: BTreeMap<(String, String), Duration>,
    /// The nodes that did not respond.
    pub missing: BTreeSet<String>,
}
