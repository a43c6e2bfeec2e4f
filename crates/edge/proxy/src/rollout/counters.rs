//! The data plane's counts since its last report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use synod_rollout::{SlowTrace, StepId, StepSample};
use synod_routing::UpstreamCluster;

use crate::RequestSpan;

#[derive(Debug, Default)]
pub struct RolloutReport {
    pub samples: Vec<(StepId, StepSample)>,
    /// A span for each trace that the samples name. Sampling does not apply to them.
    pub spans: Vec<RequestSpan>,
}

#[derive(Debug, Default)]
pub(crate) struct RolloutCounters(Mutex<BTreeMap<StepId, Arc<StepCounter>>>);

pub(crate) type StepCounter = Mutex<StepCounts>;

#[derive(Debug, Default)]
pub(crate) struct StepCounts {
    pub(crate) sample: StepSample,
    pub(crate) failed_span: Option<RequestSpan>,
    pub(crate) slow_span: Option<RequestSpan>,
    /// The canary's highest latency in the whole step.
    pub(crate) slowest: Duration,
}

impl RolloutCounters {
    /// Returns the counter of the cluster's step, if its requests are counted.
    pub(crate) fn counter(&self, cluster: &UpstreamCluster) -> Option<Arc<StepCounter>> {
        let split = cluster.split.as_ref()?;
        let (rollout, step) = (split.rollout, split.counted_step?);
        let id = StepId { service: cluster.service.clone(), rollout, step };
        Some(self.0.lock().entry(id).or_default().clone())
    }

    /// Returns and resets all counts, and removes unused counters.
    pub(crate) fn take(&self) -> RolloutReport {
        let mut report = RolloutReport::default();
        let trace_id = |span: &RequestSpan| format!("{:032x}", u128::from_be_bytes(span.trace));
        self.0.lock().retain(|id, counter| {
            // Check before taking the counts, because another holder may still add to them.
            let is_in_use = Arc::strong_count(counter) > 1;
            let mut counts = counter.lock();
            let (failed, slow) = (counts.failed_span.take(), counts.slow_span.take());
            let sample = StepSample {
                failed_trace: failed.as_ref().map(trace_id),
                slow_trace: slow
                    .as_ref()
                    .map(|it| SlowTrace { latency_us: it.took_us, id: trace_id(it) }),
                ..std::mem::take(&mut counts.sample)
            };
            if sample != StepSample::default() {
                report.samples.push((id.clone(), sample));
                report.spans.extend(failed.into_iter().chain(slow));
            }
            is_in_use
        });
        report
    }
}
