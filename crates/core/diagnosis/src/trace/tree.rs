//! Which span is a part of which. Services say so themselves, so parents may be missing or lead in a circle.

use std::collections::BTreeMap;
use std::iter::successors;

use super::{Span, Trace};
use crate::Reason;

/// The spans of a trace by their index. No span is a part of itself, however far around.
pub(crate) struct Tree<'a> {
    pub(crate) trace: &'a Trace,
    parents: Vec<Option<usize>>,
    parts: Vec<Vec<usize>>,
}

impl<'a> Tree<'a> {
    pub(crate) fn new(trace: &'a Trace) -> Self {
        let spans = &trace.spans;
        let ids: BTreeMap<&str, usize> =
            spans.iter().enumerate().map(|(at, span)| (span.id.as_str(), at)).collect();
        let mut tree =
            Self { trace, parents: vec![None; spans.len()], parts: vec![Vec::new(); spans.len()] };
        for (at, span) in spans.iter().enumerate() {
            let Some(parent) = &span.parent else { continue };
            let parent = ids.get(parent.as_str()).copied().or_else(|| around(span, spans));
            if let Some(parent) = parent.filter(|parent| tree.up(*parent).all(|one| one != at)) {
                tree.parents[at] = Some(parent);
                tree.parts[parent].push(at);
            }
        }
        tree
    }

    pub(crate) fn span(&self, at: usize) -> &'a Span {
        &self.trace.spans[at]
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = usize> + use<> {
        0..self.parents.len()
    }

    pub(crate) fn parts(&self, at: usize) -> &[usize] {
        &self.parts[at]
    }

    /// The span, and those that it is a part of.
    pub(crate) fn up(&self, at: usize) -> impl Iterator<Item = usize> {
        successors(Some(at), |at| self.parents[*at])
    }

    /// The parts of a span, and the parts of those that are `is_open`, and so on.
    pub(crate) fn below(&self, at: usize, is_open: impl Fn(&Span) -> bool) -> Vec<usize> {
        let mut found = self.parts[at].clone();
        let mut next = 0;
        while let Some(&part) = found.get(next) {
            if is_open(self.span(part)) {
                found.extend(&self.parts[part]);
            }
            next += 1;
        }
        found
    }

    /// The span with which it all began.
    pub(crate) fn root(&self) -> Option<usize> {
        let roots = self.all().filter(|at| self.parents[*at].is_none());
        roots.min_by_key(|at| self.span(*at).start_us)
    }

    /// The outermost span of the request, if that failed. The gateway and an SDK may each have one.
    pub(crate) fn failed(&self) -> Option<usize> {
        let is_outermost = |at: &usize| {
            let span = self.span(*at);
            let is_same = |one: &Span| one.is_request() && one.owner() == span.owner();
            self.parents[*at].is_none() || self.up(*at).all(|one| is_same(self.span(one)))
        };
        let failed = self.all().filter(|at| self.span(*at).is_error).filter(is_outermost);
        failed.min_by_key(|at| self.span(*at).start_us)
    }

    /// The first request to this service that failed.
    pub(crate) fn failed_in(&self, service: (&str, &str)) -> Option<usize> {
        let failed = self.all().filter(|at| {
            let span = self.span(*at);
            span.is_error && span.owner() == service && (span.is_request() || span.parent.is_none())
        });
        failed.min_by_key(|at| self.span(*at).start_us)
    }

    /// Has the first of these reasons name the command that shows the whole trace.
    pub(crate) fn shown(&self, mut why: Vec<Reason>) -> Vec<Reason> {
        if let Some(first) = why.iter_mut().find(|reason| reason.command.is_none()) {
            first.command = Some(format!("synod trace show {}", self.trace.id));
        }
        why
    }
}

/// For a span whose parent was not sampled or has not come yet: what another service had begun last, and not ended.
fn around(span: &Span, spans: &[Span]) -> Option<usize> {
    let open = spans.iter().enumerate().filter(|(_, other)| {
        let is_open = other.start_us < span.start_us && span.start_us < other.end_us();
        is_open && other.owner() != span.owner() && other.parent != span.parent
    });
    open.max_by_key(|(_, other)| other.start_us).map(|(at, _)| at)
}
