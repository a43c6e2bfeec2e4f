//! The settings of canary and blue-green rollouts.

use std::fmt;
use std::time::Duration;

/// A percentage, in hundredths of a percent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BasisPoints(pub u32);

impl BasisPoints {
    pub const ZERO: Self = Self(0);
    pub const ALL: Self = Self(10_000);

    /// Returns the value as a factor, where 100% is 1.
    #[must_use]
    pub fn fraction(self) -> f64 {
        f64::from(self.0) / f64::from(Self::ALL.0)
    }
}

impl fmt::Display for BasisPoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", f64::from(self.0) / 100.0)
    }
}

/// The steps in which a new version takes over the traffic of the stable one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutPolicy {
    /// The new version's share of requests in each step, in ascending order. Each is above 0% and
    /// below 100%, unless they are [`Self::BLUE_GREEN`].
    pub steps: Vec<BasisPoints>,
    /// The minimum duration of each step with traffic.
    pub hold: Duration,
    /// The time in which a step must pass, including the start of its instances and `hold`.
    pub deadline: Duration,
    pub gate: Option<Gate>,
    /// Whether an operator starts the move of all traffic to the new version.
    pub manual_promotion: bool,
}

impl RolloutPolicy {
    pub const BLUE_GREEN: [BasisPoints; 2] = [BasisPoints::ZERO, BasisPoints::ALL];

    #[must_use]
    pub fn is_blue_green(&self) -> bool {
        self.steps == Self::BLUE_GREEN
    }

    /// Returns the new version's share of requests in `step`, counted from 0.
    #[must_use]
    pub fn weight(&self, step: u32) -> BasisPoints {
        self.steps.get(step as usize).copied().unwrap_or(BasisPoints::ALL)
    }

    /// Returns whether the rollout waits for an operator once `step` has passed.
    #[must_use]
    pub fn pauses_after(&self, step: u32) -> bool {
        self.manual_promotion
            && self.weight(step) < BasisPoints::ALL
            && self.weight(step + 1) == BasisPoints::ALL
    }
}

/// The margins by which a new version may be worse than the stable one. At least one is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gate {
    /// Percentage points above the stable version's error rate.
    pub errors: Option<BasisPoints>,
    /// The increase over the stable version's 99th percentile of latency.
    pub p99: Option<BasisPoints>,
    /// The minimum sample of each version in each step.
    pub requests: u32,
}
