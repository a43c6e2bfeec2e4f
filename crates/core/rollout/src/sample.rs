//! The requests that the two versions of a rollout have served.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_placement::{GateReading, VersionReading};

/// Each latency bucket ends about 2% above the previous one.
const BUCKETS_PER_DOUBLING: f64 = 32.0;

/// One step of one rollout. Nodes count by step, so a new leader needs no earlier reading.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StepId {
    /// `<app>/<service>`.
    pub service: String,
    pub rollout: u64,
    pub step: u32,
}

/// The requests of one step. Samples of several periods or nodes add up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepSample {
    pub stable: VersionSample,
    pub canary: VersionSample,
    /// The id of a stored trace in which the new version failed.
    pub failed_trace: Option<String>,
    /// The slowest stored trace of the new version.
    pub slow_trace: Option<SlowTrace>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SlowTrace {
    pub latency_us: u64,
    pub id: String,
}

impl StepSample {
    pub fn add(&mut self, other: &Self) {
        self.stable.add(&other.stable);
        self.canary.add(&other.canary);
        self.failed_trace = other.failed_trace.clone().or(self.failed_trace.take());
        self.slow_trace = other.slow_trace.clone().max(self.slow_trace.take());
    }

    pub(crate) fn reading(&self) -> GateReading {
        let trace = self.failed_trace.clone();
        GateReading { stable: self.stable.reading(), canary: self.canary.reading(), trace }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionSample {
    pub errors: u64,
    /// The number of requests in each logarithmic bucket.
    latencies: BTreeMap<u16, u64>,
}

impl VersionSample {
    pub fn record(&mut self, latency: Duration, has_failed: bool) {
        self.errors += u64::from(has_failed);
        *self.latencies.entry(bucket(latency.as_secs_f64() * 1e6)).or_default() += 1;
    }

    #[must_use]
    pub fn requests(&self) -> u64 {
        self.latencies.values().sum()
    }

    fn add(&mut self, other: &Self) {
        self.errors += other.errors;
        for (bucket, count) in &other.latencies {
            *self.latencies.entry(*bucket).or_default() += count;
        }
    }

    /// Returns the upper bound of the 99th percentile's bucket.
    pub(crate) fn p99_us(&self) -> f64 {
        let (allowed, mut slower) = (self.requests() / 100, 0);
        let found = self.latencies.iter().rev().find(|(_, count)| {
            slower += **count;
            slower > allowed
        });
        found.map_or(0.0, |(bucket, _)| (f64::from(*bucket) / BUCKETS_PER_DOUBLING).exp2())
    }

    /// Counts the requests in the buckets above that of `limit_us`.
    pub(crate) fn count_slower(&self, limit_us: f64) -> u64 {
        self.latencies.range(bucket(limit_us).saturating_add(1)..).map(|(_, count)| count).sum()
    }

    pub(crate) fn reading(&self) -> VersionReading {
        VersionReading {
            requests: self.requests(),
            errors: self.errors,
            p99_us: self.p99_us() as u64,
        }
    }
}

fn bucket(latency_us: f64) -> u16 {
    (latency_us.max(1.0).log2() * BUCKETS_PER_DOUBLING).ceil() as u16
}
