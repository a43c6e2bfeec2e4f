//! The spans of a trace as a tree. Services supply the parent ids, so parents may be missing or
//! form a cycle.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::Range;

use synod_telemetry::{Span, SpanId};

/// Parent-child relations between spans, by span index.
pub struct SpanTree<'a> {
    spans: &'a [Span],
    children: Vec<Vec<usize>>,
    roots: Vec<usize>,
}

impl<'a> SpanTree<'a> {
    /// Builds the tree. `spans` must be sorted by start time.
    #[must_use]
    pub fn new(spans: &'a [Span]) -> Self {
        let by_id: HashMap<SpanId, usize> =
            spans.iter().enumerate().map(|(index, span)| (span.span_id, index)).collect();
        let mut children: Vec<Vec<usize>> = vec![Vec::new(); spans.len()];
        let mut roots = Vec::new();
        for (index, span) in spans.iter().enumerate() {
            match span.parent_id.and_then(|parent| by_id.get(&parent)) {
                Some(parent) if *parent != index => children[*parent].push(index),
                _ => roots.push(index),
            }
        }
        // True roots come before spans whose parent is missing.
        roots.sort_by_key(|root| spans[*root].parent_id.is_some());
        Self { spans, children, roots }
    }

    #[must_use]
    pub fn children(&self, index: usize) -> &[usize] {
        &self.children[index]
    }

    /// Returns the depth and index of each span, with parents before their children.
    #[must_use]
    pub fn preorder(&self) -> Vec<(usize, usize)> {
        let mut visited = vec![false; self.spans.len()];
        let mut order = Vec::with_capacity(self.spans.len());
        // After the roots, try every span, because spans in a cycle are unreachable from the roots.
        for root in self.roots.iter().copied().chain(0..self.spans.len()) {
            let mut stack = vec![(0, root)];
            while let Some((depth, index)) = stack.pop() {
                if std::mem::replace(&mut visited[index], true) {
                    continue;
                }
                order.push((depth, index));
                stack.extend(self.children[index].iter().rev().map(|child| (depth + 1, *child)));
            }
        }
        order
    }

    /// Returns, for each span, the time ranges in which the trace waited for that span and not for
    /// one of its children.
    ///
    /// The path runs backward from the end of the longest root, always into the child that ended
    /// last.
    #[must_use]
    pub fn critical_path(&self) -> Vec<Vec<Range<u64>>> {
        let mut segments = vec![Vec::new(); self.spans.len()];
        let root = self.roots.iter().copied().max_by_key(|root| self.spans[*root].duration_us);
        let mut stack: Vec<_> = root
            .map(|root| (root, self.spans[root].start_us..self.spans[root].end_us()))
            .into_iter()
            .collect();
        while let Some((index, time)) = stack.pop() {
            let mut children = self.children[index].clone();
            children.sort_by_key(|child| Reverse(self.spans[*child].end_us()));
            let mut until_us = time.end;
            for child in children {
                let span = &self.spans[child];
                // Only the child that ended last may outlast its parent. Any other child that ends
                // after `until_us` ran concurrently with one on the path.
                let is_concurrent = span.end_us() > until_us && until_us < time.end;
                let within = span.start_us.max(time.start)..span.end_us().min(until_us);
                if is_concurrent || within.is_empty() {
                    continue;
                }
                segments[index].push(within.end..until_us);
                until_us = within.start;
                stack.push((child, within));
            }
            segments[index].push(time.start..until_us);
            segments[index].retain(|time| !time.is_empty());
        }
        segments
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
    fn critical_path_skips_concurrent_spans() {
        let spans = [
            span(1, 0, 0..100),
            span(2, 1, 10..30),
            span(3, 1, 40..90),
            span(4, 1, 45..60),
            span(5, 3, 50..120),
        ];
        let path = SpanTree::new(&spans).critical_path();
        let path: Vec<Vec<_>> = path
            .iter()
            .map(|segments| segments.iter().map(|time| (time.start, time.end)).collect())
            .collect();
        let root = vec![(90, 100), (30, 40), (0, 10)];
        assert_eq!(path, [root, vec![(10, 30)], vec![(40, 50)], vec![], vec![(50, 90)]]);
    }

    #[test]
    fn cycle_has_order_but_no_critical_path() {
        let spans = [span(1, 2, 0..10), span(2, 1, 0..10)];
        assert_eq!(SpanTree::new(&spans).preorder(), [(0, 0), (1, 1)]);
        assert!(SpanTree::new(&spans).critical_path().iter().all(Vec::is_empty));
    }
}
