//! The rollout, the scaling and the runs on a service's page.

use synod_jobs::{RolloutStatus, ServiceStatus};
use synod_placement::{RolloutPhase, TaskRun, VersionReading};
use synod_spec::BasisPoints;

use crate::display::{DisplayUnit, LocalTime, Quantity, StatusLabel};
use crate::prose::Prose;

pub(super) struct AutomationView {
    /// Phrases about scaling and the schedule.
    pub(super) facts: Vec<Prose>,
    pub(super) rollout: Option<RolloutView>,
    /// Newest first.
    pub(super) runs: Vec<RunRow>,
}

pub(super) struct RolloutView {
    pub(super) badge: StatusLabel,
    pub(super) description: Prose,
    pub(super) waiting: Option<Prose>,
    /// The label, weight, requests, errors and p99 of each version, and the gate's limits.
    pub(super) rows: Vec<[String; 5]>,
    pub(super) trace: Option<String>,
    pub(super) can_promote: bool,
    pub(super) can_abort: bool,
}

pub(super) struct RunRow {
    pub(super) number: u64,
    pub(super) instance: Option<String>,
    pub(super) badge: StatusLabel,
    pub(super) reason: String,
    pub(super) is_scheduled: bool,
    pub(super) at: LocalTime,
    pub(super) duration: Quantity,
}

impl AutomationView {
    pub(super) fn new(service: &ServiceStatus) -> Self {
        let facts = [
            service
                .autoscale
                .map(|it| format!("autoscales from {} to {} instances", it.min, it.max)),
            service.scaling.as_ref().map(|it| {
                let ago = LocalTime::from_ms(it.at_ms).ago();
                format!("last decision {ago}, {} → {}: {}", it.from, it.to, it.reason)
            }),
            service.schedule.as_ref().map(|it| match &it.cron {
                Some(cron) => format!("schedule `{cron}` in {}", it.zone),
                None => "starts only with `synod run`".to_owned(),
            }),
            service.runs.next_ms.map(|ms| format!("next run at {}", LocalTime::from_ms(ms))),
        ];
        Self {
            facts: facts.into_iter().flatten().map(Prose).collect(),
            rollout: service.rollout.as_ref().map(RolloutView::new),
            runs: service.runs.list.iter().rev().map(RunRow::new).collect(),
        }
    }
}

impl RolloutView {
    fn new(RolloutStatus { state, progress, .. }: &RolloutStatus) -> Self {
        let reading = progress.as_ref().map(|it| &it.reading).or(state.reading.as_ref());
        let reading = reading.cloned().unwrap_or_default();
        let stable_weight = BasisPoints(BasisPoints::ALL.0.saturating_sub(state.weight.0));
        let mut rows = vec![
            version_row("Stable", stable_weight, reading.stable),
            version_row("New", state.weight, reading.canary),
        ];
        if let Some(gate) = state.policy.gate {
            let base = if state.policy.is_blue_green() { "" } else { "stable + " };
            let [errors, p99] = [gate.errors, gate.p99]
                .map(|limit| limit.map(|limit| format!("≤ {base}{limit}")).unwrap_or_default());
            rows.push(["Gate".into(), String::new(), format!("≥ {}", gate.requests), errors, p99]);
        }
        Self {
            badge: StatusLabel::new(state.phase),
            description: Prose(state.describe()),
            waiting: progress.as_ref().and_then(|it| it.waiting.clone()).map(Prose),
            rows,
            trace: reading.trace.filter(|_| state.phase != RolloutPhase::Promoted),
            can_promote: matches!(state.phase, RolloutPhase::Observing | RolloutPhase::Paused),
            can_abort: state.phase.is_running(),
        }
    }
}

fn version_row(label: &str, weight: BasisPoints, reading: VersionReading) -> [String; 5] {
    let measured =
        |value, unit| Quantity((reading.requests > 0).then_some(value), unit).to_string();
    [
        label.to_owned(),
        weight.to_string(),
        reading.requests.to_string(),
        measured(reading.error_rate().fraction(), DisplayUnit::Ratio),
        measured(reading.p99_us as f64, DisplayUnit::Micros),
    ]
}

impl RunRow {
    fn new(run: &TaskRun) -> Self {
        let end = run.end.as_ref();
        let took_ms = end.zip(run.started_ms).map(|(end, start)| end.at_ms.saturating_sub(start));
        Self {
            number: run.number,
            instance: run.instance.clone(),
            badge: match end {
                Some(end) => StatusLabel::new(end.outcome),
                None if run.started_ms.is_some() => StatusLabel::new("running"),
                None => StatusLabel::new("waiting"),
            },
            reason: end.and_then(|end| end.reason.clone()).unwrap_or_default(),
            is_scheduled: run.scheduled_ms.is_some(),
            at: LocalTime::from_ms(run.started_ms.unwrap_or(run.created_ms)),
            duration: Quantity(took_ms.map(|ms| ms as f64 * 1e3), DisplayUnit::Micros),
        }
    }
}
