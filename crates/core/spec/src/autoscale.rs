//! The settings of autoscaling.

use std::time::Duration;

use crate::BasisPoints;

/// The range of a service's instance count, and the load that one instance should carry. At least
/// one target is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Autoscale {
    pub min: u32,
    pub max: u32,
    /// The share of `resources.cpu`, or of one core if that is unset.
    pub cpu: Option<BasisPoints>,
    pub requests_per_hour: Option<u64>,
    /// Undelivered events of the subscriptions that call the service.
    pub lag: Option<u64>,
    /// The time for which the load must stay low before instances are removed.
    pub window: Duration,
}
