//! From the series of an instrument to lines: one for each group, with a value for each step.

use std::collections::BTreeMap;
use std::ops::Range;

use synod_telemetry::view::Point;
use synod_telemetry::{Series, quantile};

use crate::figure::Unit;
use crate::series::{OF_GATEWAY, is_counted};
use crate::window::{MINUTE_US, SECOND_US, Window};

/// Two points of a gauge that are further apart have nothing between them.
const GAP_US: u64 = 5 * MINUTE_US;

/// What is drawn of a histogram.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Statistic {
    Mean,
    Quantile(f64),
    Rate,
}

/// What a series measured between two times.
struct Stretch {
    from_us: u64,
    to_us: u64,
    value: f64,
    count: f64,
    buckets: Vec<f64>,
}

/// What all series of a group measured in a step, each times how long it did. So instances that follow one another
/// count as one.
#[derive(Clone, Default)]
struct Sum {
    time_us: Range<u64>,
    value: f64,
    count: f64,
    buckets: Vec<f64>,
}

/// The unit of the lines, and each group's values.
pub(crate) fn lines(
    all: &[Series],
    window: Window,
    statistic: Statistic,
    group_of: impl Fn(&Series) -> String,
) -> (Unit, BTreeMap<String, Vec<Option<f64>>>) {
    let Some(first) = all.first() else { return (Unit::Number, BTreeMap::new()) };
    let mut groups: BTreeMap<String, (&[f64], Vec<Option<Sum>>)> = BTreeMap::new();
    for series in all.iter().filter(|series| series.kind == first.kind) {
        let own = series.points.last().map_or(&[][..], |point| &point.bounds);
        let (bounds, sums) =
            groups.entry(group_of(series)).or_insert_with(|| (own, vec![None; window.steps()]));
        for stretch in stretches(series, window) {
            for (step, part_us) in window.overlaps(stretch.from_us, stretch.to_us) {
                let from_us =
                    stretch.from_us.max(window.first_us() + step as u64 * window.step_us());
                let sum = sums[step]
                    .get_or_insert_with(|| Sum { time_us: from_us..from_us, ..Sum::default() });
                sum.time_us =
                    sum.time_us.start.min(from_us)..sum.time_us.end.max(from_us + part_us);
                sum.value += stretch.value * part_us as f64;
                sum.count += stretch.count * part_us as f64;
                // Buckets with other bounds can't be added.
                if *bounds == own {
                    add(&mut sum.buckets, &stretch.buckets, part_us as f64);
                }
            }
        }
    }
    if OF_GATEWAY.contains(&&*first.name) {
        // Where it has no point, it has counted nothing.
        for (step, sum) in groups.values_mut().flat_map(|(_, sums)| sums.iter_mut().enumerate()) {
            let begin_us = window.first_us() + step as u64 * window.step_us();
            let time_us = begin_us..window.until_us.min(begin_us + window.step_us());
            let sum = sum.get_or_insert_default();
            sum.time_us = time_us.start..time_us.end.max(sum.time_us.end);
        }
    }
    let is_counted = is_counted(first);
    let (unit, scale) = match statistic {
        Statistic::Rate if is_counted => (Unit::PerSecond, 1.0),
        _ => unit(&first.unit, first.is_monotonic),
    };
    let value = |sum: &Sum, bounds: &[f64]| match statistic {
        _ if !is_counted => Some(sum.value / sum.length()),
        // Where all lie in one bucket, their mean tells more than its bounds.
        Statistic::Quantile(share)
            if sum.buckets.iter().filter(|count| **count > 0.0).count() > 1 =>
        {
            quantile(share, &sum.buckets, bounds)
        }
        Statistic::Mean | Statistic::Quantile(_) => {
            (sum.count > 0.0).then(|| sum.value / sum.count)
        }
        Statistic::Rate => Some(sum.count / sum.length()),
    };
    let lines = groups.into_iter().map(|(name, (bounds, sums))| {
        (name, sums.iter().map(|sum| Some(value(sum.as_ref()?, bounds)? * scale)).collect())
    });
    (unit, lines.collect())
}

impl Sum {
    fn length(&self) -> f64 {
        (self.time_us.end - self.time_us.start) as f64
    }
}

fn stretches(series: &Series, window: Window) -> Vec<Stretch> {
    let grows = series.is_monotonic || is_counted(series);
    let gap_us = GAP_US.max(2 * window.step_us());
    let mut stretches = Vec::new();
    for (place, point) in series.points.iter().enumerate() {
        let before = place.checked_sub(1).map(|place| &series.points[place]);
        let stretch = if grows {
            growth(before, point, series, window)
        } else {
            let before_us =
                before.map(|before| before.at_us).filter(|at_us| point.at_us - at_us <= gap_us);
            let from_us = before_us.unwrap_or(point.at_us.saturating_sub(1));
            point.value.map(|value| Stretch {
                from_us,
                to_us: point.at_us,
                value,
                count: 0.0,
                buckets: Vec::new(),
            })
        };
        stretches.extend(stretch);
    }
    // Until its next point is due the last one holds: else a sum would fall while some have reported and others not.
    if let Some(last) = stretches.last_mut().filter(|_| window.is_live) {
        let due_us = (last.to_us - last.from_us).clamp(MINUTE_US / 2, gap_us);
        if last.to_us.saturating_add(due_us + due_us / 4) >= window.until_us {
            last.to_us = last.to_us.max(window.until_us);
        }
    }
    stretches
}

/// By how much a counter grew in a second, up to a point.
fn growth(
    before: Option<&Point>,
    point: &Point,
    series: &Series,
    window: Window,
) -> Option<Stretch> {
    let size = |point: &Point| point.count.map(|count| count as f64).or(point.value);
    let mut from_us =
        point.since_us.filter(|_| series.is_delta).or(before.map(|before| before.at_us))?;
    if OF_GATEWAY.contains(&&*series.name) {
        from_us = from_us.max(point.at_us.saturating_sub(window.step_us().max(MINUTE_US / 2)));
    }
    let seconds = point.at_us.checked_sub(from_us).filter(|us| *us > 0)? as f64 / SECOND_US as f64;
    // A counter that falls has begun anew.
    let before = before.filter(|before| !series.is_delta && size(before) <= size(point));
    let rate = |of: &dyn Fn(&Point) -> Option<f64>| {
        (of(point).unwrap_or_default() - before.and_then(of).unwrap_or_default()) / seconds
    };
    let bucket =
        |place: usize| rate(&|point| point.buckets.get(place).map(|count| *count as f64)).max(0.0);
    Some(Stretch {
        from_us,
        to_us: point.at_us,
        value: rate(&|point| point.value),
        count: rate(&|point| point.count.map(|count| count as f64)),
        buckets: (0..point.buckets.len()).map(bucket).collect(),
    })
}

fn add(sums: &mut Vec<f64>, more: &[f64], times: f64) {
    sums.resize(sums.len().max(more.len()), 0.0);
    sums.iter_mut().zip(more).for_each(|(sum, more)| *sum += more * times);
}

/// Our unit for one of UCUM, and how many of ours that is.
fn unit(ucum: &str, is_rate: bool) -> (Unit, f64) {
    let micros = match ucum {
        "ns" => 1e-3,
        "us" => 1.0,
        "ms" => 1e3,
        "s" => 1e6,
        "By" | "bytes" => return (if is_rate { Unit::BytesPerSecond } else { Unit::Bytes }, 1.0),
        _ => return (if is_rate { Unit::PerSecond } else { Unit::Number }, 1.0),
    };
    // Time per time, as that of a CPU.
    if is_rate { (Unit::Share, micros / 1e6) } else { (Unit::Micros, micros) }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The values of the four steps of a series whose points are one step apart.
    fn check(head: &Value, points: &[Value], statistic: Statistic) -> (Unit, Vec<Option<f64>>) {
        let mut series = json!({ "name": "", "unit": "", "app": "", "service": "", "instance": "", "attributes": {} });
        series.as_object_mut().unwrap().extend(head.as_object().unwrap().clone());
        series["points"] = points.into();
        for (place, point) in series["points"].as_array_mut().unwrap().iter_mut().enumerate() {
            point["at_us"] = (place as u64 * 5 * SECOND_US).into();
        }
        let window = Window { since_us: 0, until_us: 20 * SECOND_US, is_live: false };
        let all = [serde_json::from_value(series).unwrap()];
        let (unit, mut lines) = lines(&all, window, statistic, |_| String::new());
        (unit, lines.remove("").unwrap())
    }

    #[test]
    fn a_counter_is_drawn_as_its_rate_also_when_it_begins_anew() {
        let points = [100, 110, 5, 5].map(|value| json!({ "value": value }));
        let drawn =
            check(&json!({ "kind": "sum", "is_monotonic": true }), &points, Statistic::Mean);
        assert_eq!(drawn, (Unit::PerSecond, vec![Some(2.0), Some(1.0), Some(0.0), None]));
        let drawn = check(&json!({ "kind": "sum" }), &points, Statistic::Mean);
        assert_eq!(drawn, (Unit::Number, vec![Some(110.0), Some(5.0), Some(5.0), None]));
    }

    #[test]
    fn instances_that_follow_one_another_count_as_one() {
        let instance = |seconds: [u64; 2]| {
            let points = seconds.map(|at| json!({ "at_us": at * SECOND_US, "value": 20 }));
            json!({ "name": "", "unit": "", "kind": "gauge", "app": "", "service": "", "instance": "", "attributes": {}, "points": points })
        };
        let all: Vec<Series> =
            serde_json::from_value(json!([instance([0, 2]), instance([2, 5]), instance([0, 5])]))
                .unwrap();
        let window = Window { since_us: 0, until_us: 20 * SECOND_US, is_live: false };
        let drawn = lines(&all, window, Statistic::Mean, |_| String::new()).1;
        assert_eq!(drawn[""][0].map(f64::round), Some(40.0));
    }

    #[test]
    fn deltas_are_not_subtracted() {
        let points = [
            json!({ "value": 50 }),
            json!({ "value": 50 }),
            json!({ "value": 60, "since_us": 5 * SECOND_US }),
        ];
        let drawn = check(
            &json!({ "kind": "sum", "is_monotonic": true, "is_delta": true }),
            &points,
            Statistic::Mean,
        );
        assert_eq!(drawn.1[1], Some(12.0));
    }

    #[test]
    fn a_quantile_is_that_of_what_came_in_the_step() {
        let point = |buckets: [u64; 3]| json!({ "count": buckets.iter().sum::<u64>(), "value": buckets[2] * 60_000, "bounds": [1, 2], "buckets": buckets });
        let points = [
            point([1000, 0, 0]),
            point([1000, 10, 10]),
            point([1000, 10, 10]),
            point([1000, 10, 11]),
        ];
        let drawn = check(
            &json!({ "kind": "histogram", "unit": "ms" }),
            &points,
            Statistic::Quantile(0.25),
        );
        assert_eq!(drawn, (Unit::Micros, vec![Some(1500.0), None, Some(60e6), None]));
    }
}
