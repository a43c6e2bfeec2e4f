//! Health probes.
//!
//! The `start` probe must pass once before the others run, and the instance fails if it misses that
//! probe's deadline. Then `ready` and `live` run concurrently: `ready` decides whether the instance
//! gets requests, and `live` whether it keeps running. A healthy instance is probed rarely, but at
//! once after a failed connection ([`ProbeRegistry::request_probe`]). All probes of an instance run
//! in one future, [`Prober::run`], in the instance's task.

mod exec;
mod grpc;
mod mask;
mod registry;
mod schedule;
mod target;

use std::future::pending;
use std::net::IpAddr;
use std::time::Duration;

use synod_placement::ProbeFailure;
use synod_spec::{Health, Kind, Probe, ProbeAction};
use synod_sys::clock::now_ms;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

pub use grpc::check_grpc_health;
pub use registry::ProbeRegistry;
pub(crate) use target::ProbeTarget;

use registry::ProbeRegistration;
use schedule::{ProbeOutcome, ProbeSchedule};
use target::HealthCheckError;

/// The time for which refused connections count as a normal start. After that they are reported,
/// because the instance may be listening on the wrong port.
const LISTEN_GRACE: Duration = Duration::from_secs(10);
/// The minimum time between scans of an instance's sockets, which cost far more than a probe.
const PORT_SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between probes, however often one is requested.
const MIN_RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The run time after which a service without probes counts as ready. Most programs that cannot
/// start exit sooner, and so never appear ready.
const UNPROBED_READY_DELAY: Duration = Duration::from_millis(500);
/// A common reason why a program never listens.
const STDIN_HINT: &str =
    "; it may still be starting; if it is waiting for input, set stdin = \"closed\"";

const CONTAINER_HINT: &str =
    "; it may still be starting; a container must listen on 0.0.0.0, not on localhost";

/// The health of an instance according to its probes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HealthState {
    /// Whether the instance should get requests.
    pub(crate) ready: bool,
    /// The reason the instance is not ready or a probe is failing.
    pub(crate) reason: Option<String>,
    /// The fatal probe failure for which the instance must be stopped.
    pub(crate) fatal_failure: Option<String>,
    /// The address at which a probe reached the instance.
    pub(crate) address: Option<IpAddr>,
    has_responded: bool,
}

/// The health of an adopted instance under the previous agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PreviousHealth {
    /// Whether the instance was ready, which implies that it passed its start probe.
    pub(crate) ready: bool,
}

/// Caches the result of [`ProbeTarget::find_wrong_port`] for [`PORT_SCAN_INTERVAL`].
#[derive(Default)]
struct PortScan {
    scanned_at: Option<Instant>,
    port: Option<u16>,
}

impl PortScan {
    async fn wrong_port(&mut self, target: &ProbeTarget) -> Option<u16> {
        if self.scanned_at.is_none_or(|time| time.elapsed() >= PORT_SCAN_INTERVAL) {
            self.port = target.find_wrong_port().await;
            self.scanned_at = Some(Instant::now());
        }
        self.port
    }
}

pub(crate) struct Prober {
    kind: Kind,
    health: Health,
    target: ProbeTarget,
    registration: ProbeRegistration,
    state: watch::Sender<HealthState>,
    started: Instant,
}

impl Prober {
    /// Creates a prober and a receiver for its results. A task without probes is never ready.
    pub(crate) fn new(
        kind: Kind,
        health: Health,
        target: ProbeTarget,
        previous: PreviousHealth,
        registry: &ProbeRegistry,
    ) -> (Self, watch::Receiver<HealthState>) {
        let PreviousHealth { ready } = previous;
        let health = Health { start: health.start.filter(|_| !ready), ..health };
        let initial = HealthState { ready, has_responded: ready, ..HealthState::default() };
        let (state, receiver) = watch::channel(initial);
        let registration =
            registry.register(&target.app, (&target.service, target.directory), &target.instance);
        if ready {
            registration.record_success();
        }
        (Self { kind, health, target, registration, state, started: Instant::now() }, receiver)
    }

    /// Probes until the instance fails, then idles. Never returns.
    pub(crate) async fn run(self) {
        if let Some(start) = &self.health.start
            && let Err(reason) = self.run_start_probe(start).await
        {
            self.fail("start", &reason);
            return pending().await;
        }
        let ready = async {
            match &self.health.ready {
                Some(probe) => self.watch_ready(probe).await,
                None => self.assume_ready().await,
            }
        };
        let live = async {
            match &self.health.live {
                Some(probe) => self.watch_live(probe).await,
                None => pending::<()>().await,
            }
        };
        tokio::join!(ready, live);
    }

    async fn run_start_probe(&self, probe: &Probe) -> Result<(), String> {
        let deadline = self.started + probe.grace;
        let mut last_error = "no response yet".to_owned();
        let probing = async {
            let mut schedule = ProbeSchedule::new(probe.interval, probe.interval);
            let mut scan = PortScan::default();
            while let Err(error) = self.probe_once(probe).await {
                last_error.clone_from(&error.text);
                let reason = self.failure_reason("start", &error, &mut scan).await;
                self.update(|state| state.reason = reason);
                sleep(schedule.next_delay(ProbeOutcome::Unready)).await;
            }
        };
        tokio::select! {
            biased;
            () = probing => Ok(()),
            () = sleep_until(deadline) => Err(format!("{last_error} (for {:?})", probe.grace)),
        }
    }

    async fn assume_ready(&self) {
        if self.kind == Kind::Service {
            if self.health.start.is_none() && !self.state.borrow().ready {
                let reason =
                    format!("has no probe; ready once it has run for {UNPROBED_READY_DELAY:?}");
                self.update(|state| state.reason = Some(reason));
                let ran_ms = now_ms().saturating_sub(self.target.started_ms);
                sleep(UNPROBED_READY_DELAY.saturating_sub(Duration::from_millis(ran_ms))).await;
            }
            self.registration.record_success();
            self.update(|state| (state.ready, state.reason) = (true, None));
            self.track_address().await;
        }
        pending::<()>().await;
    }

    /// Looks up the instance's address after each failed connection. Used if no probe connects to
    /// the instance.
    async fn track_address(&self) {
        let mut rechecks = self.registration.rechecks();
        while rechecks.changed().await.is_ok() {
            let address = self.target.find_address().await;
            self.update(|state| state.address = address.or(state.address));
            sleep(MIN_RECHECK_INTERVAL).await;
        }
    }

    async fn watch_ready(&self, probe: &Probe) {
        let is_log_probe = matches!(probe.action, ProbeAction::Log { .. });
        if is_log_probe && self.state.borrow().ready {
            // The probe passed before the daemon restarted, and the line may have been rotated out
            // of the log.
            return self.track_address().await;
        }
        let mut schedule = ProbeSchedule::new(probe.interval, self.health.ready_interval());
        let mut scan = PortScan::default();
        let mut rechecks = self.registration.rechecks();
        let mut failures = 0;
        loop {
            rechecks.mark_unchanged();
            let outcome = match self.probe_once(probe).await {
                Ok(address) => {
                    failures = 0;
                    self.registration.record_success();
                    self.update(|state| {
                        (state.ready, state.reason, state.has_responded) = (true, None, true);
                        state.address = address.or(state.address);
                    });
                    if is_log_probe {
                        return self.track_address().await;
                    }
                    ProbeOutcome::Passed
                }
                Err(error) => {
                    failures += u32::from(self.is_past_grace(probe));
                    let reason = self.failure_reason("ready", &error, &mut scan).await;
                    let over_threshold = failures >= probe.failure_threshold;
                    let serves = over_threshold && self.registration.record_failure(error.failure);
                    self.update(|state| {
                        state.ready = if over_threshold { serves } else { state.ready };
                        state.reason = reason;
                        state.has_responded |= error.failure == ProbeFailure::Unhealthy;
                    });
                    if self.state.borrow().ready {
                        ProbeOutcome::Degraded
                    } else {
                        ProbeOutcome::Unready
                    }
                }
            };
            let wait = schedule.next_delay(outcome);
            match outcome {
                ProbeOutcome::Passed => sleep_or_recheck(wait, &mut rechecks).await,
                ProbeOutcome::Degraded | ProbeOutcome::Unready => sleep(wait).await,
            }
        }
    }

    async fn watch_live(&self, probe: &Probe) {
        let healthy_interval = self.health.live_interval();
        let mut rechecks = self.registration.rechecks();
        let mut failures = 0;
        loop {
            rechecks.mark_unchanged();
            match self.probe_once(probe).await {
                Ok(_) => {
                    failures = 0;
                    sleep_or_recheck(healthy_interval, &mut rechecks).await;
                }
                Err(error) => {
                    failures += u32::from(self.is_past_grace(probe));
                    if failures >= probe.failure_threshold.max(1) {
                        self.fail("live", &error.text);
                        return pending().await;
                    }
                    sleep(probe.interval).await;
                }
            }
        }
    }

    fn is_past_grace(&self, probe: &Probe) -> bool {
        self.started.elapsed() >= probe.grace
    }

    /// Returns the status reason for a failed probe, or `None` for a starting server that is not
    /// listening yet.
    async fn failure_reason(
        &self,
        probe_name: &str,
        error: &HealthCheckError,
        scan: &mut PortScan,
    ) -> Option<String> {
        let HealthCheckError { failure, text } = error;
        if *failure != ProbeFailure::Refused || self.state.borrow().has_responded {
            return Some(format!("{probe_name}: {text}"));
        }
        if self.started.elapsed() < LISTEN_GRACE {
            return None;
        }
        if self.target.address.is_some() {
            return Some(format!("{probe_name}: {text}{CONTAINER_HINT}"));
        }
        let hint = match scan.wrong_port(&self.target).await {
            Some(port) => format!("; it listens on port {port} instead; make it listen on $PORT"),
            None if self.target.close_stdin => String::new(),
            None => STDIN_HINT.to_owned(),
        };
        Some(format!("{probe_name}: {text}{hint}"))
    }

    async fn probe_once(&self, probe: &Probe) -> Result<Option<IpAddr>, HealthCheckError> {
        if let ProbeAction::Log { pattern } = &probe.action {
            // Waiting for a line has no timeout of its own.
            let description = self.target.describe(&probe.action);
            self.update(|state| {
                if !state.ready {
                    state.reason = Some(format!("waiting for {description}"));
                }
            });
            let printed = self.target.wait_for_log_line(pattern).await;
            return printed.map(|()| None).map_err(HealthCheckError::no_response);
        }
        match tokio::time::timeout(probe.timeout, self.target.probe(&probe.action)).await {
            Ok(result) => result,
            Err(_) => {
                let description = self.target.describe(&probe.action);
                let problem = match probe.action {
                    ProbeAction::Exec { .. } | ProbeAction::ExecArgs { .. } => "did not finish",
                    _ => "got no response",
                };
                Err(HealthCheckError::no_response(format!(
                    "{description} {problem} within {:?}",
                    probe.timeout
                )))
            }
        }
    }

    fn fail(&self, probe_name: &str, reason: &str) {
        self.update(|state| {
            state.ready = false;
            state.reason = Some(format!("{probe_name}: {reason}"));
            state.fatal_failure = Some(format!("{probe_name}: {reason}"));
        });
    }

    fn update(&self, change: impl FnOnce(&mut HealthState)) {
        self.state.send_if_modified(|state| {
            let before = state.clone();
            change(state);
            *state != before
        });
    }
}

/// Sleeps for `wait`, or until an immediate probe is requested.
async fn sleep_or_recheck(wait: Duration, rechecks: &mut watch::Receiver<()>) {
    let min_wait = MIN_RECHECK_INTERVAL.min(wait);
    sleep(min_wait).await;
    // A timeout only means that no probe was requested.
    let _ = tokio::time::timeout(wait - min_wait, rechecks.changed()).await;
}

/// Returns a `traceparent` with the sampled flag off, so that probes do not flood the traces. If
/// the system has no randomness, the header is invalid and services ignore it.
fn unsampled_traceparent() -> String {
    let [trace, span] = [16, 8].map(|bytes| synod_sys::random::hex(bytes).unwrap_or_default());
    format!("00-{trace}-{span}-00")
}

#[cfg(test)]
mod tests;
