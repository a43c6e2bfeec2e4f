//! Where the time of a request went: into one span, or into many of a kind, one after the other.

use std::collections::BTreeMap;

use crate::finding::aside;
use crate::rules::{SLOW_QUERY, remedy};
use crate::trace::{Role, Span, Tree, millis};
use crate::{Cause, Facts};

/// From how many of a kind on they count as one.
const REPEATED_MIN: usize = 3;
/// A query that takes less is not worth explaining.
const QUERY_SLOW_US: u64 = 100_000;

/// A part of the time.
struct Share {
    /// The span that took it, or whose parts did.
    at: usize,
    count: usize,
    what: String,
    took_us: u64,
}

/// What took the largest part of the time of a request that did not fail.
pub(crate) fn slowest(tree: &Tree<'_>, facts: &Facts) -> Option<Cause> {
    let root = tree.root()?;
    let shares = tree.all().flat_map(|at| repeated(tree, at).into_iter().chain([own(tree, at)]));
    let Share { at, count, what, took_us } = shares.max_by_key(|share| share.took_us)?;
    let (span, what) = (tree.span(at), facts.named(&what));
    let spans = &tree.trace.spans;
    let begin_us = spans.iter().map(|span| span.start_us).min()?;
    let all_us = spans.iter().map(Span::end_us).max()?.saturating_sub(begin_us);
    let took = millis(took_us);
    let (rule, told, remedy) = if count > 1 {
        let remedy = "ask for all of them in one call, or side by side";
        ("repeated-calls", format!("{what} took {took} together"), remedy.to_owned())
    } else if is_query(span) && took_us >= QUERY_SLOW_US {
        (SLOW_QUERY, format!("{what} took {took}"), remedy(SLOW_QUERY))
    } else {
        let remedy = "see what it does in that time, or whom it waits for without a span";
        ("slow-span", format!("{what} took {took} by itself"), remedy.to_owned())
    };
    let handled = aside(tree, root, &[], "an error that did not fail the request", facts);
    let ended = match tree.span(root).status {
        Some(status) if status >= 400 || !handled.is_empty() => format!("got {status} and "),
        None if !handled.is_empty() => "did not fail, and ".to_owned(),
        _ => String::new(),
    };
    let part = if took_us > all_us / 2 { "most of it" } else { "the largest part" };
    let Span { app, service, .. } = span;
    Some(Cause {
        app: Some(app.clone()),
        service: Some(service.clone()),
        rule,
        wrong: format!(
            "{} {ended}took {}, {part} in {app}/{service}: {what}",
            tree.trace.id,
            millis(all_us)
        ),
        why: tree.shown([vec![span.reason(&told)], handled].concat()),
        remedy,
    })
}

/// The time in which none of its parts went on.
fn own(tree: &Tree<'_>, at: usize) -> Share {
    let span = tree.span(at);
    let took_us = span.duration_us.saturating_sub(covered_us(tree, at, tree.parts(at)));
    Share { at, count: 1, what: span.title(), took_us }
}

/// The kinds of parts of which there are many, and none that took half of their time.
fn repeated(tree: &Tree<'_>, at: usize) -> Vec<Share> {
    let mut kinds: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for part in tree.parts(at) {
        kinds.entry(kind(tree, *part)).or_default().push(*part);
    }
    let shares = kinds.into_iter().filter_map(|(kind, parts)| {
        let (count, took_us) = (parts.len(), covered_us(tree, at, &parts));
        let is_spread = parts.iter().all(|part| tree.span(*part).duration_us <= took_us / 2);
        (count >= REPEATED_MIN && is_spread).then(|| Share {
            at,
            count,
            what: format!("{count} × {kind}"),
            took_us,
        })
    });
    shares.collect()
}

/// What is the same of calls that differ in an id: the route of who answers, or else the call without its values.
fn kind(tree: &Tree<'_>, at: usize) -> String {
    let span = tree.span(at);
    let answers =
        |at: &usize| tree.parts(*at).iter().copied().find(|part| tree.span(*part).is_request());
    let last = std::iter::successors(Some(at), answers).last().map_or(span, |last| tree.span(last));
    if last.is_request() {
        format!("{} {}", last.service, last.name)
    } else {
        without_values(&span.title())
    }
}

/// The text with `?` for quoted texts, for words with a digit, and for the query of a URL.
fn without_values(text: &str) -> String {
    // The host and the port say who is called.
    let path = text.find("://").and_then(|at| Some(at + 3 + text[at + 3..].find('/')?));
    let (head, rest) = text.split_at(path.unwrap_or_default());
    let rest = rest.split_once('?').filter(|_| path.is_some()).map_or(rest, |(path, _)| path);
    let unquoted = rest.split('\'').step_by(2).collect::<Vec<_>>().join("?");
    let is_sign = |one: char| !one.is_alphanumeric() && one != '-' && one != '_';
    let words = unquoted.split_inclusive(is_sign).map(|part| {
        let word = part.trim_end_matches(is_sign);
        let is_value = word.bytes().any(|byte| byte.is_ascii_digit());
        if is_value { format!("?{}", &part[word.len()..]) } else { part.to_owned() }
    });
    format!("{head}{}", words.collect::<String>())
}

/// For how long at least one of these parts went on, while the span did.
fn covered_us(tree: &Tree<'_>, at: usize, parts: &[usize]) -> u64 {
    let span = tree.span(at);
    let mut parts: Vec<_> = parts.iter().map(|part| tree.span(*part)).collect();
    parts.sort_by_key(|part| part.start_us);
    let (mut covered_us, mut until_us) = (0, span.start_us);
    for part in parts {
        let end_us = part.end_us().min(span.end_us());
        covered_us += end_us.saturating_sub(part.start_us.max(until_us));
        until_us = until_us.max(end_us);
    }
    covered_us
}

fn is_query(span: &Span) -> bool {
    let verb = span.subject.as_deref().and_then(|subject| subject.split_whitespace().next());
    let verbs = ["select", "insert", "update", "delete", "with"];
    span.role == Role::Calls
        && verb.is_some_and(|verb| verbs.iter().any(|one| one.eq_ignore_ascii_case(verb)))
}
