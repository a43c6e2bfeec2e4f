//! What the services of an app were asked, step by step.
//!
//! The last minutes come from the data plane's counts, by slices of seconds. Earlier times come from the metrics that
//! the daemon keeps twice a minute.

use std::collections::BTreeMap;
use std::ops::Range;

use synod_proxy::{LATENCY_BOUNDS_US, RecentTraffic, RouteStats, SLICE_US, is_failure};
use synod_telemetry::{MetricQuery, Series, quantile};

use crate::chart::{Chart, Line, Mark};
use crate::console::Console;
use crate::figure::{Figure, Unit};
use crate::series;
use crate::trouble::Trouble;
use crate::window::{MINUTE_US, SECOND_US, Window};

/// How often the daemon keeps its counts.
const KEPT_EVERY_US: u64 = 30 * SECOND_US;

/// Figures of "now" are those of so long a time.
const NOW_US: u64 = 30 * SECOND_US;

/// A service, and a route or none.
type Way = (String, String);

pub(crate) struct Traffic {
    window: Window,
    ways: BTreeMap<Way, Course>,
    /// How long the time is that `Course::now` counts.
    now_us: u64,
}

/// Requests over time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Course {
    pub(crate) steps: Vec<Counts>,
    /// At the end of the window.
    pub(crate) now: Counts,
}

/// Requests in a time. They may be fractions, where a count is spread over steps.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Counts {
    pub(crate) requests: f64,
    pub(crate) failed: f64,
    /// With a status from 400 to 499.
    pub(crate) refused: f64,
    latencies: [f64; LATENCY_BOUNDS_US.len() + 1],
}

/// How requests go at the end of a window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figures {
    pub(crate) rate: Figure,
    pub(crate) failed: Figure,
    pub(crate) refused: Figure,
    pub(crate) p50: Figure,
    pub(crate) p99: Figure,
    /// How many have failed in the whole window.
    pub(crate) failures: u64,
}

impl Traffic {
    pub(crate) async fn read(
        console: &Console,
        app: &str,
        window: Window,
    ) -> Result<Self, Trouble> {
        let lately =
            console.parts.view.recent_traffic(app, window.first_us().min(now_since_us(window)));
        let mut kept = Vec::new();
        if window.first_us() < lately.since_us {
            for name in series::OF_GATEWAY {
                let query = MetricQuery {
                    app: Some(app.to_owned()),
                    name: Some(name.to_owned()),
                    since_us: Some(window.first_us().saturating_sub(window.step_us() + MINUTE_US)),
                    until_us: Some(window.until_us.min(lately.since_us) + KEPT_EVERY_US),
                    step_us: window.step_us(),
                    limit: usize::MAX,
                    ..MetricQuery::default()
                };
                kept.extend(console.ask(move |telemetry| series::read(telemetry, &query)).await?);
            }
        }
        Ok(Self::new(window, &lately, &kept))
    }

    pub(crate) fn new(window: Window, lately: &RecentTraffic, kept: &[Series]) -> Self {
        let mut traffic = Self { window, ways: BTreeMap::new(), now_us: 0 };
        let mut counted_since_us = lately.since_us;
        for (at_us, slice) in lately.slices.iter().filter(|(at_us, _)| *at_us < window.until_us) {
            for served in slice {
                let service = served.service.split_once('/').map_or("", |(_, service)| service);
                traffic.add(
                    (service, &served.route),
                    *at_us,
                    at_us + SLICE_US,
                    &Counts::of(served),
                );
            }
        }
        for ((service, route), totals) in totals(kept) {
            let mut totals = totals.into_iter();
            let Some((mut before_us, mut before)) = totals.next() else { continue };
            for (at_us, total) in totals {
                // Counts are not kept while they stay the same, and begin anew with the daemon.
                let from_us =
                    before_us.max(at_us.saturating_sub(window.step_us().max(KEPT_EVERY_US)));
                let (to_us, mut more) = (at_us.min(lately.since_us), total);
                more.add(&before, if total.requests < before.requests { 0.0 } else { -1.0 });
                if from_us < to_us {
                    counted_since_us = counted_since_us.min(from_us);
                    let mut part = Counts::default();
                    part.add(&more, (to_us - from_us) as f64 / (at_us - from_us) as f64);
                    traffic.add((&service, &route), from_us, to_us, &part);
                }
                (before_us, before) = (at_us, total);
            }
        }
        // The first daemon has counted for less when it has just begun.
        let since_us = now_since_us(window).max(if window.is_live { counted_since_us } else { 0 });
        Self { now_us: window.until_us.saturating_sub(since_us).max(SECOND_US), ..traffic }
    }

    fn add(&mut self, (service, route): (&str, &str), from_us: u64, to_us: u64, counts: &Counts) {
        let window = self.window;
        let course = self.ways.entry((service.to_owned(), route.to_owned())).or_default();
        course.steps.resize(window.steps(), Counts::default());
        let length = (to_us - from_us) as f64;
        for (step, part_us) in window.overlaps(from_us, to_us) {
            course.steps[step].add(counts, part_us as f64 / length);
        }
        // The slice that goes on has nothing from after the present.
        let end_us = if window.is_live { to_us } else { to_us.min(window.until_us) };
        course
            .now
            .add(counts, end_us.saturating_sub(from_us.max(now_since_us(window))) as f64 / length);
    }

    /// The time of which figures tell.
    pub(crate) fn now(&self) -> Range<u64> {
        self.window.until_us.saturating_sub(self.now_us)..self.window.until_us
    }

    /// Each service with each of its routes, and with an empty one for its own address.
    pub(crate) fn ways(&self) -> impl Iterator<Item = (&str, &str, &Course)> {
        self.ways.iter().map(|((service, route), course)| (&**service, &**route, course))
    }

    /// The sum of the ways that are meant, by service and route.
    pub(crate) fn sum(&self, is_meant: impl Fn(&str, &str) -> bool) -> Course {
        let mut sum =
            Course { steps: vec![Counts::default(); self.window.steps()], ..Course::default() };
        for (_, _, course) in self.ways().filter(|(service, route, _)| is_meant(service, route)) {
            sum.now.add(&course.now, 1.0);
            sum.steps.iter_mut().zip(&course.steps).for_each(|(sum, step)| sum.add(step, 1.0));
        }
        sum
    }

    pub(crate) fn figures(&self, course: &Course) -> Figures {
        self.figures_of(&course.now, course.all().failed)
    }

    pub(crate) fn figures_of(&self, now: &Counts, failures: f64) -> Figures {
        let share =
            |part: f64| Figure((now.requests > 0.0).then(|| part / now.requests), Unit::Share);
        let rate = now.requests * SECOND_US as f64 / self.now_us as f64;
        Figures {
            rate: Figure((rate > 0.0).then_some(rate), Unit::PerSecond),
            failed: share(now.failed),
            refused: share(now.refused),
            p50: Figure(now.latency_us(0.5), Unit::Micros),
            p99: Figure(now.latency_us(0.99), Unit::Micros),
            failures: failures.ceil() as u64,
        }
    }

    /// A count of each step, per second. A step that has just begun has none.
    pub(crate) fn rates(&self, course: &Course, count: fn(&Counts) -> f64) -> Vec<Option<f64>> {
        let window = self.window;
        // The data plane tells once a second.
        let known_us = window.until_us - if window.is_live { SECOND_US / 2 } else { 0 };
        let rate = |(step, counts): (usize, &Counts)| {
            let begin_us = window.first_us() + step as u64 * window.step_us();
            let is_whole = known_us >= begin_us + window.step_us() || !window.is_live;
            let length_us =
                if is_whole { window.step_us() } else { known_us.saturating_sub(begin_us) };
            (length_us >= SLICE_US).then(|| count(counts) * SECOND_US as f64 / length_us as f64)
        };
        course.steps.iter().enumerate().map(rate).collect()
    }

    /// Requests, failures and latencies, of one service or of all.
    pub(crate) fn charts(&self, service: Option<&str>, marks: &[Mark]) -> Vec<Chart> {
        let course = &self.sum(|name, _| service.is_none_or(|service| service == name));
        let title = if service.is_some() { "Requests" } else { "Requests of all services" };
        let figures = self.figures(course);
        let latency = |share| course.steps.iter().map(|step| step.latency_us(share)).collect();
        let chart = |title, unit, lines| Chart::new(title, unit, self.window, lines, marks);
        let requests = Line::new("requests", "first", self.rates(course, |step| step.requests));
        let failed = Line::new("failed", "bad", self.rates(course, |step| step.failed));
        let latencies =
            vec![Line::new("p99", "first", latency(0.99)), Line::new("p50", "rest", latency(0.5))];
        vec![
            chart(title, Unit::PerSecond, vec![requests]).with_figure(figures.rate, ""),
            chart("Failed", Unit::PerSecond, vec![failed])
                .with_figure(figures.failed, figures.tone()),
            chart("Latency", Unit::Micros, latencies).with_figure(figures.p99, ""),
        ]
    }
}

/// From when on a window's end counts as now: the beginning of a slice.
fn now_since_us(window: Window) -> u64 {
    let length_us = if window.is_live { NOW_US } else { NOW_US.max(window.step_us()) };
    let since_us = window.until_us.saturating_sub(length_us);
    since_us - since_us % SLICE_US
}

/// What each way had counted at each time at which its service's counts were kept.
fn totals(kept: &[Series]) -> BTreeMap<Way, BTreeMap<u64, Counts>> {
    let mut totals: BTreeMap<Way, BTreeMap<u64, Counts>> = BTreeMap::new();
    for series in kept {
        let route =
            series.attributes.get("route").and_then(|route| route.as_str()).unwrap_or_default();
        let status =
            series.attributes.get("status").and_then(|status| status.as_u64()?.try_into().ok());
        let of_way = totals.entry((series.service.clone(), route.to_owned())).or_default();
        for point in &series.points {
            let counts = of_way.entry(point.at_us).or_default();
            match status {
                Some(status) => counts.answer(status, point.value.unwrap_or_default()),
                None => counts.take(&point.buckets),
            }
        }
    }
    totals
}

impl Course {
    pub(crate) fn all(&self) -> Counts {
        let mut all = Counts::default();
        self.steps.iter().for_each(|step| all.add(step, 1.0));
        all
    }
}

impl Counts {
    fn of(served: &RouteStats) -> Self {
        let mut counts = Self::default();
        served.responses.iter().for_each(|(status, count)| counts.answer(*status, *count as f64));
        counts.take(&served.latencies);
        counts
    }

    fn answer(&mut self, status: u16, count: f64) {
        self.requests += count;
        self.failed += if is_failure(status) { count } else { 0.0 };
        self.refused += if (400..500).contains(&status) { count } else { 0.0 };
    }

    fn take(&mut self, latencies: &[u64]) {
        self.latencies.iter_mut().zip(latencies).for_each(|(sum, count)| *sum += *count as f64);
    }

    /// Adds so many times the other. No count falls below zero.
    pub(crate) fn add(&mut self, other: &Self, times: f64) {
        let add = |sum: &mut f64, more: f64| *sum = (*sum + more * times).max(0.0);
        add(&mut self.requests, other.requests);
        add(&mut self.failed, other.failed);
        add(&mut self.refused, other.refused);
        self.latencies.iter_mut().zip(other.latencies).for_each(|(sum, more)| add(sum, more));
    }

    fn latency_us(&self, share: f64) -> Option<f64> {
        quantile(share, &self.latencies, &LATENCY_BOUNDS_US.map(|bound| bound as f64))
    }
}

impl Figures {
    /// The colour's name: failing now, or earlier in the window.
    pub(crate) fn tone(&self) -> &'static str {
        match self.failures {
            _ if self.failed.is_some() => "bad",
            0 => "",
            _ => "busy",
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const BEGIN_US: u64 = 6000 * SECOND_US;

    fn at(seconds: u64) -> u64 {
        BEGIN_US + seconds * SECOND_US
    }

    #[test]
    fn kept_counts_and_those_of_lately_are_each_counted_once() {
        let points = [(0, 100), (30, 160), (60, 30), (90, 90)];
        let points = points.map(|(seconds, value)| json!({ "at_us": at(seconds), "value": value }));
        let kept = json!([{
            "name": "synod.requests", "unit": "", "kind": "sum", "app": "shop", "service": "web", "instance": "",
            "attributes": { "route": "", "status": 200 }, "points": points,
        }]);
        let failed = RouteStats {
            service: "shop/web".into(),
            responses: [(503, 15)].into(),
            ..RouteStats::default()
        };
        let lately = RecentTraffic { since_us: at(75), slices: [(at(290), vec![failed])].into() };
        let window = Window { since_us: at(0), until_us: at(300), is_live: true };
        let traffic =
            Traffic::new(window, &lately, &serde_json::from_value::<Vec<_>>(kept).unwrap());
        let course = traffic.sum(|_, _| true);
        // Sixty; thirty by a new daemon; half of the next sixty; and those of lately.
        assert_eq!(course.all().requests.round(), 60.0 + 30.0 + 30.0 + 15.0);
        assert_eq!(traffic.rates(&course, |step| step.requests)[0], Some(2.0));
        let figures = traffic.figures(&course);
        assert_eq!(
            (figures.rate.0, figures.failed.0, figures.failures),
            (Some(0.5), Some(1.0), 15)
        );
    }
}
