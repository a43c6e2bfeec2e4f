//! Compares the new version's errors and latency with the stable version's.
//!
//! A measured rate is only an estimate, so each verdict needs a confidence bound as well. A version
//! passes if it measures within the limit and is surely below twice the limit. It fails if it
//! measures above the limit and is surely above half of it. Enough requests always settle one of
//! the two, even for a version that is exactly at the limit.

use synod_spec::{BasisPoints, Gate};

use crate::StepSample;

/// The width of the confidence bounds, in standard deviations. It is large because the gate tests a
/// growing sample every second.
const Z: f64 = 3.0;
/// Fewer failed or slow requests than this never fail a gate.
const EVIDENCE_MIN: u64 = 10;
/// The share of requests above a 99th percentile.
const TAIL: f64 = 0.01;
/// A smaller increase of the 99th percentile is within the noise of scheduling.
const P99_MARGIN_MIN_US: f64 = 1_000.0;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GateVerdict {
    Fail {
        reason: String,
        trace: Option<String>,
    },
    Pass,
    /// The sample is too small, as the text explains.
    Wait(String),
}

/// Evaluates one step. `has_baseline` is false if the stable version gets no requests. It then
/// counts as free of errors, and latency is not compared.
#[must_use]
pub fn evaluate(gate: &Gate, sample: &StepSample, has_baseline: bool) -> GateVerdict {
    let errors = gate.errors.map(|limit| check_errors(limit, sample, has_baseline));
    let p99 = gate.p99.filter(|_| has_baseline).map(|limit| check_p99(limit, sample));
    let verdicts =
        [Some(check_size(gate, sample, has_baseline)), errors, p99].into_iter().flatten();
    let worst = verdicts.min_by_key(|verdict| match verdict {
        GateVerdict::Fail { .. } => 0,
        GateVerdict::Wait(_) => 1,
        GateVerdict::Pass => 2,
    });
    worst.expect("the size is always checked")
}

fn check_size(gate: &Gate, sample: &StepSample, has_baseline: bool) -> GateVerdict {
    let stable = has_baseline.then(|| ("stable", sample.stable.requests()));
    let mut counts = [("new", sample.canary.requests())].into_iter().chain(stable);
    match counts.find(|(_, count)| *count < u64::from(gate.requests)) {
        Some((version, count)) => GateVerdict::Wait(format!(
            "the {version} version has served {count} of the {} requests that the gate needs",
            gate.requests
        )),
        None => GateVerdict::Pass,
    }
}

fn check_errors(limit: BasisPoints, sample: &StepSample, has_baseline: bool) -> GateVerdict {
    let (canary, stable) = (sample.canary.reading(), sample.stable.reading());
    let mut excess = RateEstimate::new(canary.errors as f64, canary.requests);
    let mut numbers = format!(
        "the new version failed {} of {} requests ({})",
        canary.errors,
        canary.requests,
        canary.error_rate()
    );
    if has_baseline {
        excess = excess.minus(RateEstimate::new(stable.errors as f64, stable.requests));
        numbers += &format!(
            ", and the stable one {} of {} ({})",
            stable.errors,
            stable.requests,
            stable.error_rate()
        );
    }
    let allowed = limit.fraction();
    // During an outage of a dependency, a broken version is no worse than a working one.
    let mostly_fails = canary.errors * 2 > canary.requests;
    if excess.value <= allowed && mostly_fails {
        GateVerdict::Wait(format!("most requests fail, so the gate cannot judge: {numbers}"))
    } else if excess.value <= allowed && excess.high < allowed * 2.0 {
        GateVerdict::Pass
    } else if excess.value > allowed && excess.low > allowed / 2.0 && canary.errors >= EVIDENCE_MIN
    {
        let more = if has_baseline { " more" } else { "" };
        let reason = format!("{numbers}; the gate allows {limit}{more}");
        GateVerdict::Fail { reason, trace: sample.failed_trace.clone() }
    } else {
        GateVerdict::Wait(format!("the gate needs more requests to judge errors: {numbers}"))
    }
}

/// The new version's percentile is within the limit if at most 1% of its requests exceed the limit.
/// It fails only if that share is surely above 1%, given that the limit is itself an estimate.
fn check_p99(margin: BasisPoints, sample: &StepSample) -> GateVerdict {
    let StepSample { stable, canary, slow_trace, .. } = sample;
    let stable_us = stable.p99_us();
    let slow =
        canary.count_slower(stable_us + (stable_us * margin.fraction()).max(P99_MARGIN_MIN_US));
    let share = RateEstimate::new(slow as f64, canary.requests());
    let baseline = RateEstimate::new(stable.requests() as f64 * TAIL, stable.requests());
    let numbers = format!(
        "the new version's p99 is {:.1}ms over {} requests, and the stable one's {:.1}ms over {}",
        canary.p99_us() / 1e3,
        canary.requests(),
        stable_us / 1e3,
        stable.requests()
    );
    if share.minus(baseline).low > TAIL / 2.0 && slow >= EVIDENCE_MIN {
        let trace = slow_trace.as_ref().map(|trace| trace.id.clone());
        GateVerdict::Fail { reason: format!("{numbers}; the gate allows +{margin}"), trace }
    } else if share.value <= TAIL || share.high < TAIL * 2.0 {
        GateVerdict::Pass
    } else {
        GateVerdict::Wait(format!("the gate needs more requests to judge latency: {numbers}"))
    }
}

/// A measured rate with its confidence bounds.
#[derive(Clone, Copy)]
struct RateEstimate {
    low: f64,
    value: f64,
    high: f64,
}

impl RateEstimate {
    /// Computes Wilson's score interval, which also holds for rates near zero.
    fn new(hits: f64, total: u64) -> Self {
        let total = total as f64;
        // A restarted daemon may have counted an error in trailers without its request.
        let hits = hits.min(total);
        let value = hits / total.max(1.0);
        let center = (hits + Z * Z / 2.0) / (total + Z * Z);
        let radius = Z * (hits * (1.0 - value) + Z * Z / 4.0).sqrt() / (total + Z * Z);
        Self { low: center - radius, value, high: center + radius }
    }

    /// Computes Newcombe's interval for the difference of two rates.
    fn minus(self, other: Self) -> Self {
        let value = self.value - other.value;
        let low = value - (self.value - self.low).hypot(other.high - other.value);
        let high = value + (self.high - self.value).hypot(other.value - other.low);
        Self { low, value, high }
    }
}
