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
        Self { action, every: probe_every(role), every_given: false, timeout, fails, grace }
    }

    /// The interval that the manifest gives, if it gives one.
    pub fn given_every(&self, role: ProbeRole) -> Option<Duration> {
        (self.every_given || self.every != probe_every(role)).then_some(self.every)
    }
}

/// From one question to the next, unless the instance is known to be well.
fn probe_every(role: ProbeRole) -> Duration {
    match role {
        ProbeRole::Live => Duration::from_secs(5),
        ProbeRole::Ready | ProbeRole::Start => Duration::from_millis(250),
    }
}

/// How often an instance that is well is asked when the manifest does not say it: each question may be
/// a line in its log, and a connection that fails at the gateway asks at once.
const WELL_EVERY: Duration = Duration::from_secs(10);

impl Health {
    /// From one `ready` question to the next while the instance passes.
    #[must_use]
    pub fn ready_every(&self) -> Duration {
        let given = self.ready.as_ref().and_then(|probe| probe.given_every(ProbeRole::Ready));
        given.unwrap_or(WELL_EVERY)
    }

    /// From one `live` question to the next while the instance passes.
    #[must_use]
    pub fn live_every(&self) -> Duration {
        let given = self.live.as_ref().and_then(|probe| probe.given_every(ProbeRole::Live));
        given.unwrap_or(WELL_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_interval_that_was_given_holds_for_an_instance_that_is_well() {
        let tcp = || ProbeAction::Tcp { port: "http".into() };
        let of = |ready, live| {
            let health = Health { ready: Some(ready), live: Some(live), start: None };
            (health.ready_every(), health.live_every())
        };
        let (ready, live) = (
            Probe::with_defaults(ProbeRole::Ready, tcp()),
            Probe::with_defaults(ProbeRole::Live, tcp()),
        );
        assert_eq!(of(ready.clone(), live.clone()), (WELL_EVERY, WELL_EVERY));
        let given = |probe: &Probe| Probe { every_given: true, ..probe.clone() };
        assert_eq!(
            of(given(&ready), given(&live)),
            (Duration::from_millis(250), Duration::from_secs(5))
        );
        // As the first release stored them: only the values tell.
        let stored = |every| Probe { every, ..ready.clone() };
        assert_eq!(
            of(stored(Duration::from_millis(250)), stored(Duration::from_millis(250))),
            (WELL_EVERY, Duration::from_millis(250))
        );
        assert_eq!(
            of(stored(Duration::from_secs(30)), stored(Duration::from_secs(30))),
            (Duration::from_secs(30), Duration::from_secs(30))
        );
    }
}
