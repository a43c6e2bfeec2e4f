//! What is told of a request after its answer has begun.

use std::fmt::Display;
use std::sync::Arc;

use crate::downstream::Downstream;
use crate::spans::{Course, End, Request};
use crate::traffic::Tally;

/// Goes with an answer's body. It is made of what the request had, so it costs no allocation.
pub(crate) struct Sequel {
    pub(crate) downstream: Arc<Downstream>,
    pub(crate) request: Request,
    pub(crate) tally: Arc<Tally>,
    pub(crate) status: u16,
    /// Whether the request has a span already.
    pub(crate) has_span: bool,
}

impl Sequel {
    /// The endpoint does not send the rest. The request stays counted by the status that its client was told.
    #[cold]
    pub(crate) fn cut_off(mut self, reason: &dyn Display) {
        let shared = &self.downstream.shared;
        self.request.trace.go_on(self.has_span.then(|| shared.random()));
        let line = format!("the answer of {} was cut off: {reason}", self.tally.service());
        let end = End {
            tally: &self.tally,
            instance: None,
            status: self.status,
            took: self.request.begun.elapsed(),
            course: Course::default(),
            cause: Some((crate::spans::CUT_OFF, &line)),
        };
        shared.spans.end(&self.request, &end);
    }
}
