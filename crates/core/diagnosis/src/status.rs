//! Status queries on services and disks.

use synod_placement::{Exit, ExitCause, InstanceStatus, ServiceState};

use crate::line_kind::is_access_log;
use crate::output::evidence_lines;
use crate::rules::{DISK_FULL, remedy};
use crate::{Cause, DiskFacts, Reason, ServiceFacts};

/// The maximum delay between the effect of an exit or stop and its recorded time.
pub(crate) const RECORDING_LAG_MS: u64 = 2000;

/// Returns whether an exit, given by its description, left the program no time to print a reason:
/// `SIGKILL`, `SIGSEGV` or `SIGTERM`, also as a shell reports them.
pub(crate) fn is_abrupt(exit: &str) -> bool {
    let mut causes =
        [9, 11, 15].map(ExitCause::Signal).into_iter().chain([137, 139, 143].map(ExitCause::Code));
    causes.any(|cause| exit.ends_with(&cause.to_string()))
}

impl ServiceFacts {
    /// Returns `(app, service)`.
    pub(crate) fn name(&self) -> (&str, &str) {
        (&self.summary.app, &self.summary.service)
    }

    /// Returns whether the service is healthy. A failing update counts as unhealthy, even if the
    /// old version still serves.
    pub(crate) fn is_healthy(&self) -> bool {
        let fails = || self.instances.iter().any(|(instance, _)| instance.failures > 0);
        match self.summary.state {
            ServiceState::Done | ServiceState::Ready | ServiceState::Running => true,
            ServiceState::Updating => !fails(),
            _ => false,
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.is_from_daemon
            && matches!(self.summary.state, ServiceState::Stopped | ServiceState::Stopping)
    }

    /// Returns whether, at `at_ms`, the service was stopped or its current failure had started.
    pub(crate) fn was_down(&self, at_ms: u64) -> bool {
        let noticed_ms = at_ms.saturating_add(RECORDING_LAG_MS);
        let is_failing = !self.is_healthy() && !self.is_stopped();
        self.stopped_periods.iter().any(|stop| stop.start <= noticed_ms && at_ms < stop.end)
            || is_failing && self.failing_since_ms.is_none_or(|since_ms| since_ms <= noticed_ms)
    }

    /// Returns the remedy for a failed connection that the service's current status does not
    /// explain.
    pub(crate) fn retry_remedy(&self) -> String {
        let (app, name) = self.name();
        format!(
            "try again: `synod ps {app}` shows the current status of {name}, and `synod logs \
             {app}/{name}` its logs from that time"
        )
    }

    /// Returns the last failed exit, unless the service has recovered.
    pub(crate) fn last_failure(&self) -> Option<&Exit> {
        let exits = self.instances.iter().flat_map(|(instance, status)| {
            [
                status.as_ref().and_then(|status| status.exit.as_ref()),
                instance.previous_exit.as_ref(),
            ]
        });
        let failures = exits.flatten().filter(|exit| exit.failure && !self.is_healthy());
        failures.max_by_key(|exit| exit.at_ms)
    }

    /// Returns the error of a running instance's failing probe.
    pub(crate) fn probe_error(&self) -> Option<&str> {
        let running = self.instances.iter().filter_map(|(_, status)| status.as_ref());
        let mut unready = running.filter(|status| !status.ready && status.exit.is_none());
        let reason = unready.find_map(|status| status.reason.as_deref())?;
        let roles = ["ready: ", "start: ", "live: "];
        roles.iter().find_map(|role| reason.strip_prefix(role)).filter(|_| !self.is_healthy())
    }

    /// Returns the output of the last failed run, or else the recent output.
    pub(crate) fn relevant_output(&self) -> &[String] {
        let has_ended = self.last_failure().is_some() || !self.is_from_daemon;
        if has_ended && !self.failure_output.is_empty() {
            &self.failure_output
        } else {
            &self.recent_output
        }
    }

    /// Returns the lines that may explain the exit with this description: those that the program
    /// printed shortly before it, and after the last request that it served.
    pub(crate) fn final_output(&self, exit: &str) -> &[String] {
        let lines = self.failure_output.get(self.survived_lines..).filter(|_| !is_abrupt(exit));
        lines.unwrap_or_default().rsplit(|line| is_access_log(line)).next().unwrap_or_default()
    }

    /// Quotes the end of the last failed run.
    pub(crate) fn quote_failure_output(&self) -> Vec<Reason> {
        evidence_lines(&self.failure_output).map(|(_, line)| self.quote_line(line)).collect()
    }

    /// Quotes a line of the service's output as evidence.
    pub(crate) fn quote_line(&self, line: &str) -> Reason {
        let (app, name) = self.name();
        Reason::from_output(name, line, format!("synod logs {app}/{name} --tail 50"))
    }

    /// Returns whether one of the service's addresses appears in `line`.
    pub(crate) fn is_mentioned_in(&self, line: &str) -> bool {
        let mut addresses = self.addresses.iter().filter_map(|address| address.rsplit_once(':'));
        addresses.any(|(host, port)| {
            let mut numbers = line.split(|c: char| !c.is_ascii_digit());
            line.contains(host) && numbers.any(|number| number == port)
        })
    }

    /// Returns an instance that is still ready although the service is unhealthy.
    pub(crate) fn serving_instance(&self) -> Option<&str> {
        let is_ready = |status: &Option<InstanceStatus>| status.as_ref().is_some_and(|s| s.ready);
        let ready =
            self.instances.iter().find(|(it, status)| is_ready(status) && !it.waits_for_node());
        ready.filter(|_| !self.is_healthy()).map(|(instance, _)| &*instance.id)
    }

    /// Describes the status, as a phrase that follows the service's name.
    pub(crate) fn status_phrase(&self) -> &'static str {
        match self.summary.state {
            _ if !self.is_from_daemon && !self.is_healthy() => "is not running",
            ServiceState::Degraded => "is degraded",
            ServiceState::Failed => "fails",
            ServiceState::Pending => "is not started",
            ServiceState::Starting if self.last_failure().is_some() => "fails",
            ServiceState::Starting => "is not ready",
            ServiceState::Stopped | ServiceState::Stopping => "is stopped",
            ServiceState::Unready => "takes no requests",
            ServiceState::Updating if !self.is_healthy() => "fails in its new version",
            ServiceState::Done
            | ServiceState::Ready
            | ServiceState::Running
            | ServiceState::Updating => "is running with errors",
        }
    }
}

impl DiskFacts {
    /// Returns whether the free space is below both 1% and 64 MiB.
    pub(crate) fn is_full(&self) -> bool {
        self.free < self.size / 100 && self.free < 64 << 20
    }

    pub(crate) fn reason(&self) -> Reason {
        let [free, size] = [self.free, self.size].map(|bytes| bytes >> 20);
        let text = format!("{} has {free} MiB free of {size}", self.path);
        Reason::new(text, format!("df -h {}", self.path))
    }

    pub(crate) fn cause(&self) -> Cause {
        let services = self.services.join(", ");
        Cause {
            app: None,
            service: None,
            rule: DISK_FULL,
            problem: format!("the disk of {services} is full"),
            reasons: vec![self.reason()],
            remedy: remedy(DISK_FULL),
        }
    }
}
