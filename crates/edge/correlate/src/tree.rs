//! The spans of a trace as a tree. Services say who belongs to whom, so parents may be missing, or in a circle.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::Range;

use synod_telemetry::{Span, SpanId};

/// Spans by their places in a trace.
pub struct Tree<'a> {
    spans: &'a [Span],
    parts: Vec<Vec<usize>>,
    tops: Vec<usize>,
}

impl<'a> Tree<'a> {
    /// The tree of spans that stand in the order in which they began.
    #[must_use]
    pub fn new(spans: &'a [Span]) -> Self {
        let by_id: HashMap<SpanId, usize> =
            spans.iter().enumerate().map(|(number, span)| (span.span_id, number)).collect();
        let mut parts: Vec<Vec<usize>> = vec![Vec::new(); spans.len()];
        let mut tops = Vec::new();
        for (number, span) in spans.iter().enumerate() {
            match span.parent_id.and_then(|parent| by_id.get(&parent)) {
                Some(parent) if *parent != number => parts[*parent].push(number),
                _ => tops.push(number),
            }
        }
        // A root comes before those whose parents are missing.
        tops.sort_by_key(|top| spans[*top].parent_id.is_some());
        Self { spans, parts, tops }
    }

    /// The spans whose parent this one is.
    #[must_use]
    pub fn parts(&self, number: usize) -> &[usize] {
        &self.parts[number]
    }

    /// The depth and place of each span, each behind its parent.
    #[must_use]
    pub fn in_order(&self) -> Vec<(usize, usize)> {
        let mut is_there = vec![false; self.spans.len()];
        let mut order = Vec::with_capacity(self.spans.len());
        // Those of a circle are reached from none of the others.
        for top in self.tops.iter().copied().chain(0..self.spans.len()) {
            let mut next = vec![(0, top)];
            while let Some((depth, number)) = next.pop() {
                if std::mem::replace(&mut is_there[number], true) {
                    continue;
                }
                order.push((depth, number));
                next.extend(self.parts[number].iter().rev().map(|part| (depth + 1, *part)));
            }
        }
        order
    }

    /// For each span, the times in which the trace waited for that span itself and for none of its parts.
    ///
    /// The path goes back from the end of the longest top span, always into the part that ended last.
    #[must_use]
    pub fn critical_path(&self) -> Vec<Vec<Range<u64>>> {
        let mut own = vec![Vec::new(); self.spans.len()];
        let top = self.tops.iter().copied().max_by_key(|top| self.spans[*top].duration_us);
        let mut next: Vec<_> = top
            .map(|top| (top, self.spans[top].start_us..self.spans[top].end_us()))
            .into_iter()
            .collect();
        while let Some((number, time)) = next.pop() {
            let mut parts = self.parts[number].clone();
            parts.sort_by_key(|part| Reverse(self.spans[*part].end_us()));
            let mut until_us = time.end;
            for part in parts {
                let span = &self.spans[part];
                // Only the first may have outlasted its parent; any other ran beside a part that is on the path.
                let is_beside = span.end_us() > until_us && until_us < time.end;
                let within = span.start_us.max(time.start)..span.end_us().min(until_us);
                if is_beside || within.is_empty() {
                    continue;
                }
                own[number].push(within.end..until_us);
                until_us = within.start;
                next.push((part, within));
            }
            own[number].push(time.start..until_us);
            own[number].retain(|time| !time.is_empty());
        }
        own
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn span(id: u8, parent: u8, time: Range<u64>) -> Span {
        let span = json!({
            "span_id": format!("{id:016x}"), "parent_id": (parent > 0).then(|| format!("{parent:016x}")),
            "app": "", "service": "", "instance": "", "name": "", "kind": "internal",
            "start_us": time.start, "duration_us": time.end - time.start, "is_error": false, "attributes": {},
        });
        serde_json::from_value(span).expect("a span")
    }

    #[test]
    fn the_critical_path_leaves_out_what_ran_beside_it() {
        let spans = [
            span(1, 0, 0..100),
            span(2, 1, 10..30),
            span(3, 1, 40..90),
            span(4, 1, 45..60),
            span(5, 3, 50..120),
        ];
        let path = Tree::new(&spans).critical_path();
        let path: Vec<Vec<_>> = path
            .iter()
            .map(|own| own.iter().map(|time| (time.start, time.end)).collect())
            .collect();
        let root = vec![(90, 100), (30, 40), (0, 10)];
        assert_eq!(path, [root, vec![(10, 30)], vec![(40, 50)], vec![], vec![(50, 90)]]);
    }

    #[test]
    fn spans_in_a_circle_have_an_order_and_no_path() {
        let spans = [span(1, 2, 0..10), span(2, 1, 0..10)];
        assert_eq!(Tree::new(&spans).in_order(), [(0, 0), (1, 1)]);
        assert!(Tree::new(&spans).critical_path().iter().all(Vec::is_empty));
    }
}
