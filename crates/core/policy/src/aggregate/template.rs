//! A path and query with references to captures and to fields of other parts.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use thiserror::Error;

use super::{AggregatePlanErrorKind, segments};

/// Maximum size of a value before escaping, in bytes.
const VALUE_MAX: usize = 1024;

#[derive(Clone, Debug)]
pub(super) struct Template {
    /// Each reference, with the literal text before it.
    references: Vec<(String, Reference)>,
    suffix: String,
}

#[derive(Clone, Debug)]
struct Reference {
    /// The text between the braces.
    text: String,
    source: ValueSource,
}

#[derive(Clone, Copy, Debug)]
enum ValueSource {
    /// The index of a part.
    Part(usize),
    /// The position of a segment in the request's path.
    Segment(usize),
}

/// A reference has no usable value.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{{{reference}}}` {problem}")]
pub struct TemplateValueError {
    pub reference: String,
    pub problem: &'static str,
    /// Whether the value comes from the client instead of from a service.
    pub is_capture: bool,
}

impl Template {
    pub(super) fn parse(
        text: &str,
        captures: &BTreeMap<&str, usize>,
        parts: &[&str],
    ) -> Result<Self, AggregatePlanErrorKind> {
        use AggregatePlanErrorKind::{Syntax, UnknownCapture, UnknownPart};
        let syntax = || Syntax(text.to_owned());
        let literal = |text: &str| is_literal(text).then(|| text.to_owned()).ok_or_else(syntax);
        let (mut references, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once('{') {
            let (text, after) = after.split_once('}').ok_or_else(syntax)?;
            if text.contains('{') || text.split('.').any(str::is_empty) {
                return Err(syntax());
            }
            let source = match text.split_once('.') {
                Some((part, _)) => {
                    let index = parts.iter().position(|name| *name == part);
                    ValueSource::Part(index.ok_or_else(|| UnknownPart(part.to_owned()))?)
                }
                None => ValueSource::Segment(
                    *captures.get(text).ok_or_else(|| UnknownCapture(text.to_owned()))?,
                ),
            };
            references.push((literal(before)?, Reference { text: text.to_owned(), source }));
            rest = after;
        }
        let suffix = literal(rest)?;
        text.starts_with('/').then_some(Self { references, suffix }).ok_or_else(syntax)
    }

    pub(super) fn dependencies(&self) -> impl Iterator<Item = usize> {
        self.references.iter().filter_map(|(_, reference)| match reference.source {
            ValueSource::Part(index) => Some(index),
            ValueSource::Segment(_) => None,
        })
    }

    pub(super) fn expand(
        &self,
        path: &str,
        responses: &[Option<Box<RawValue>>],
    ) -> Result<String, TemplateValueError> {
        let mut target = String::new();
        for (literal, reference) in &self.references {
            target.push_str(literal);
            let value = reference.value(path, responses);
            value.and_then(|value| push_value(&mut target, &value)).map_err(|problem| {
                let is_capture = matches!(reference.source, ValueSource::Segment(_));
                TemplateValueError { reference: reference.text.clone(), problem, is_capture }
            })?;
        }
        Ok(target + &self.suffix)
    }
}

impl Reference {
    fn value(
        &self,
        path: &str,
        responses: &[Option<Box<RawValue>>],
    ) -> Result<Vec<u8>, &'static str> {
        const MISSING: &str = "is missing";
        match self.source {
            ValueSource::Segment(position) => {
                segments(path).nth(position).and_then(percent_decode).ok_or(MISSING)
            }
            ValueSource::Part(index) => {
                let response = responses.get(index).and_then(Option::as_deref).ok_or(MISSING)?;
                let value =
                    self.text.split('.').skip(1).try_fold(response, member).ok_or(MISSING)?;
                scalar(value).map(String::into_bytes).ok_or("is not a string, number or boolean")
            }
        }
    }
}

/// Returns a member of an object, or an element of an array.
fn member<'a>(value: &'a RawValue, key: &str) -> Option<&'a RawValue> {
    if value.get().starts_with('[') {
        let elements: Vec<&RawValue> = serde_json::from_str(value.get()).ok()?;
        return elements.get(key.parse::<usize>().ok()?).copied();
    }
    serde_json::from_str::<BTreeMap<String, &RawValue>>(value.get()).ok()?.remove(key)
}

/// Returns a scalar's text. Numbers are not parsed, which could round them.
fn scalar(value: &RawValue) -> Option<String> {
    match value.get().as_bytes().first()? {
        b'"' => serde_json::from_str(value.get()).ok(),
        b'{' | b'[' | b'n' => None,
        _ => Some(value.get().to_owned()),
    }
}

/// Appends `value`, escaping all but the unreserved characters (RFC 3986 §2.3).
fn push_value(target: &mut String, value: &[u8]) -> Result<(), &'static str> {
    if value.len() > VALUE_MAX {
        return Err("is longer than 1 KiB");
    }
    if !target.contains('?') && !is_segment(value) {
        return Err("is not a valid path segment");
    }
    for &byte in value {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            target.push(char::from(byte));
        } else {
            target.push_str(&format!("%{byte:02X}"));
        }
    }
    Ok(())
}

/// Returns whether `value` stays one segment even in a server that decodes before it routes.
fn is_segment(value: &[u8]) -> bool {
    let name = value.split(|byte| *byte == b';').next().unwrap_or_default();
    !matches!(name, b"" | b"." | b"..")
        && !value.iter().any(|byte| b"/\\".contains(byte) || byte.is_ascii_control())
}

/// An incomplete escape is invalid, because the value after it would complete it.
fn is_literal(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"#<>\\^`}".contains(&byte);
    text.bytes().all(is_allowed) && percent_decode(text).is_some()
}

fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let (mut decoded, mut bytes) = (Vec::new(), text.bytes());
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(if byte == b'%' { (digit()? * 16 + digit()?) as u8 } else { byte });
    }
    Some(decoded)
}
