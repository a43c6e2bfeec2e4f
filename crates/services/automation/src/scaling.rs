//! Turns counters into the load of each autoscaled service.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_jobs::{JobsMirror, MirroredApp, Versioned};
use synod_placement::{Job, JobState, ObservedInstance, ScalingDecision};
use synod_rollout::{Autoscaler, ServiceLoad};
use tokio::time::Instant;

use crate::{AutomationLoop, LoadReading};

const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// A short window shortens the interval, so that it has this many samples.
const SAMPLES_PER_WINDOW: u32 = 10;

pub(crate) struct LoadTracker {
    started: Instant,
    previous: Option<(Instant, LoadReading)>,
    /// By `<app>/<service>`.
    autoscalers: BTreeMap<String, Autoscaler>,
}

impl LoadTracker {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now(), previous: None, autoscalers: BTreeMap::new() }
    }

    /// Takes a sample if one is due, and returns the new decisions. `None` withdraws the reason
    /// for keeping a count.
    pub(crate) async fn sample<'m>(
        &mut self,
        automation: &AutomationLoop,
        mirror: &'m JobsMirror,
    ) -> Vec<(&'m Versioned<Job>, Option<ScalingDecision>)> {
        let is_scaled = |job: &Job| job.state == JobState::Run && job.spec.autoscale.is_some();
        let jobs: Vec<_> =
            mirror.readable_jobs().filter(|(_, job)| is_scaled(&job.value)).collect();
        let windows = jobs.iter().filter_map(|(_, job)| Some(job.value.spec.autoscale?.window));
        let Some(window) = windows.min() else {
            *self = Self::new();
            return Vec::new();
        };
        let interval = (window / SAMPLES_PER_WINDOW).min(SAMPLE_INTERVAL_MAX);
        if self.previous.as_ref().is_some_and(|(at, _)| at.elapsed() < interval) {
            return Vec::new();
        }
        let (now, reading) = (Instant::now(), automation.measurements.load().await);
        let Some((then, before)) = self.previous.replace((now, reading.clone())) else {
            return Vec::new();
        };
        let now_ms = u64::try_from((now - self.started).as_millis()).unwrap_or(u64::MAX);
        let (mut autoscalers, mut decisions) = (std::mem::take(&mut self.autoscalers), Vec::new());
        for (state, stored) in jobs {
            let Job { app, spec, scaling, .. } = &*stored.value;
            let mut load = service_load(state, &stored.value, &before, &reading, now - then);
            load.is_partial = reading.missing.iter().any(|node| mirror.nodes.contains_key(node));
            if let Some(record) = &state.record
                && spec.autoscale.is_some_and(|settings| settings.lag.is_some())
            {
                load.lag = automation.measurements.lag(&record.value.app, &spec.name).await;
            }
            let name = format!("{app}/{}", spec.name);
            let mut autoscaler = autoscalers.remove(&name).unwrap_or_default();
            let mut decision = autoscaler.decide(spec, &load, now_ms);
            // The count does not fall either, because it could not rise again.
            let obstacle = stored.value.stable_start_obstacle();
            if let Some(obstacle) = obstacle {
                decision = decision.map(|_| (spec.instances, obstacle.to_owned()));
            }
            if let Some((to, reason)) = decision
                && (to != spec.instances
                    || scaling.as_ref().is_none_or(|last| last.reason != reason))
            {
                let at_ms = (automation.options.now_ms)();
                decisions.push((
                    stored,
                    Some(ScalingDecision { from: spec.instances, to, reason, at_ms }),
                ));
            } else if obstacle.is_none()
                && autoscaler.is_measuring()
                && scaling.as_ref().is_some_and(|it| it.from == it.to)
            {
                decisions.push((stored, None));
            }
            self.autoscalers.insert(name, autoscaler);
        }
        decisions
    }
}

/// Only ready instances count, because many programs use much CPU while they start.
fn service_load(
    state: &MirroredApp,
    job: &Job,
    before: &LoadReading,
    after: &LoadReading,
    interval: Duration,
) -> ServiceLoad {
    let mut ready = state.instances_of(&job.spec.name);
    ready.retain(ObservedInstance::is_ready);
    let cpu = ready.iter().filter_map(|observed| {
        let key = (job.app.clone(), observed.instance.id.clone());
        Some(after.cpu.get(&key)?.saturating_sub(*before.cpu.get(&key)?))
    });
    let name = format!("{}/{}", job.app, job.spec.name);
    let [before, after] = [before, after].map(|it| it.requests.get(&name).copied().unwrap_or(0));
    ServiceLoad {
        ready: u32::try_from(ready.len()).unwrap_or(u32::MAX),
        cpu_cores: cpu.reduce(|a, b| a + b).map(|total| total.div_duration_f64(interval)),
        requests_per_second: after.saturating_sub(before) as f64 / interval.as_secs_f64(),
        ..ServiceLoad::default()
    }
}
