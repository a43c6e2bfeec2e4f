//! Default settings and intervals of health probes.

use std::fmt;
use std::time::Duration;

use crate::{Health, Probe, ProbeAction};

/// The purpose of a probe: liveness, readiness or startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeRole {
    Live,
    Ready,
    Start,
}

impl fmt::Display for ProbeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Live => "live",
            Self::Ready => "ready",
            Self::Start => "start",
        })
    }
}

impl Probe {
    /// Creates a probe with the default timings of `role`.
    ///
    /// Readiness is checked often, because a user is waiting at a terminal. Liveness is checked
    /// rarely and tolerantly, because a failure restarts the instance. Both slow down while the
    /// instance is healthy.
    pub fn with_defaults(role: ProbeRole, action: ProbeAction) -> Self {
        let (timeout, failure_threshold, grace) = match role {
            ProbeRole::Live => (Duration::from_secs(2), 3, Duration::from_secs(10)),
            ProbeRole::Ready => (Duration::from_secs(1), 1, Duration::from_secs(0)),
            ProbeRole::Start => (Duration::from_secs(1), 1, Duration::from_secs(60)),
        };
        Self {
            action,
            interval: default_interval(role),
            interval_is_explicit: false,
            timeout,
            failure_threshold,
            grace,
        }
    }

    /// Returns the interval, if the manifest sets it.
    pub fn explicit_interval(&self, role: ProbeRole) -> Option<Duration> {
        (self.interval_is_explicit || self.interval != default_interval(role))
            .then_some(self.interval)
    }
}

/// Returns the default interval for an instance that is not known to be healthy.
fn default_interval(role: ProbeRole) -> Duration {
    match role {
        ProbeRole::Live => Duration::from_secs(5),
        ProbeRole::Ready | ProbeRole::Start => Duration::from_millis(250),
    }
}

/// The default interval for a healthy instance. It is long because each check may add a line to the
/// service's log, and a failed gateway connection triggers a check immediately.
const HEALTHY_INTERVAL: Duration = Duration::from_secs(10);

impl Health {
    /// Returns the interval of the `ready` probe while it passes.
    #[must_use]
    pub fn ready_interval(&self) -> Duration {
        let explicit =
            self.ready.as_ref().and_then(|probe| probe.explicit_interval(ProbeRole::Ready));
        explicit.unwrap_or(HEALTHY_INTERVAL)
    }

    /// Returns the interval of the `live` probe while it passes.
    #[must_use]
    pub fn live_interval(&self) -> Duration {
        let explicit =
            self.live.as_ref().and_then(|probe| probe.explicit_interval(ProbeRole::Live));
        explicit.unwrap_or(HEALTHY_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_explicit_interval_applies_while_healthy() {
        let tcp = || ProbeAction::Tcp { port: "http".into() };
        let intervals = |ready, live| {
            let health = Health { ready: Some(ready), live: Some(live), start: None };
            (health.ready_interval(), health.live_interval())
        };
        let (ready, live) = (
            Probe::with_defaults(ProbeRole::Ready, tcp()),
            Probe::with_defaults(ProbeRole::Live, tcp()),
        );
        assert_eq!(intervals(ready.clone(), live.clone()), (HEALTHY_INTERVAL, HEALTHY_INTERVAL));
        let explicit = |probe: &Probe| Probe { interval_is_explicit: true, ..probe.clone() };
        assert_eq!(
            intervals(explicit(&ready), explicit(&live)),
            (Duration::from_millis(250), Duration::from_secs(5))
        );
        // The first release stored no flag, so only a non-default value counts as explicit.
        let stored = |interval| Probe { interval, ..ready.clone() };
        assert_eq!(
            intervals(stored(Duration::from_millis(250)), stored(Duration::from_millis(250))),
            (HEALTHY_INTERVAL, Duration::from_millis(250))
        );
        assert_eq!(
            intervals(stored(Duration::from_secs(30)), stored(Duration::from_secs(30))),
            (Duration::from_secs(30), Duration::from_secs(30))
        );
    }
}
