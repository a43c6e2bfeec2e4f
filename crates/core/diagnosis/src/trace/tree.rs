//! The parent-child structure of a trace. Services report parents themselves, so these may be
//! missing or form cycles.

use std::collections::BTreeMap;
use std::iter::successors;

use super::{RequestSpan, RequestTrace};
use crate::Reason;

/// A trace's spans, addressed by index. Never contains a cycle.
pub(crate) struct SpanTree<'a> {
    pub(crate) trace: &'a RequestTrace,
    parents: Vec<Option<usize>>,
    children: Vec<Vec<usize>>,
}

impl<'a> SpanTree<'a> {
    pub(crate) fn new(trace: &'a RequestTrace) -> Self {
        let spans = &trace.spans;
        let ids: BTreeMap<&str, usize> =
            spans.iter().enumerate().map(|(index, span)| (span.id.as_str(), index)).collect();
        let mut tree = Self {
            trace,
            parents: vec![None; spans.len()],
            children: vec![Vec::new(); spans.len()],
        };
        for (index, span) in spans.iter().enumerate() {
            let Some(parent) = &span.parent else { continue };
            let parent = ids.get(parent.as_str()).copied().or_else(|| guess_parent(span, spans));
            if let Some(parent) =
                parent.filter(|parent| tree.ancestors(*parent).all(|ancestor| ancestor != index))
            {
                tree.parents[index] = Some(parent);
                tree.children[parent].push(index);
            }
        }
        tree
    }

    pub(crate) fn span(&self, index: usize) -> &'a RequestSpan {
        &self.trace.spans[index]
    }

    pub(crate) fn indices(&self) -> impl Iterator<Item = usize> + use<> {
        0..self.parents.len()
    }

    pub(crate) fn children(&self, index: usize) -> &[usize] {
        &self.children[index]
    }

    /// Returns the span itself, then its ancestors.
    pub(crate) fn ancestors(&self, index: usize) -> impl Iterator<Item = usize> {
        successors(Some(index), |index| self.parents[*index])
    }

    /// Returns a span's descendants, descending only into spans that satisfy `should_descend`.
    pub(crate) fn descendants(
        &self,
        index: usize,
        should_descend: impl Fn(&RequestSpan) -> bool,
    ) -> Vec<usize> {
        let mut found = self.children[index].clone();
        let mut next = 0;
        while let Some(&child) = found.get(next) {
            if should_descend(self.span(child)) {
                found.extend(&self.children[child]);
            }
            next += 1;
        }
        found
    }

    /// Returns the earliest span without a parent.
    pub(crate) fn root(&self) -> Option<usize> {
        let roots = self.indices().filter(|index| self.parents[*index].is_none());
        roots.min_by_key(|index| self.span(*index).start_us)
    }

    /// Returns the request's outermost span, if it failed. The gateway and an SDK may each record
    /// one.
    pub(crate) fn failed_root(&self) -> Option<usize> {
        let is_outermost = |index: &usize| {
            let span = self.span(*index);
            let is_same =
                |ancestor: &RequestSpan| ancestor.is_request() && ancestor.owner() == span.owner();
            self.parents[*index].is_none()
                || self.ancestors(*index).all(|ancestor| is_same(self.span(ancestor)))
        };
        let failed = self.indices().filter(|index| self.span(*index).is_error).filter(is_outermost);
        failed.min_by_key(|index| self.span(*index).start_us)
    }

    /// Returns the first failed request to `service`.
    pub(crate) fn failed_in(&self, service: (&str, &str)) -> Option<usize> {
        let failed = self.indices().filter(|index| {
            let span = self.span(*index);
            span.is_error && span.owner() == service && (span.is_request() || span.parent.is_none())
        });
        failed.min_by_key(|index| self.span(*index).start_us)
    }

    /// Attaches `synod trace show` to the first reason that has no command.
    pub(crate) fn with_trace_command(&self, mut reasons: Vec<Reason>) -> Vec<Reason> {
        if let Some(first) = reasons.iter_mut().find(|reason| reason.command.is_none()) {
            first.command = Some(format!("synod trace show {}", self.trace.id));
        }
        reasons
    }
}

/// Guesses a parent that was not sampled or has not arrived: the latest span of another service
/// that was open when `span` started.
fn guess_parent(span: &RequestSpan, spans: &[RequestSpan]) -> Option<usize> {
    let open = spans.iter().enumerate().filter(|(_, other)| {
        let is_open = other.start_us < span.start_us && span.start_us < other.end_us();
        is_open && other.owner() != span.owner() && other.parent != span.parent
    });
    open.max_by_key(|(_, other)| other.start_us).map(|(index, _)| index)
}
