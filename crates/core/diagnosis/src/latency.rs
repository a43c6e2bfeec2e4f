//! Where the time of a request went: into one span, or into many of a kind, one after the other.

use std::collections::BTreeMap;

use crate::request_failure::other_errors;
use crate::rules::{SLOW_QUERY, remedy};
use crate::trace::{RequestSpan, SpanRole, SpanTree, format_millis};
use crate::{Cause, SystemFacts};

/// From how many of a kind on they count as one.
const REPEATED_MIN: usize = 3;
/// A query that takes less is not worth explaining.
const QUERY_SLOW_US: u64 = 100_000;

/// A part of the time.
struct TimeShare {
    /// The span that took it, or whose parts did.
    index: usize,
    count: usize,
    description: String,
    took_us: u64,
}

/// What took the largest part of the time of a request that did not fail.
pub(crate) fn diagnose_latency(tree: &SpanTree<'_>, facts: &SystemFacts) -> Option<Cause> {
    let root = tree.root()?;
    let shares = tree
        .indices()
        .flat_map(|index| repeated_calls(tree, index).into_iter().chain([self_time(tree, index)]));
    let TimeShare { index, count, description, took_us } =
        shares.max_by_key(|share| share.took_us)?;
    let (span, description) = (tree.span(index), facts.with_service_name(&description));
    let spans = &tree.trace.spans;
    let start_us = spans.iter().map(|span| span.start_us).min()?;
    let total_us = spans.iter().map(RequestSpan::end_us).max()?.saturating_sub(start_us);
    let took = format_millis(took_us);
    let (rule, detail, remedy) = if count > 1 {
        let remedy = "ask for all of them in one call, or side by side";
        ("repeated-calls", format!("{description} took {took} together"), remedy.to_owned())
    } else if is_query(span) && took_us >= QUERY_SLOW_US {
        (SLOW_QUERY, format!("{description} took {took}"), remedy(SLOW_QUERY))
    } else {
        let remedy = "see what it does in that time, or whom it waits for without a span";
        ("slow-span", format!("{description} took {took} by itself"), remedy.to_owned())
    };
    let handled = other_errors(tree, root, &[], "an error that did not fail the request", facts);
    let outcome = match tree.span(root).status {
        Some(status) if status >= 400 || !handled.is_empty() => format!("got {status} and "),
        None if !handled.is_empty() => "did not fail, and ".to_owned(),
        _ => String::new(),
    };
    let part = if took_us > total_us / 2 { "most of it" } else { "the largest part" };
    let RequestSpan { app, service, .. } = span;
    Some(Cause {
        app: Some(app.clone()),
        service: Some(service.clone()),
        rule,
        problem: format!(
            "{} {outcome}took {}, {part} in {app}/{service}: {description}",
            tree.trace.id,
            format_millis(total_us)
        ),
        reasons: tree.with_trace_command([vec![span.reason(&detail)], handled].concat()),
        remedy,
    })
}

/// The time in which none of its parts went on.
fn self_time(tree: &SpanTree<'_>, index: usize) -> TimeShare {
    let span = tree.span(index);
    let took_us = span.duration_us.saturating_sub(covered_us(tree, index, tree.children(index)));
    TimeShare { index, count: 1, description: span.title(), took_us }
}

/// The kinds of parts of which there are many, and none that took half of their time.
fn repeated_calls(tree: &SpanTree<'_>, index: usize) -> Vec<TimeShare> {
    let mut kinds: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for child in tree.children(index) {
        kinds.entry(group_key(tree, *child)).or_default().push(*child);
    }
    let shares = kinds.into_iter().filter_map(|(kind, children)| {
        let (count, took_us) = (children.len(), covered_us(tree, index, &children));
        let is_spread = children.iter().all(|child| tree.span(*child).duration_us <= took_us / 2);
        (count >= REPEATED_MIN && is_spread).then(|| TimeShare {
            index,
            count,
            description: format!("{count} × {kind}"),
            took_us,
        })
    });
    shares.collect()
}

/// What is the same of calls that differ in an id: the route of who answers, or else the call without its values.
fn group_key(tree: &SpanTree<'_>, index: usize) -> String {
    let span = tree.span(index);
    let server_child = |index: &usize| {
        tree.children(*index).iter().copied().find(|child| tree.span(*child).is_request())
    };
    let last = std::iter::successors(Some(index), server_child)
        .last()
        .map_or(span, |last| tree.span(last));
    if last.is_request() {
        format!("{} {}", last.service, last.name)
    } else {
        without_values(&span.title())
    }
}

/// The text with `?` for quoted texts, for words with a digit, and for the query of a URL.
fn without_values(text: &str) -> String {
    // The host and the port say who is called.
    let path = text.find("://").and_then(|index| Some(index + 3 + text[index + 3..].find('/')?));
    let (head, rest) = text.split_at(path.unwrap_or_default());
    let rest = rest.split_once('?').filter(|_| path.is_some()).map_or(rest, |(path, _)| path);
    let unquoted = rest.split('\'').step_by(2).collect::<Vec<_>>().join("?");
    let is_delimiter = |c: char| !c.is_alphanumeric() && c != '-' && c != '_';
    let words = unquoted.split_inclusive(is_delimiter).map(|part| {
        let word = part.trim_end_matches(is_delimiter);
        let is_value = word.bytes().any(|byte| byte.is_ascii_digit());
        if is_value { format!("?{}", &part[word.len()..]) } else { part.to_owned() }
    });
    format!("{head}{}", words.collect::<String>())
}

/// For how long at least one of these parts went on, while the span did.
fn covered_us(tree: &SpanTree<'_>, index: usize, children: &[usize]) -> u64 {
    let span = tree.span(index);
    let mut children: Vec<_> = children.iter().map(|child| tree.span(*child)).collect();
    children.sort_by_key(|child| child.start_us);
    let (mut covered_us, mut until_us) = (0, span.start_us);
    for child in children {
        let end_us = child.end_us().min(span.end_us());
        covered_us += end_us.saturating_sub(child.start_us.max(until_us));
        until_us = until_us.max(end_us);
    }
    covered_us
}

fn is_query(span: &RequestSpan) -> bool {
    let verb = span.subject.as_deref().and_then(|subject| subject.split_whitespace().next());
    let verbs = ["select", "insert", "update", "delete", "with"];
    span.role == SpanRole::Client
        && verb.is_some_and(|verb| verbs.iter().any(|item| item.eq_ignore_ascii_case(verb)))
}
