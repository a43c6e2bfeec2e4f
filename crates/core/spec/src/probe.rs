//! Default settings and intervals of health probes.

use std::fmt;
use std::time::Duration;

use crate::{Health, Probe, ProbeAction};

/// What a probe decides.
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
    /// A probe that only says what it asks.
    ///
    /// Readiness is asked often, for whoever waits for it waits at a terminal; liveness rarely and
    /// with patience, for it ends in a restart. Both are asked less often while the instance is well.
    pub fn with_defaults(role: ProbeRole, action: ProbeAction) -> Self {
        let (timeout, fails, grace) = match role {
            ProbeRole::Live => (Duration::from_secs(2), 3, Duration::from_secs(10)),
            ProbeRole::Ready => (Duration::from_secs(1), 1, Duration::from_secs(0)),
            ProbeRole::Start => (Duration::from_secs(1), 1, Duration::from_secs(60)),
        };
        Self {
            action,
            interval: default_interval(role),
            interval_is_explicit: false,
            timeout,
            failure_threshold: fails,
            grace,
        }
    }

    /// The interval that the manifest gives, if it gives one.
    pub fn explicit_interval(&self, role: ProbeRole) -> Option<Duration> {
        (self.interval_is_explicit || self.interval != default_interval(role))
            .then_some(self.interval)
    }
}

/// From one question to the next, unless the instance is known to be well.
fn default_interval(role: ProbeRole) -> Duration {
    match role {
        ProbeRole::Live => Duration::from_secs(5),
        ProbeRole::Ready | ProbeRole::Start => Duration::from_millis(250),
    }
}

/// How often an instance that is well is asked when the manifest does not say it: each question may be
/// a line in its log, and a connection that fails at the gateway asks at once.
const HEALTHY_INTERVAL: Duration = Duration::from_secs(10);

impl Health {
    /// From one `ready` question to the next while the instance passes.
    #[must_use]
    pub fn ready_interval(&self) -> Duration {
        let explicit =
            self.ready.as_ref().and_then(|probe| probe.explicit_interval(ProbeRole::Ready));
        explicit.unwrap_or(HEALTHY_INTERVAL)
    }

    /// From one `live` question to the next while the instance passes.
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
        // As the first release stored them: only the values tell.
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
