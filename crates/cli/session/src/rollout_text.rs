//! Formats the state and the measurements of a rollout.

use std::time::Duration;

use synod_jobs::{RolloutStatus, ServiceStatus};
use synod_placement::{GateReading, RolloutPhase, RolloutProgress};
use synod_spec::RolloutPolicy;
use synod_term::{Table, Terminal, printable};
use synod_text::format_duration;

/// A step whose instances take longer to start is overdue.
const SLOW_START: Duration = Duration::from_secs(10);

/// Returns the reason that a step has not passed, once it has taken longer than expected.
pub(crate) fn overdue_reason(rollout: &RolloutStatus) -> Option<&str> {
    let progress = rollout.progress.as_ref()?;
    let expected = match rollout.state.phase {
        RolloutPhase::Starting => SLOW_START,
        _ => rollout.state.policy.hold,
    };
    let is_overdue = Duration::from_millis(progress.elapsed_ms) >= expected;
    progress.waiting.as_deref().filter(|it| is_overdue && !it.starts_with(RolloutProgress::HOLDING))
}

/// Returns one line, which changes only with the phase or the step.
pub fn headline(service: &ServiceStatus, rollout: &RolloutStatus) -> String {
    let state = rollout.state.describe();
    format!("{}/{}: {}", service.summary.app, service.name, printable(&state, false))
}

/// Returns the headline, followed by the measurements of the running or the last step.
pub fn report(service: &ServiceStatus, terminal: &Terminal) -> Vec<String> {
    let Some(rollout) = &service.rollout else { return Vec::new() };
    let RolloutStatus { state, progress, .. } = rollout;
    let reading = progress.as_ref().map(|it| &it.reading).or(state.reading.as_ref());
    let reading = reading.filter(|it| it.stable.requests > 0 || it.canary.requests > 0);
    let mut lines = reading.map(|it| gate_table(it, &state.policy, terminal)).unwrap_or_default();
    if let Some(progress) = progress.as_ref().filter(|_| state.phase != RolloutPhase::Paused) {
        lines
            .extend(progress.waiting.iter().map(|it| format!("waiting: {}", printable(it, false))));
        let elapsed = format_duration(Duration::from_secs(progress.elapsed_ms / 1000));
        lines.push(format!(
            "deadline: {elapsed} of {} used",
            format_duration(state.policy.deadline)
        ));
    }
    let trace = reading.and_then(|it| it.trace.as_ref());
    if let Some(trace) = trace.filter(|_| state.phase != RolloutPhase::Promoted) {
        lines.push(format!("a failed or slow request: `synod trace show {trace}`"));
    }
    let details = lines.iter().map(|line| format!("  {line}"));
    [headline(service, rollout)].into_iter().chain(details).collect()
}

fn gate_table(reading: &GateReading, policy: &RolloutPolicy, terminal: &Terminal) -> Vec<String> {
    let mut table = Table::new(["VERSION", "REQUESTS", "ERRORS", "P99"]);
    for (name, version) in [("stable", reading.stable), ("new", reading.canary)] {
        let errors = format!("{} ({})", version.error_rate(), version.errors);
        let p99 = format!("{:.1}ms", version.p99_us as f64 / 1000.0);
        let [errors, p99] =
            [errors, p99].map(|it| if version.requests > 0 { it } else { "-".into() });
        table.add_row([name.to_owned(), version.requests.to_string(), errors, p99].map(Into::into));
    }
    if let Some(gate) = policy.gate {
        let base = if policy.is_blue_green() { "" } else { "stable + " };
        let [errors, p99] = [gate.errors, gate.p99]
            .map(|limit| limit.map_or("-".to_owned(), |limit| format!("{base}{limit}")));
        let requests = format!("at least {}", gate.requests);
        table.add_row(["limit".to_owned(), requests, errors, p99].map(Into::into));
    }
    table.render(terminal, usize::MAX)
}
