//! Plans the calls of an aggregated route, and builds their request targets.

mod template;

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use synod_spec::AggregatePart;
use thiserror::Error;

use template::Template;
pub use template::TemplateValueError;

/// Maximum number of calls for one request.
const PARTS_MAX: usize = 16;

/// The validated parts of a route, in order of their names.
#[derive(Clone, Debug)]
pub struct AggregatePlan {
    parts: Vec<PlannedPart>,
}

#[derive(Clone, Debug)]
pub struct PlannedPart {
    /// Needs no escaping in JSON or in a header.
    pub name: String,
    pub spec: AggregatePart,
    template: Template,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{kind}")]
pub struct AggregatePlanError {
    /// The part at fault, if there is one.
    pub part: Option<String>,
    pub kind: AggregatePlanErrorKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AggregatePlanErrorKind {
    #[error("`{0}` is not a valid capture; use a whole segment with a unique name, like `{{id}}`")]
    Capture(String),
    #[error("parts refer to each other in a cycle ({}); remove a reference", .0.join(" -> "))]
    Cycle(Vec<String>),
    #[error("`{0}` is not a valid part name; use letters, digits, `-` and `_`")]
    Name(String),
    #[error("a route can aggregate 1 to {PARTS_MAX} parts, but this one has {0}")]
    PartCount(usize),
    #[error(
        "`{0}` is not a valid path; write references as `{{capture}}` or `{{part.field}}`, and \
         percent-encode special characters"
    )]
    Syntax(String),
    #[error("the route's path has no segment `{{{0}}}`; add one, or write `{{part.field}}`")]
    UnknownCapture(String),
    #[error("the route has no part `{0}`; add `aggregate.{0}`, or fix the reference")]
    UnknownPart(String),
}

impl AggregatePlan {
    /// Plans the `parts` of the route with the path `route_path`.
    ///
    /// # Errors
    /// Fails on a malformed or unknown reference, a cycle, or too many parts.
    pub fn new(
        route_path: &str,
        parts: &BTreeMap<String, AggregatePart>,
    ) -> Result<Self, AggregatePlanError> {
        let route_error = |kind| AggregatePlanError { part: None, kind };
        if !(1..=PARTS_MAX).contains(&parts.len()) {
            return Err(route_error(AggregatePlanErrorKind::PartCount(parts.len())));
        }
        let captures = captures(route_path).map_err(route_error)?;
        let names: Vec<&str> = parts.keys().map(String::as_str).collect();
        let parts = parts.iter().map(|(name, spec)| {
            let error = |kind| AggregatePlanError { part: Some(name.clone()), kind };
            if !is_name(name) {
                return Err(error(AggregatePlanErrorKind::Name(name.clone())));
            }
            let template = Template::parse(&spec.call.path, &captures, &names).map_err(error)?;
            Ok(PlannedPart { name: name.clone(), spec: spec.clone(), template })
        });
        let plan = Self { parts: parts.collect::<Result<_, _>>()? };
        let mut is_checked = [false; PARTS_MAX];
        for index in 0..plan.parts.len() {
            plan.check_acyclic(index, &mut Vec::new(), &mut is_checked)?;
        }
        Ok(plan)
    }

    #[must_use]
    pub fn parts(&self) -> &[PlannedPart] {
        &self.parts
    }

    /// Searches depth first. `chain` holds the parts that lead to `index`.
    fn check_acyclic(
        &self,
        index: usize,
        chain: &mut Vec<String>,
        is_checked: &mut [bool],
    ) -> Result<(), AggregatePlanError> {
        let part = &self.parts[index];
        let cycle_start = chain.iter().position(|name| *name == part.name);
        chain.push(part.name.clone());
        if let Some(start) = cycle_start {
            let kind = AggregatePlanErrorKind::Cycle(chain.split_off(start));
            return Err(AggregatePlanError { part: Some(part.name.clone()), kind });
        }
        if !std::mem::replace(&mut is_checked[index], true) {
            part.dependencies().try_for_each(|next| self.check_acyclic(next, chain, is_checked))?;
        }
        chain.pop();
        Ok(())
    }
}

impl PlannedPart {
    /// Returns the indices of the parts whose responses this one refers to.
    pub fn dependencies(&self) -> impl Iterator<Item = usize> {
        self.template.dependencies()
    }

    /// Returns the path and query to call. `path` is the request's path as it was matched, and
    /// `responses` holds the parts' responses by index.
    ///
    /// # Errors
    /// Fails if a value is missing, or would change the structure of the path.
    pub fn target(
        &self,
        path: &str,
        responses: &[Option<Box<RawValue>>],
    ) -> Result<String, TemplateValueError> {
        self.template.expand(path, responses)
    }
}

/// Returns the route's status when a required part responds with `status`. A status that can
/// describe the client's request is passed on, and so is one that asks it to try later.
#[must_use]
pub fn failed_part_status(status: u16) -> u16 {
    match status {
        400 | 401 | 403 | 404 | 410 | 422 | 429 | 503 | 504 => status,
        _ => 502,
    }
}

/// Returns the position of each captured segment, by name.
fn captures(path: &str) -> Result<BTreeMap<&str, usize>, AggregatePlanErrorKind> {
    let mut captures = BTreeMap::new();
    for (position, segment) in segments(path).enumerate() {
        let is_valid = match segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
            Some(name) => is_name(name) && captures.insert(name, position).is_none(),
            None => !segment.contains(['{', '}']),
        };
        if !is_valid {
            return Err(AggregatePlanErrorKind::Capture(segment.to_owned()));
        }
    }
    Ok(captures)
}

fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

fn is_name(name: &str) -> bool {
    !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

#[cfg(test)]
mod tests;
