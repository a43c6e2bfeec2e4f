//! Finds the cause of a failed request in its trace.
//!
//! The search descends from the failed span through the errors that caused it, and skips handled
//! ones. It ends at the span where the error originated. That span often has only a status, so the
//! message may come from an exception, a simultaneous crash, a log line with the trace id, or a
//! line printed at that time.

use crate::cause::shorten;
use crate::output::{explain_line, is_error};
use crate::rules::{CONNECTION_FAILED, CRASHED, FAILED};
use crate::status::RECORDING_LAG_MS;
use crate::trace::{RequestSpan, SpanException, SpanRole, SpanTree, TraceLogLine, format_millis};
use crate::{InstanceCrash, Reason, ServiceFacts, SystemFacts};

/// Windows after a span's end in which to look for related log lines: first just the capture delay,
/// then a wider one.
const LOG_WINDOWS_US: [u64; 2] = [5_000, 250_000];
/// The maximum number of reported errors that did not cause the failure.
const OTHER_ERRORS_MAX: usize = 3;

/// The service and the error that made a request fail.
pub(crate) struct RequestFailure<'a> {
    pub(crate) app: &'a str,
    pub(crate) service: &'a str,
    pub(crate) rule: &'static str,
    pub(crate) description: String,
    pub(crate) remedy: String,
    pub(crate) reasons: Vec<Reason>,
    /// The service that could not be reached, if it is still unhealthy.
    pub(crate) unreachable: Option<&'a ServiceFacts>,
}

impl<'a> RequestFailure<'a> {
    /// Analyzes the failure of the span at index `failed`.
    pub(crate) fn new(tree: &SpanTree<'a>, failed: usize, facts: &'a SystemFacts) -> Self {
        let chain: Vec<_> =
            std::iter::successors(Some(failed), |index| causing_span(tree, *index)).collect();
        let last = chain[chain.len() - 1];
        let span = tree.span(last);
        let mut failure = Self {
            app: &span.app,
            service: &span.service,
            rule: FAILED,
            description: span.outcome(),
            remedy: "no error message was recorded: make the service log its errors, ideally with \
                 the trace id"
                .into(),
            reasons: describe_chain(tree, &chain, facts),
            unreachable: None,
        };
        let error_text = failure.apply_error_text(tree, last, facts);
        failure.follow_call(tree, last, &error_text, facts);
        failure.description = facts.with_service_name(&failure.description);
        failure.reasons.extend(other_errors(tree, failed, &chain, "failed too", facts));
        failure.reasons = tree.with_trace_command(failure.reasons);
        failure
    }

    /// Fills in the rule, description and remedy from the span's best error text, and returns that
    /// text.
    fn apply_error_text(
        &mut self,
        tree: &SpanTree<'a>,
        index: usize,
        facts: &SystemFacts,
    ) -> String {
        let span = tree.span(index);
        if let (SpanRole::Client, Some(_), None) = (span.role, span.status, &span.exception) {
            self.remedy =
                "check why the server returns this status, or make the service handle it".into();
            return String::new();
        }
        let exception = find_exception(tree, index);
        let frame = tree
            .ancestors(index)
            .map(|index| tree.span(index))
            .take_while(|item| item.owner() == span.owner());
        let mut frame =
            exception.into_iter().chain(frame.filter_map(|item| item.exception.as_ref()));
        if let Some(frame) =
            frame.find_map(SpanException::app_frame).filter(|_| exception.is_some())
        {
            self.reasons.push(span.reason(&format!("thrown at {}", shorten(frame))));
        }
        let error_text = exception.map(SpanException::text).or_else(|| span.error_text());
        let lines = if error_text.is_none() { error_lines(tree, span) } else { Vec::new() };
        self.reasons.extend(lines.iter().map(|line| line.reason(&tree.trace.id)));
        let mut error_texts =
            error_text.into_iter().chain(lines.iter().map(|line| line.text.clone()));
        let recognized_error =
            error_texts.clone().find(|error_text| explain_line(error_text).0 != FAILED);
        let Some(error_text) = recognized_error.or_else(|| error_texts.next()) else {
            return String::new();
        };
        let (rule, description, remedy) = explain_line(&error_text);
        (self.rule, self.description, self.remedy) = (rule, shorten(&description), remedy.into());
        if rule == FAILED && span.role == SpanRole::Gateway {
            self.remedy = "`synod logs` shows what the service did meanwhile".into();
        } else if let Some(other) =
            facts.service_mentioned_in(&error_text).filter(|_| rule == CONNECTION_FAILED)
        {
            self.remedy = other.retry_remedy();
        }
        error_text
    }

    /// Attributes the failure to the called service, if that crashed, was down or timed out.
    fn follow_call(
        &mut self,
        tree: &SpanTree<'a>,
        index: usize,
        error_text: &str,
        facts: &'a SystemFacts,
    ) {
        let span = tree.span(index);
        let at_ms = span.end_us() / 1000;
        let caller = facts.service(span.owner());
        let callee = match span.role {
            SpanRole::Gateway => caller,
            SpanRole::Client if span.status.is_none() => {
                span.address.as_deref().and_then(|to| facts.service_mentioned_in(to))
            }
            _ => None,
        };
        let crashes = callee
            .into_iter()
            .flat_map(|callee| callee.crashes.iter().map(move |crash| (callee, crash)));
        let mut crashes = crashes.filter(|(_, crash)| {
            (span.start_us / 1000..=at_ms + RECORDING_LAG_MS).contains(&crash.at_ms)
        });
        if let Some((callee, crash)) = crashes.next() {
            return self.apply_crash(tree, span, callee, crash);
        }
        let was_down = |other: &ServiceFacts| other.was_down(at_ms);
        let down = match callee {
            Some(callee) => Some(callee).filter(|callee| was_down(callee)),
            None => {
                caller.and_then(|caller| facts.unreachable_service(caller, error_text, was_down))
            }
        };
        match (down, callee) {
            (Some(down), _) if !down.is_healthy() => self.unreachable = Some(down),
            (Some(down), _) => {
                let (app, name) = down.name();
                (self.rule, self.description) =
                    ("stopped", format!("{app}/{name} was stopped at that time"));
                self.remedy = down.retry_remedy();
            }
            (None, Some(callee)) if span.role == SpanRole::Client && is_timeout(error_text) => {
                (self.app, self.service) = callee.name();
                self.rule = "no-answer";
                self.description = format!(
                    "it did not respond to {} within {}",
                    span.title(),
                    format_millis(span.duration_us)
                );
                self.remedy =
                    "check what the service is waiting for, or raise the caller's timeout".into();
                let lines = tree.trace.lines.iter();
                let mut lines =
                    lines.filter(|line| line.has_trace_id && line.owner() == callee.name());
                self.reasons.extend(lines.next_back().map(|line| line.reason(&tree.trace.id)));
            }
            (None, _) => {}
        }
    }

    fn apply_crash(
        &mut self,
        tree: &SpanTree<'a>,
        span: &RequestSpan,
        service: &'a ServiceFacts,
        crash: &InstanceCrash,
    ) {
        let during =
            span.start_us..=crash.at_ms.saturating_mul(1000).saturating_add(LOG_WINDOWS_US[1]);
        let last = tree.trace.lines.iter().rfind(|line| {
            line.owner() == service.name()
                && during.contains(&line.at_us)
                && line.looks_like_error()
        });
        (self.app, self.service) = service.name();
        (self.rule, self.description, self.remedy) =
            crash.explain(last.map(|line| line.text.as_str()));
        self.reasons.extend(last.map(|line| line.reason(&tree.trace.id)));
        self.reasons.push(crash.reason(service));
    }
}

impl InstanceCrash {
    /// Returns the rule, description and remedy, given the last error line before the crash.
    pub(crate) fn explain(&self, line: Option<&str>) -> (&'static str, String, String) {
        let Some((rule, description, remedy)) = line.map(explain_line) else {
            return (CRASHED, self.text.clone(), "check its logs from before the exit".into());
        };
        let rule = if rule == FAILED { CRASHED } else { rule };
        (rule, format!("{}: {}", self.text, shorten(&description)), remedy.into())
    }

    pub(crate) fn reason(&self, service: &ServiceFacts) -> Reason {
        let (app, name) = service.name();
        let logs = format!("synod logs {app}/{name} --tail 50");
        Reason { at_ms: Some(self.at_ms), ..Reason::new(&*self.text, logs) }
    }
}

/// Returns the nearest failed descendants of a span. Errors under a successful request or call
/// count as handled.
fn nearest_errors(tree: &SpanTree<'_>, index: usize) -> Vec<usize> {
    let mut children =
        tree.descendants(index, |child| !child.is_error && child.role == SpanRole::Internal);
    children.retain(|child| tree.span(*child).is_error);
    children
}

/// Returns the descendant that most likely failed this span: the last plausible one.
fn causing_span(tree: &SpanTree<'_>, index: usize) -> Option<usize> {
    let span = tree.span(index);
    let children = tree.descendants(index, |child| child.role == SpanRole::Internal);
    let children = children.into_iter().map(|child| tree.span(child));
    let successful_calls =
        children.filter(|child| child.role != SpanRole::Internal && !child.is_error);
    let last_success_us = successful_calls.map(|child| child.start_us).max().unwrap_or_default();
    let errors = nearest_errors(tree, index).into_iter().filter_map(|index| {
        let child = tree.span(index);
        // An error was handled if the service continued after it. A 4xx status is often an expected
        // result.
        let is_last = last_success_us < child.end_us().max(child.start_us.saturating_add(1));
        let is_likely = is_last && child.status.is_none_or(|status| !(400..499).contains(&status));
        let is_mentioned = mentions_error_of(span, child);
        // A caller that has already timed out never sees the error.
        let is_late = child.end_us() > span.end_us().saturating_add(LOG_WINDOWS_US[1]);
        ((is_mentioned || is_likely) && !is_late).then_some((is_mentioned, child.end_us(), index))
    });
    errors.max().map(|(.., index)| index)
}

/// Returns whether the span's error mentions the message or status of `child`.
fn mentions_error_of(span: &RequestSpan, child: &RequestSpan) -> bool {
    let Some(error_text) = span.error_text() else { return false };
    let stack = span.exception.as_ref().map_or("", |exception| &exception.stack);
    let error_message =
        child.exception.as_ref().map_or(child.message.trim(), |exception| exception.message.trim());
    let mut numbers = error_text.split(|c: char| !c.is_ascii_alphanumeric());
    !error_message.is_empty()
        && (error_text.contains(error_message) || stack.contains(error_message))
        || child.status.is_some_and(|status| numbers.any(|number| number.parse() == Ok(status)))
}

/// Returns the span's exception, or else the last one in its descendants: Express records it on a
/// span that is not marked as failed.
fn find_exception<'a>(tree: &SpanTree<'a>, index: usize) -> Option<&'a SpanException> {
    let span = tree.span(index);
    let is_within =
        |child: &RequestSpan| child.role != SpanRole::Client && child.owner() == span.owner();
    let children = tree.descendants(index, is_within).into_iter().map(|child| tree.span(child));
    let children =
        children.filter(|child| is_within(child) && !child.is_error && child.exception.is_some());
    let last =
        children.max_by_key(|child| child.end_us()).filter(|_| span.role != SpanRole::Gateway);
    span.exception.as_ref().or_else(|| last?.exception.as_ref())
}

/// Returns the service's last error line with the trace id, and its last other error line during
/// the span.
fn error_lines<'a>(tree: &SpanTree<'a>, span: &RequestSpan) -> Vec<&'a TraceLogLine> {
    let errors = || {
        let lines = tree.trace.lines.iter();
        lines.filter(|line| line.owner() == span.owner() && line.looks_like_error())
    };
    let concurrent = LOG_WINDOWS_US.iter().find_map(|after_us| {
        let during = span.start_us..=span.end_us().saturating_add(*after_us);
        errors().rfind(|line| !line.has_trace_id && during.contains(&line.at_us))
    });
    errors().rfind(|line| line.has_trace_id).into_iter().chain(concurrent).collect()
}

/// Describes the chain of failed spans: for each service its innermost span, and its outermost
/// error if that differs.
fn describe_chain(tree: &SpanTree<'_>, chain: &[usize], facts: &SystemFacts) -> Vec<Reason> {
    let spans: Vec<_> = chain.iter().map(|index| tree.span(*index)).collect();
    let mut steps = Vec::new();
    for spans in spans.chunk_by(|item, next| item.owner() == next.owner()) {
        let last = spans[spans.len() - 1];
        let outer = spans.iter().find(|span| span.error_text().is_some());
        let outer = outer.filter(|outer| outer.error_text() != last.error_text());
        let reported = outer.into_iter().copied().chain([last]);
        steps.extend(reported.map(|span| span.reason(&facts.with_service_name(&span.outcome()))));
    }
    steps
}

/// Describes the errors under `top` that are not in `chain`, each by the span where it originated.
pub(crate) fn other_errors(
    tree: &SpanTree<'_>,
    top: usize,
    chain: &[usize],
    label: &str,
    facts: &SystemFacts,
) -> Vec<Reason> {
    let mut errors = tree.descendants(top, |_| true);
    errors.retain(|index| {
        tree.span(*index).is_error
            && !chain.contains(index)
            && nearest_errors(tree, *index).is_empty()
    });
    errors.sort_by_key(|index| tree.span(*index).start_us);
    let reported = errors.iter().take(OTHER_ERRORS_MAX).map(|index| tree.span(*index));
    reported
        .map(|span| span.reason(&format!("{label}: {}", facts.with_service_name(&span.outcome()))))
        .collect()
}

fn is_timeout(error_text: &str) -> bool {
    let error_text = error_text.to_ascii_lowercase();
    // An error that a rule recognizes, such as a database's statement timeout, came from the
    // callee, so the callee did respond.
    ["timed out", "timeout", "deadline"].iter().any(|word| error_text.contains(word))
        && explain_line(&error_text).0 == FAILED
}

impl TraceLogLine {
    fn owner(&self) -> (&str, &str) {
        (&self.app, &self.service)
    }

    fn looks_like_error(&self) -> bool {
        self.is_error || is_error(&self.text)
    }

    fn reason(&self, trace: &str) -> Reason {
        let Self { app, service, .. } = self;
        let (source, command) = if self.has_trace_id {
            (service.clone(), format!("synod trace show {trace}"))
        } else {
            (format!("meanwhile {service}"), format!("synod logs {app}/{service} --level error"))
        };
        Reason {
            at_ms: Some(self.at_us / 1000),
            ..Reason::from_output(&source, &self.text, command)
        }
    }
}
