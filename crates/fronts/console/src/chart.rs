//! Lines over time, with marks where something changed.

use std::fmt::Write;

use askama::Template;
use serde_json::json;

use crate::figure::{At, Figure, Unit};
use crate::link::Link;
use crate::window::{MINUTE_US, Window};

/// A chart. It is drawn in a square of 100 by 100, which the page stretches.
#[derive(Template)]
#[template(path = "chart.html")]
pub(crate) struct Chart {
    title: String,
    /// The value that stands beside the title, and the name of its colour.
    figure: Option<(Figure, &'static str)>,
    window: Window,
    unit: Unit,
    lines: Vec<Line>,
    marks: Vec<Mark>,
    /// The values at its lower and upper edge.
    scale: (f64, f64),
}

pub(crate) struct Line {
    pub(crate) name: String,
    /// The name of its colour.
    pub(crate) tone: &'static str,
    /// One for each step of the window.
    pub(crate) values: Vec<Option<f64>>,
}

/// Something that happened.
#[derive(Clone)]
pub(crate) struct Mark {
    pub(crate) at: At,
    pub(crate) text: String,
    pub(crate) tone: &'static str,
    pub(crate) link: Link,
}

impl Chart {
    pub(crate) fn new(
        title: &str,
        unit: Unit,
        window: Window,
        lines: Vec<Line>,
        marks: &[Mark],
    ) -> Self {
        let values = || lines.iter().flat_map(Line::known);
        let (least, most) = (values().fold(0.0, f64::min), values().fold(0.0, f64::max));
        let low = if least < 0.0 { -round_up(-least, unit) } else { 0.0 };
        let high = if most > 0.0 || low == 0.0 { round_up(most, unit) } else { 0.0 };
        Self {
            title: title.to_owned(),
            figure: None,
            window,
            unit,
            lines,
            marks: marks.to_vec(),
            scale: (low, high),
        }
    }

    pub(crate) fn with_figure(self, figure: Figure, tone: &'static str) -> Self {
        Self { figure: Some((figure, tone)), ..self }
    }

    fn path(&self, line: &Line) -> String {
        path(self.window, &line.values, self.scale, false)
    }

    fn area(&self, line: &Line) -> String {
        path(self.window, &line.values, self.scale, true)
    }

    /// The values at the grid's lines, from the top.
    fn levels(&self) -> [Figure; 3] {
        let (low, high) = self.scale;
        [high, (low + high) / 2.0, low].map(|value| Figure(Some(value), self.unit))
    }

    fn times(&self) -> [String; 3] {
        times(self.window)
    }

    fn left(&self, mark: &Mark) -> String {
        format!("{:.2}", self.window.percent(mark.at.0))
    }

    fn is_empty(&self) -> bool {
        self.lines.iter().all(|line| line.known().next().is_none())
    }

    /// What the pointer reads: the times of the steps, and each line's values as text.
    fn readings(&self) -> String {
        let window = self.window;
        let at = |step| window.first_us() + step as u64 * window.step_us();
        let texts = |line: &Line| {
            Vec::from_iter(line.values.iter().map(|value| Figure(*value, self.unit).to_string()))
        };
        let lines: Vec<_> =
            self.lines.iter().map(|line| (&line.name, line.tone, texts(line))).collect();
        let clock = if window.length_us() > 1440 * MINUTE_US { "%a %H:%M" } else { "%H:%M:%S" };
        let times =
            (0..window.steps()).map(|step| At(at(step)).zoned().strftime(clock).to_string());
        json!({ "first": at(0) / 1000, "step": window.step_us() / 1000, "times": Vec::from_iter(times), "lines": lines })
            .to_string()
    }
}

impl Line {
    pub(crate) fn new(name: &str, tone: &'static str, values: Vec<Option<f64>>) -> Self {
        Self { name: name.to_owned(), tone, values }
    }

    fn is_flat(&self) -> bool {
        self.known().all(|value| value == 0.0)
    }

    pub(crate) fn known(&self) -> impl DoubleEndedIterator<Item = f64> {
        self.values.iter().flatten().copied().filter(|value| value.is_finite())
    }
}

/// The lines of requests and of failures, small enough for a row of a table.
pub(crate) fn spark(
    window: Window,
    requests: &[Option<f64>],
    failed: &[Option<f64>],
) -> [String; 2] {
    let most = requests.iter().flatten().fold(0.0, |most: f64, value| most.max(*value));
    let failed: Vec<_> = failed.iter().map(|value| value.filter(|value| *value > 0.0)).collect();
    [requests, &failed]
        .map(|values| path(window, values, (0.0, most.max(f64::MIN_POSITIVE)), false))
}

/// The beginning, the middle and the end of a window.
pub(crate) fn times(window: Window) -> [String; 3] {
    let clock = match window.length_us() / MINUTE_US {
        ..10 => "%H:%M:%S",
        10..1440 => "%H:%M",
        _ => "%b %-d %H:%M",
    };
    [0, 1, 2].map(|half| {
        At(window.since_us + window.length_us() * half / 2).zoned().strftime(clock).to_string()
    })
}

/// The data of an SVG path. It has gaps where values are missing.
fn path(
    window: Window,
    values: &[Option<f64>],
    (low, high): (f64, f64),
    is_filled: bool,
) -> String {
    let y = |value: f64| 100.0 - (value - low) * 100.0 / (high - low);
    let points = values.iter().enumerate().map(|(step, value)| {
        let middle_us = window.first_us() + step as u64 * window.step_us() + window.step_us() / 2;
        value.filter(|value| value.is_finite()).map(|value| (window.percent(middle_us), y(value)))
    });
    let mut path = String::new();
    for run in points.collect::<Vec<_>>().split(Option::is_none) {
        let run: Vec<_> = run.iter().flatten().collect();
        let (Some((left, _)), Some((right, _))) = (run.first(), run.last()) else { continue };
        path.push('M');
        run.iter().for_each(|(x, y)| write!(path, "{x:.1} {y:.0} ").expect("a string has room"));
        // A line of no length is drawn as a dot.
        path += &if is_filled {
            format!("L{right:.1} {0:.0}H{left:.1}Z", y(0.0))
        } else {
            "h0".to_owned()
        };
    }
    path
}

/// The next value that is round in its unit, and whose half is too.
fn round_up(value: f64, unit: Unit) -> f64 {
    if value <= 0.0 {
        return if unit == Unit::Micros { 1000.0 } else { 1.0 };
    }
    if matches!(unit, Unit::Bytes | Unit::BytesPerSecond) {
        return value.log2().ceil().exp2();
    }
    let power = 10_f64.powf(value.log10().floor());
    let mut round = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].into_iter().map(|times| times * power);
    round.find(|round| *round >= value).unwrap_or(10.0 * power)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_gaps_where_values_are_missing() {
        let window = Window { since_us: 0, until_us: 25_000_000, is_live: false };
        let values = [Some(0.0), Some(4.0), None, Some(2.0), Some(f64::NAN)];
        let chart =
            Chart::new("", Unit::Number, window, vec![Line::new("", "", values.into())], &[]);
        assert_eq!(chart.path(&chart.lines[0]), "M10.0 100 30.0 0 h0M70.0 50 h0");
    }
}
