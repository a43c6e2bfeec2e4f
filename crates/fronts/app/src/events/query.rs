//! Filters and conditions on event types and tags.

use std::collections::BTreeSet;

use serde::Deserialize;
use synod_events::TypeFilter;
use synod_rest::{Problem, ProblemKind};
use synod_store::{AppendCondition, Bytes, Position, RecordCriterion, RecordQuery, StoredRecord};

/// Matches events that have one of `types` and all of `tags`.
pub(crate) struct EventFilter {
    types: Option<TypeFilter>,
    tags: Vec<String>,
    /// The unsplit tag list, which may be one tag that contains commas. An event with this tag
    /// matches even if it lacks `tags`.
    whole_tag: Option<String>,
}

impl EventFilter {
    /// Parses comma-separated lists. An empty filter matches all events.
    ///
    /// A type or subject can itself contain commas and outer spaces, so each list also matches as
    /// one value. Otherwise a caller that checks whether a name is taken would miss it.
    pub(crate) fn new(types: Option<&str>, tags: Option<&str>) -> Self {
        let (mut patterns, whole_type) = split(types.unwrap_or_default());
        let (tags, whole_tag) = split(tags.unwrap_or_default());
        patterns.extend(whole_type);
        Self { types: (!patterns.is_empty()).then(|| TypeFilter::new(&patterns)), tags, whole_tag }
    }

    /// Creates a filter from at most one type and one tag.
    pub(crate) fn unsplit(kind: Option<String>, tag: Option<String>) -> Self {
        Self {
            types: kind.map(|kind| TypeFilter::new(&[kind])),
            tags: Vec::from_iter(tag),
            whole_tag: None,
        }
    }

    pub(crate) fn matches_all(&self) -> bool {
        self.types.is_none() && self.tags.is_empty()
    }

    pub(crate) fn matches(&self, StoredRecord { record, .. }: &StoredRecord) -> bool {
        let has_tag = |tag: &String| record.tags.iter().any(|item| **item == *tag.as_bytes());
        // A record without a type is a marker, not an event.
        !record.kind.is_empty()
            && self.types.as_ref().is_none_or(|types| types.matches(&record.kind))
            && (self.tags.iter().all(has_tag) || self.whole_tag.as_ref().is_some_and(has_tag))
    }
}

/// Splits a comma-separated list into its distinct items. Also returns the unsplit text, unless it
/// is empty or equal to an item.
fn split(list: &str) -> (Vec<String>, Option<String>) {
    let items: BTreeSet<_> =
        list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    let whole = (!items.is_empty() && !items.contains(list)).then(|| list.to_owned());
    (items.into_iter().map(str::to_owned).collect(), whole)
}

/// The condition that no event after a position matches any of the criteria.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "NoneCame"))]
pub(crate) struct NoMatchCondition {
    any: Vec<EventCriterion>,
    after: u64,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "EventCriterion"))]
#[serde(deny_unknown_fields)]
struct EventCriterion {
    #[serde(default)]
    types: Vec<String>,
    #[serde(default)]
    tags: Vec<String>,
}

impl NoMatchCondition {
    pub(crate) fn into_append_condition(self) -> Result<AppendCondition, Problem> {
        let types = self.any.iter().flat_map(|item| &item.types);
        if let Some(pattern) = types.into_iter().find(|item| item.ends_with('*')) {
            let detail =
                format!("{pattern:?} is a pattern, but a condition requires exact event types");
            return Err(Problem::new(ProblemKind::BadQuery, detail));
        }
        let bytes = |texts: Vec<String>| texts.into_iter().map(Bytes::from).collect();
        let criterion = |item: EventCriterion| RecordCriterion {
            kinds: bytes(item.types),
            tags: bytes(item.tags),
        };
        let any = self.any.into_iter().map(criterion).collect();
        Ok(AppendCondition::Unmatched {
            query: RecordQuery { any },
            after: Position::new(self.after),
        })
    }
}
