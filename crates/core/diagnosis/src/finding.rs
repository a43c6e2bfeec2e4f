//! What made a request fail.
//!
//! The way leads from the span that failed down through the errors that made it fail, past those that were handled. At
//! its end stands the span that failed by itself. That often tells a status alone, so the words are taken from wherever
//! they are: an exception, an exit at that moment, a line with the trace's id, or one printed meanwhile.

use crate::cause::shortened;
use crate::printed::{explained, is_error};
use crate::rules::{CRASHED, FAILED, NOBODY_LISTENS};
use crate::standing::LAG_MS;
use crate::trace::{Line, Role, Span, Thrown, Tree, millis};
use crate::{Crash, Facts, Reason, Service};

/// How long after the end of a span a line may be about it: first as soon as it takes to read it, then later.
const AFTER_US: [u64; 2] = [5_000, 250_000];
/// How many errors are told that did not make the request fail.
const ASIDE_MAX: usize = 3;

/// Where a request failed, and of what.
pub(crate) struct Finding<'a> {
    pub(crate) app: &'a str,
    pub(crate) service: &'a str,
    pub(crate) rule: &'static str,
    pub(crate) what: String,
    pub(crate) remedy: String,
    pub(crate) why: Vec<Reason>,
    /// The service that it could not reach, if that is still not well.
    pub(crate) missed: Option<&'a Service>,
}

impl<'a> Finding<'a> {
    /// What made this span fail.
    pub(crate) fn new(tree: &Tree<'a>, failed: usize, facts: &'a Facts) -> Self {
        let way: Vec<_> = std::iter::successors(Some(failed), |at| cause_of(tree, *at)).collect();
        let last = way[way.len() - 1];
        let span = tree.span(last);
        let mut finding = Self {
            app: &span.app,
            service: &span.service,
            rule: FAILED,
            what: span.outcome(),
            remedy:
                "nothing tells why: have the service log its errors, best with the id of the trace"
                    .into(),
            why: steps(tree, &way, facts),
            missed: None,
        };
        let words = finding.read(tree, last, facts);
        finding.follow(tree, last, &words, facts);
        finding.what = facts.named(&finding.what);
        finding.why.extend(aside(tree, failed, &way, "failed too", facts));
        finding.why = tree.shown(finding.why);
        finding
    }

    /// Takes the best words that there are of the span's error, and gives them back.
    fn read(&mut self, tree: &Tree<'a>, at: usize, facts: &Facts) -> String {
        let span = tree.span(at);
        if let (Role::Calls, Some(_), None) = (span.role, span.status, &span.thrown) {
            self.remedy =
                "see what the server has against that call, or have the service expect it".into();
            return String::new();
        }
        let thrown = thrown_in(tree, at);
        let place =
            tree.up(at).map(|at| tree.span(at)).take_while(|one| one.owner() == span.owner());
        let mut place = thrown.into_iter().chain(place.filter_map(|one| one.thrown.as_ref()));
        if let Some(place) = place.find_map(Thrown::place).filter(|_| thrown.is_some()) {
            self.why.push(span.reason(&format!("thrown at {}", shortened(place))));
        }
        let words = thrown.map(Thrown::text).or_else(|| span.words());
        let lines = if words.is_none() { lines_of(tree, span) } else { Vec::new() };
        self.why.extend(lines.iter().map(|line| line.reason(&tree.trace.id)));
        let mut all = words.into_iter().chain(lines.iter().map(|line| line.text.clone()));
        let known = all.clone().find(|words| explained(words).0 != FAILED);
        let Some(words) = known.or_else(|| all.next()) else { return String::new() };
        let (rule, what, remedy) = explained(&words);
        (self.rule, self.what, self.remedy) = (rule, shortened(&what), remedy.into());
        if rule == FAILED && span.role == Role::StandsIn {
            self.remedy = "`synod logs` shows what the service did meanwhile".into();
        } else if let Some(other) = facts.at(&words).filter(|_| rule == NOBODY_LISTENS) {
            self.remedy = other.ask_again();
        }
        words
    }

    /// Goes on to the service that should have answered, if that had ended, did not run, or took too long.
    fn follow(&mut self, tree: &Tree<'a>, at: usize, words: &str, facts: &'a Facts) {
        let span = tree.span(at);
        let at_ms = span.end_us() / 1000;
        let own = facts.service(span.owner());
        let called = match span.role {
            Role::StandsIn => own,
            Role::Calls if span.status.is_none() => {
                span.address.as_deref().and_then(|to| facts.at(to))
            }
            _ => None,
        };
        let crashes = called
            .into_iter()
            .flat_map(|called| called.crashes.iter().map(move |crash| (called, crash)));
        let mut crashes = crashes
            .filter(|(_, crash)| (span.start_us / 1000..=at_ms + LAG_MS).contains(&crash.at_ms));
        if let Some((called, crash)) = crashes.next() {
            return self.crashed(tree, span, called, crash);
        }
        let was_down = |other: &Service| other.was_down(at_ms);
        let down = match called {
            Some(called) => Some(called).filter(|called| was_down(called)),
            None => own.and_then(|own| facts.missed(own, words, was_down)),
        };
        match (down, called) {
            (Some(down), _) if !down.is_well() => self.missed = Some(down),
            (Some(down), _) => {
                let (app, name) = down.name();
                (self.rule, self.what) = ("stopped", format!("{app}/{name} was stopped then"));
                self.remedy = down.ask_again();
            }
            (None, Some(called)) if span.role == Role::Calls && is_timeout(words) => {
                (self.app, self.service) = called.name();
                self.rule = "no-answer";
                self.what = format!(
                    "it did not answer {} within {}",
                    span.title(),
                    millis(span.duration_us)
                );
                self.remedy =
                    "see what it waits for in that time, or let its caller wait longer".into();
                let lines = tree.trace.lines.iter();
                let mut lines = lines.filter(|line| line.is_named && line.owner() == called.name());
                self.why.extend(lines.next_back().map(|line| line.reason(&tree.trace.id)));
            }
            (None, _) => {}
        }
    }

    fn crashed(&mut self, tree: &Tree<'a>, span: &Span, service: &'a Service, crash: &Crash) {
        let during = span.start_us..=crash.at_ms.saturating_mul(1000).saturating_add(AFTER_US[1]);
        let last = tree.trace.lines.iter().rfind(|line| {
            line.owner() == service.name() && during.contains(&line.at_us) && line.tells_of_error()
        });
        (self.app, self.service) = service.name();
        (self.rule, self.what, self.remedy) = crash.told(last.map(|line| line.text.as_str()));
        self.why.extend(last.map(|line| line.reason(&tree.trace.id)));
        self.why.push(crash.reason(service));
    }
}

impl Crash {
    /// The rule, what is wrong and what to do, with the last error that was printed before it.
    pub(crate) fn told(&self, line: Option<&str>) -> (&'static str, String, String) {
        let Some((rule, what, remedy)) = line.map(explained) else {
            return (CRASHED, self.text.clone(), "see what it printed before it ended".into());
        };
        let rule = if rule == FAILED { CRASHED } else { rule };
        (rule, format!("{}: {}", self.text, shortened(&what)), remedy.into())
    }

    pub(crate) fn reason(&self, service: &Service) -> Reason {
        let (app, name) = service.name();
        let logs = format!("synod logs {app}/{name} --tail 50");
        Reason { at_ms: Some(self.at_ms), ..Reason::new(&*self.text, logs) }
    }
}

/// The nearest errors among the parts of a span. A request or a call that went well has handled those within it.
fn errors_in(tree: &Tree<'_>, at: usize) -> Vec<usize> {
    let mut parts = tree.below(at, |part| !part.is_error && part.role == Role::Internal);
    parts.retain(|part| tree.span(*part).is_error);
    parts
}

/// The error that made this span fail: of those that can have, the last one.
fn cause_of(tree: &Tree<'_>, at: usize) -> Option<usize> {
    let span = tree.span(at);
    let parts = tree.below(at, |part| part.role == Role::Internal);
    let parts = parts.into_iter().map(|part| tree.span(part));
    let went_on = parts.filter(|part| part.role != Role::Internal && !part.is_error);
    let went_on_us = went_on.map(|part| part.start_us).max().unwrap_or_default();
    let errors = errors_in(tree, at).into_iter().filter_map(|at| {
        let part = tree.span(at);
        // What the service went on after, it has handled; and 404 is as often an answer as an error.
        let is_last = went_on_us < part.end_us().max(part.start_us.saturating_add(1));
        let is_likely = is_last && part.status.is_none_or(|status| !(400..499).contains(&status));
        let is_named = names(span, part);
        // A caller that has given up does not learn how the request ends.
        let is_late = part.end_us() > span.end_us().saturating_add(AFTER_US[1]);
        ((is_named || is_likely) && !is_late).then_some((is_named, part.end_us(), at))
    });
    errors.max().map(|(.., at)| at)
}

/// Whether what a span says of its error is about this part of it.
fn names(span: &Span, part: &Span) -> bool {
    let Some(words) = span.words() else { return false };
    let stack = span.thrown.as_ref().map_or("", |thrown| &thrown.stack);
    let said = part.thrown.as_ref().map_or(part.message.trim(), |thrown| thrown.message.trim());
    let mut numbers = words.split(|one: char| !one.is_ascii_alphanumeric());
    !said.is_empty() && (words.contains(said) || stack.contains(said))
        || part.status.is_some_and(|status| numbers.any(|number| number.parse() == Ok(status)))
}

/// The span's exception, or else the last one within it: Express has it in a span that it does not call failed.
fn thrown_in<'a>(tree: &Tree<'a>, at: usize) -> Option<&'a Thrown> {
    let span = tree.span(at);
    let is_within = |part: &Span| part.role != Role::Calls && part.owner() == span.owner();
    let parts = tree.below(at, is_within).into_iter().map(|part| tree.span(part));
    let parts = parts.filter(|part| is_within(part) && !part.is_error && part.thrown.is_some());
    let last = parts.max_by_key(|part| part.end_us()).filter(|_| span.role != Role::StandsIn);
    span.thrown.as_ref().or_else(|| last?.thrown.as_ref())
}

/// The error that the span's service logged with the trace's id, and the last one that it printed meanwhile.
fn lines_of<'a>(tree: &Tree<'a>, span: &Span) -> Vec<&'a Line> {
    let errors = || {
        let lines = tree.trace.lines.iter();
        lines.filter(|line| line.owner() == span.owner() && line.tells_of_error())
    };
    let meanwhile = AFTER_US.iter().find_map(|after_us| {
        let during = span.start_us..=span.end_us().saturating_add(*after_us);
        errors().rfind(|line| !line.is_named && during.contains(&line.at_us))
    });
    errors().rfind(|line| line.is_named).into_iter().chain(meanwhile).collect()
}

/// The way in a line for each service: what the innermost of its spans says, and the outermost if that is something else.
fn steps(tree: &Tree<'_>, way: &[usize], facts: &Facts) -> Vec<Reason> {
    let spans: Vec<_> = way.iter().map(|at| tree.span(*at)).collect();
    let mut steps = Vec::new();
    for spans in spans.chunk_by(|one, next| one.owner() == next.owner()) {
        let last = spans[spans.len() - 1];
        let outer = spans.iter().find(|span| span.words().is_some());
        let outer = outer.filter(|outer| outer.words() != last.words());
        let told = outer.into_iter().copied().chain([last]);
        steps.extend(told.map(|span| span.reason(&facts.named(&span.outcome()))));
    }
    steps
}

/// The errors within a span that are not on the way, each by the span where it began.
pub(crate) fn aside(
    tree: &Tree<'_>,
    top: usize,
    way: &[usize],
    how: &str,
    facts: &Facts,
) -> Vec<Reason> {
    let mut errors = tree.below(top, |_| true);
    errors.retain(|at| {
        tree.span(*at).is_error && !way.contains(at) && errors_in(tree, *at).is_empty()
    });
    errors.sort_by_key(|at| tree.span(*at).start_us);
    let told = errors.iter().take(ASIDE_MAX).map(|at| tree.span(*at));
    told.map(|span| span.reason(&format!("{how}: {}", facts.named(&span.outcome())))).collect()
}

fn is_timeout(words: &str) -> bool {
    let words = words.to_ascii_lowercase();
    // A database that cancels a statement has answered.
    ["timed out", "timeout", "deadline"].iter().any(|word| words.contains(word))
        && explained(&words).0 == FAILED
}

impl Line {
    fn owner(&self) -> (&str, &str) {
        (&self.app, &self.service)
    }

    fn tells_of_error(&self) -> bool {
        self.is_error || is_error(&self.text)
    }

    fn reason(&self, trace: &str) -> Reason {
        let Self { app, service, .. } = self;
        let (who, command) = if self.is_named {
            (service.clone(), format!("synod trace show {trace}"))
        } else {
            (format!("meanwhile {service}"), format!("synod logs {app}/{service} --level error"))
        };
        Reason { at_ms: Some(self.at_us / 1000), ..Reason::printed(&who, &self.text, command) }
    }
}
