//! Chooses a service's instance count from its load.
//!
//! Each target gives a *demand*: the total load divided by the load that one instance should carry.
//! The count rises when the highest demand clearly exceeds it. It falls only to the highest demand
//! of a whole window, so that a fluctuating load keeps the instances for its peaks.

use std::collections::VecDeque;

use synod_spec::{Autoscale, Service};
use synod_text::format_duration;

/// The factor by which the demand must exceed the count before instances are added.
const TOLERANCE: f64 = 1.1;
/// The demand is the median of this many samples, which removes single spikes.
const SMOOTHING: usize = 3;

/// The load of all instances together since the previous sample. `None` means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ServiceLoad {
    pub ready: u32,
    pub cpu_cores: Option<f64>,
    pub requests_per_second: f64,
    pub lag: Option<u64>,
    /// Whether a live node did not report, so that the real load may be higher.
    pub is_partial: bool,
}

/// The recent load of one service. A new leader starts with none, and so removes no instance during
/// its first window.
#[derive(Debug, Default)]
pub struct Autoscaler {
    /// The count and the settings that `window` was measured with, and their start time.
    basis: Option<(u32, Autoscale, u64)>,
    samples: VecDeque<InstanceDemand>,
    /// The smoothed demands of the last window, with their times.
    window: VecDeque<(u64, InstanceDemand)>,
    previous: ServiceLoad,
    /// The requests per second that one instance handled during the last backlog.
    throughput: Option<f64>,
}

#[derive(Clone, Debug)]
struct InstanceDemand {
    instances: f64,
    /// The measurement and its target, or the reason that it is missing.
    cause: String,
    is_measured: bool,
}

impl Autoscaler {
    /// Adds a sample at the monotonic time `now_ms`, and returns a count with its reason. The count
    /// equals the current one if a measurement has been missing for a whole window.
    pub fn decide(
        &mut self,
        spec: &Service,
        load: &ServiceLoad,
        now_ms: u64,
    ) -> Option<(u32, String)> {
        let (settings, count) = (spec.autoscale?, spec.instances);
        if self.basis.take_if(|basis| (basis.0, basis.1) != (count, settings)).is_some() {
            self.samples.clear();
            self.window.clear();
        }
        let (.., since_ms) = *self.basis.get_or_insert((count, settings, now_ms));
        let demand = self.demand(spec, &settings, load)?;
        self.previous = *load;
        let demand = self.smooth(demand)?;
        let fit = |instances: f64| (instances.ceil() as u32).max(settings.min).min(settings.max);
        let required = fit(demand.instances / TOLERANCE);
        if required > count {
            return Some((required, demand.cause));
        }
        let window_ms = u64::try_from(settings.window.as_millis()).unwrap_or(u64::MAX);
        self.window.retain(|(at_ms, _)| now_ms - at_ms <= window_ms);
        self.window.push_back((now_ms, demand));
        if now_ms - since_ms < window_ms {
            return None;
        }
        let mut demands = self.window.iter().map(|(_, demand)| demand);
        let peak = demands.clone().max_by(|a, b| a.instances.total_cmp(&b.instances))?;
        if demands.all(|demand| !demand.is_measured) {
            return Some((count, peak.cause.clone()));
        }
        let window = format_duration(settings.window);
        let sufficient = fit(peak.instances);
        (sufficient < count)
            .then(|| (sufficient, format!("the peak in {window} was {}", peak.cause)))
    }

    /// Returns whether the recent samples all had their measurements.
    #[must_use]
    pub fn is_measuring(&self) -> bool {
        self.samples.len() == SMOOTHING && self.samples.iter().all(|demand| demand.is_measured)
    }

    fn smooth(&mut self, demand: InstanceDemand) -> Option<InstanceDemand> {
        self.samples.truncate(SMOOTHING - 1);
        self.samples.push_front(demand);
        let mut sorted: Vec<_> = self.samples.iter().collect();
        sorted.sort_by(|a, b| a.instances.total_cmp(&b.instances));
        (sorted.len() == SMOOTHING).then(|| sorted[SMOOTHING / 2].clone())
    }

    /// Returns the highest demand. A missing measurement demands the current count.
    fn demand(
        &mut self,
        spec: &Service,
        settings: &Autoscale,
        load: &ServiceLoad,
    ) -> Option<InstanceDemand> {
        let count = f64::from(spec.instances);
        let measured = |instances, cause| InstanceDemand { instances, cause, is_measured: true };
        let unknown = |subject| InstanceDemand {
            instances: count,
            cause: format!("{subject} is unknown"),
            is_measured: false,
        };
        let cpu = settings.cpu.map(|target| {
            let Some(cores) = load.cpu_cores else { return unknown("the CPU usage") };
            let total = cores / spec.resources.cpu_millis.map_or(1.0, |millis| millis as f64 / 1e3);
            let cause =
                format!("{:.0}% CPU per instance; the target is {target}", total / count * 100.0);
            measured(total / target.fraction(), cause)
        });
        let requests = settings.requests_per_hour.map(|per_hour| {
            let (total, target) = (load.requests_per_second, per_hour as f64 / 3600.0);
            let cause =
                format!("{:.1} requests/s per instance; the target is {target:.1}", total / count);
            measured(total / target, cause)
        });
        let lag = settings.lag.map(|target| {
            let Some(lag) = load.lag else { return unknown("the lag") };
            let cause = format!(
                "a lag of {lag} at {:.1} events/s; the target is {target} per instance",
                load.requests_per_second
            );
            measured(self.lag_demand(lag, target, spec.instances, load), cause)
        });
        let partial = load.is_partial.then(|| unknown("the load on a node"));
        let demands = [cpu, requests, lag, partial].into_iter().flatten();
        demands.max_by(|a, b| a.instances.total_cmp(&b.instances))
    }

    /// Lag is zero with any sufficient count, so by itself it would remove needed instances. The
    /// throughput during the last backlog shows how many the current rate needs.
    fn lag_demand(&mut self, lag: u64, target: u64, count: u32, load: &ServiceLoad) -> f64 {
        let before = self.previous.lag.unwrap_or(0);
        let is_steady = load.ready >= count && self.previous.ready == load.ready;
        if is_steady && lag.min(before) > target && load.requests_per_second > 0.0 {
            self.throughput = Some(load.requests_per_second / f64::from(load.ready));
        }
        let for_rate = match self.throughput {
            Some(each) => load.requests_per_second / each * TOLERANCE,
            // One instance less can cause only a small backlog.
            None if load.requests_per_second > 0.0 => f64::from(count) - 1.0,
            None => 0.0,
        };
        let for_lag = lag as f64 / target as f64;
        // Instances that are still starting may be all that the backlog needs.
        let limit = if is_steady { f64::INFINITY } else { f64::from(count) };
        for_lag.min(limit).max(for_rate.min(f64::from(count)))
    }
}
