//! Request counts and latencies of an app's services, per time step.
//!
//! The last few minutes come from the data plane's counters, in slices of a few seconds. Earlier
//! data comes from the metrics that the daemon records every 30 seconds.

mod nodes;

use std::collections::BTreeMap;
use std::ops::Range;

use synod_proxy::{LATENCY_BOUNDS_US, RecentTraffic, RouteStats, SLICE_US, is_failure};
use synod_telemetry::{MetricQuery, Series, quantile};

use crate::chart::{Chart, ChartLine, EventMarker};
use crate::console::Console;
use crate::display::{DisplayUnit, Quantity};
use crate::error::PageError;
use crate::series;
use crate::window::{MINUTE_US, SECOND_US, TimeWindow};

/// Interval at which the daemon records the counters.
const RECORD_INTERVAL_US: u64 = 30 * SECOND_US;

/// Length of the period that current statistics cover.
const CURRENT_PERIOD_US: u64 = 30 * SECOND_US;

/// A service and a route. The route is empty for the service address.
type ServiceRoute = (String, String);

pub(crate) struct AppTraffic {
    window: TimeWindow,
    by_route: BTreeMap<ServiceRoute, RequestSeries>,
    /// Length of the period that `RequestSeries::current` covers.
    current_period_us: u64,
}

/// Requests over time.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestSeries {
    pub(crate) steps: Vec<RequestTotals>,
    /// The counts at the end of the window.
    pub(crate) current: RequestTotals,
}

/// Request counts for a period. They are fractional where a count is spread over several steps.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct RequestTotals {
    pub(crate) requests: f64,
    pub(crate) failed: f64,
    /// Responses with a 4xx status.
    pub(crate) client_errors: f64,
    latencies: [f64; LATENCY_BOUNDS_US.len() + 1],
}

/// Request statistics at the end of a window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrafficStats {
    pub(crate) rate: Quantity,
    pub(crate) failed: Quantity,
    pub(crate) client_errors: Quantity,
    pub(crate) p50: Quantity,
    pub(crate) p99: Quantity,
    /// Number of failed requests in the whole window.
    pub(crate) failures: u64,
}

impl AppTraffic {
    pub(crate) async fn read(
        console: &Console,
        app: &str,
        window: TimeWindow,
    ) -> Result<Self, PageError> {
        let since_us = window.first_step_us().min(current_period_start_us(window));
        if let Some(view) = &console.deps.cluster_view {
            return nodes::read(console, view, app, window, since_us).await;
        }
        let recent = console.deps.data_plane.recent_traffic(app, since_us);
        let stored = read_stored(console, app, window, recent.since_us).await?;
        Ok(Self::new(window, &recent, &stored))
    }

    pub(crate) fn new(window: TimeWindow, recent: &RecentTraffic, stored: &[Series]) -> Self {
        let mut traffic = Self { window, by_route: BTreeMap::new(), current_period_us: 0 };
        let mut counted_since_us = recent.since_us;
        for (at_us, slice) in recent.slices.iter().filter(|(at_us, _)| *at_us < window.until_us) {
            for route_stats in slice {
                let service =
                    route_stats.service.split_once('/').map_or("", |(_, service)| service);
                traffic.add(
                    (service, &route_stats.route),
                    *at_us,
                    at_us + SLICE_US,
                    &RequestTotals::from_report(route_stats),
                );
            }
        }
        for ((service, route), totals) in totals(stored) {
            let mut totals = totals.into_iter();
            let Some((mut before_us, mut before)) = totals.next() else { continue };
            for (at_us, total) in totals {
                // Unchanged counters are not recorded, so the increase happened within the last
                // interval. A decrease means that a daemon restart reset the counter.
                let from_us =
                    before_us.max(at_us.saturating_sub(window.step_us().max(RECORD_INTERVAL_US)));
                let (to_us, mut delta) = (at_us.min(recent.since_us), total);
                delta.add(&before, if total.requests < before.requests { 0.0 } else { -1.0 });
                if from_us < to_us {
                    counted_since_us = counted_since_us.min(from_us);
                    let mut part = RequestTotals::default();
                    part.add(&delta, (to_us - from_us) as f64 / (at_us - from_us) as f64);
                    traffic.add((&service, &route), from_us, to_us, &part);
                }
                (before_us, before) = (at_us, total);
            }
        }
        // Just after the daemon's first start, the counters cover a shorter period.
        let since_us =
            current_period_start_us(window).max(if window.is_live { counted_since_us } else { 0 });
        Self {
            current_period_us: window.until_us.saturating_sub(since_us).max(SECOND_US),
            ..traffic
        }
    }

    fn add(
        &mut self,
        (service, route): (&str, &str),
        from_us: u64,
        to_us: u64,
        counts: &RequestTotals,
    ) {
        let window = self.window;
        let series = self.by_route.entry((service.to_owned(), route.to_owned())).or_default();
        series.steps.resize(window.steps(), RequestTotals::default());
        let length = (to_us - from_us) as f64;
        for (step, overlap_us) in window.overlaps(from_us, to_us) {
            series.steps[step].add(counts, overlap_us as f64 / length);
        }
        // The slice in progress holds no future requests, so it counts in full.
        let end_us = if window.is_live { to_us } else { to_us.min(window.until_us) };
        series.current.add(
            counts,
            end_us.saturating_sub(from_us.max(current_period_start_us(window))) as f64 / length,
        );
    }

    /// Returns the period that [`TrafficStats`] covers.
    pub(crate) fn current_period(&self) -> Range<u64> {
        self.window.until_us.saturating_sub(self.current_period_us)..self.window.until_us
    }

    /// Iterates over `(service, route, series)`. The route is empty for the service address.
    pub(crate) fn routes(&self) -> impl Iterator<Item = (&str, &str, &RequestSeries)> {
        self.by_route.iter().map(|((service, route), series)| (&**service, &**route, series))
    }

    /// Sums the series whose service and route satisfy `predicate`.
    pub(crate) fn sum(&self, predicate: impl Fn(&str, &str) -> bool) -> RequestSeries {
        let mut sum = RequestSeries {
            steps: vec![RequestTotals::default(); self.window.steps()],
            ..RequestSeries::default()
        };
        for (_, _, series) in self.routes().filter(|(service, route, _)| predicate(service, route))
        {
            sum.current.add(&series.current, 1.0);
            sum.steps.iter_mut().zip(&series.steps).for_each(|(sum, step)| sum.add(step, 1.0));
        }
        sum
    }

    pub(crate) fn stats(&self, series: &RequestSeries) -> TrafficStats {
        self.stats_from_totals(&series.current, series.total().failed)
    }

    pub(crate) fn stats_from_totals(&self, current: &RequestTotals, failures: f64) -> TrafficStats {
        let fraction = |part: f64| {
            Quantity((current.requests > 0.0).then(|| part / current.requests), DisplayUnit::Ratio)
        };
        let rate = current.requests * SECOND_US as f64 / self.current_period_us as f64;
        TrafficStats {
            rate: Quantity((rate > 0.0).then_some(rate), DisplayUnit::PerSecond),
            failed: fraction(current.failed),
            client_errors: fraction(current.client_errors),
            p50: Quantity(current.latency_us(0.5), DisplayUnit::Micros),
            p99: Quantity(current.latency_us(0.99), DisplayUnit::Micros),
            failures: failures.ceil() as u64,
        }
    }

    /// Returns the per-second rate of `count` in each step, or `None` for a step that has just
    /// started.
    pub(crate) fn rates(
        &self,
        series: &RequestSeries,
        count: fn(&RequestTotals) -> f64,
    ) -> Vec<Option<f64>> {
        let window = self.window;
        // The data plane reports once a second, so live counts lag by half a second on average.
        let counted_until_us = window.until_us - if window.is_live { SECOND_US / 2 } else { 0 };
        let rate = |(step, counts): (usize, &RequestTotals)| {
            let start_us = window.first_step_us() + step as u64 * window.step_us();
            let is_complete = counted_until_us >= start_us + window.step_us() || !window.is_live;
            let length_us = if is_complete {
                window.step_us()
            } else {
                counted_until_us.saturating_sub(start_us)
            };
            (length_us >= SLICE_US).then(|| count(counts) * SECOND_US as f64 / length_us as f64)
        };
        series.steps.iter().enumerate().map(rate).collect()
    }

    /// Returns the request, failure and latency charts, for one service or for all.
    pub(crate) fn charts(&self, service: Option<&str>, marks: &[EventMarker]) -> Vec<Chart> {
        let series = &self.sum(|name, _| service.is_none_or(|service| service == name));
        let title = if service.is_some() { "Requests" } else { "Requests of all services" };
        let stats = self.stats(series);
        let latency =
            |fraction| series.steps.iter().map(|step| step.latency_us(fraction)).collect();
        let chart = |title, unit, lines| Chart::new(title, unit, self.window, lines, marks);
        let requests =
            ChartLine::new("requests", "first", self.rates(series, |step| step.requests));
        let ratio = |step: &RequestTotals| {
            Some(if step.requests > 0.0 { step.failed / step.requests } else { 0.0 })
        };
        let failed = ChartLine::new("failed", "bad", series.steps.iter().map(ratio).collect());
        let latencies = vec![
            ChartLine::new("p99", "first", latency(0.99)),
            ChartLine::new("p50", "rest", latency(0.5)),
        ];
        vec![
            chart(title, DisplayUnit::PerSecond, vec![requests]).with_headline(stats.rate, ""),
            chart("Failed", DisplayUnit::Ratio, vec![failed])
                .with_headline(stats.failed, stats.tone()),
            chart("Latency", DisplayUnit::Micros, latencies).with_headline(stats.p99, ""),
        ]
    }
}

/// Reads the gateway's recorded metrics for the part of `window` before `until_us`.
async fn read_stored(
    console: &Console,
    app: &str,
    window: TimeWindow,
    until_us: u64,
) -> Result<Vec<Series>, PageError> {
    let mut stored = Vec::new();
    if window.first_step_us() < until_us {
        for name in series::GATEWAY_METRICS {
            let query = MetricQuery {
                app: Some(app.to_owned()),
                name: Some(name.to_owned()),
                since_us: Some(window.first_step_us().saturating_sub(window.step_us() + MINUTE_US)),
                until_us: Some(window.until_us.min(until_us) + RECORD_INTERVAL_US),
                step_us: window.step_us(),
                limit: usize::MAX,
                ..MetricQuery::default()
            };
            stored.extend(
                console.query_telemetry(move |telemetry| series::read(telemetry, &query)).await?,
            );
        }
    }
    Ok(stored)
}

/// Returns the start of the current period, aligned to a slice.
fn current_period_start_us(window: TimeWindow) -> u64 {
    let length_us =
        if window.is_live { CURRENT_PERIOD_US } else { CURRENT_PERIOD_US.max(window.step_us()) };
    let since_us = window.until_us.saturating_sub(length_us);
    since_us - since_us % SLICE_US
}

/// Returns the cumulative counts of each service and route at each recorded time.
fn totals(stored: &[Series]) -> BTreeMap<ServiceRoute, BTreeMap<u64, RequestTotals>> {
    let mut totals: BTreeMap<ServiceRoute, BTreeMap<u64, RequestTotals>> = BTreeMap::new();
    for series in stored {
        let route =
            series.attributes.get("route").and_then(|route| route.as_str()).unwrap_or_default();
        let status =
            series.attributes.get("status").and_then(|status| status.as_u64()?.try_into().ok());
        let route_totals = totals.entry((series.service.clone(), route.to_owned())).or_default();
        for point in &series.points {
            let counts = route_totals.entry(point.at_us).or_default();
            match status {
                Some(status) => counts.add_responses(status, point.value.unwrap_or_default()),
                None => counts.add_latencies(&point.buckets),
            }
        }
    }
    totals
}

impl RequestSeries {
    pub(crate) fn total(&self) -> RequestTotals {
        let mut all = RequestTotals::default();
        self.steps.iter().for_each(|step| all.add(step, 1.0));
        all
    }
}

impl RequestTotals {
    fn from_report(route_stats: &RouteStats) -> Self {
        let mut counts = Self::default();
        route_stats
            .responses
            .iter()
            .for_each(|(status, count)| counts.add_responses(*status, *count as f64));
        counts.add_latencies(&route_stats.latencies);
        counts
    }

    fn add_responses(&mut self, status: u16, count: f64) {
        self.requests += count;
        self.failed += if is_failure(status) { count } else { 0.0 };
        self.client_errors += if (400..500).contains(&status) { count } else { 0.0 };
    }

    fn add_latencies(&mut self, latencies: &[u64]) {
        self.latencies.iter_mut().zip(latencies).for_each(|(sum, count)| *sum += *count as f64);
    }

    /// Adds `other` times `factor`, clamping each count at zero.
    pub(crate) fn add(&mut self, other: &Self, factor: f64) {
        let add = |sum: &mut f64, delta: f64| *sum = (*sum + delta * factor).max(0.0);
        add(&mut self.requests, other.requests);
        add(&mut self.failed, other.failed);
        add(&mut self.client_errors, other.client_errors);
        self.latencies.iter_mut().zip(other.latencies).for_each(|(sum, delta)| add(sum, delta));
    }

    fn latency_us(&self, fraction: f64) -> Option<f64> {
        quantile(fraction, &self.latencies, &LATENCY_BOUNDS_US.map(|bound| bound as f64))
    }
}

impl TrafficStats {
    /// Returns the CSS color class: `bad` if requests fail now, and `busy` if some failed earlier
    /// in the window.
    pub(crate) fn tone(&self) -> &'static str {
        match self.failures {
            _ if self.failed.is_nonzero() => "bad",
            0 => "",
            _ => "busy",
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const START_US: u64 = 6000 * SECOND_US;

    fn at(seconds: u64) -> u64 {
        START_US + seconds * SECOND_US
    }

    #[test]
    fn merges_stored_and_recent_counts_without_overlap() {
        let points = [(0, 100), (30, 160), (60, 30), (90, 90)];
        let points = points.map(|(seconds, value)| json!({ "at_us": at(seconds), "value": value }));
        let stored = json!([{
            "name": "synod.requests", "unit": "", "kind": "sum", "app": "shop", "service": "web", "instance": "",
            "attributes": { "route": "", "status": 200 }, "points": points,
        }]);
        let failed = RouteStats {
            service: "shop/web".into(),
            responses: [(503, 15)].into(),
            ..RouteStats::default()
        };
        let recent = RecentTraffic { since_us: at(75), slices: [(at(290), vec![failed])].into() };
        let window = TimeWindow { since_us: at(0), until_us: at(300), is_live: true };
        let traffic =
            AppTraffic::new(window, &recent, &serde_json::from_value::<Vec<_>>(stored).unwrap());
        let series = traffic.sum(|_, _| true);
        // 60, then 30 after a daemon restart, half of the next 60, and the 15 recent requests.
        assert_eq!(series.total().requests.round(), 60.0 + 30.0 + 30.0 + 15.0);
        assert_eq!(traffic.rates(&series, |step| step.requests)[0], Some(2.0));
        let stats = traffic.stats(&series);
        assert_eq!((stats.rate.0, stats.failed.0, stats.failures), (Some(0.5), Some(1.0), 15));
    }
}
