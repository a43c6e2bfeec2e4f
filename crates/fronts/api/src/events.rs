//! Events and timers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EventParams {
    /// A position, `start` (the default) or `end`.
    pub after: Option<String>,
    /// The page size: 100 by default, at most 1000.
    pub limit: Option<usize>,
    /// Any of these types, separated by commas: `order.*,stock.low`.
    pub r#type: Option<String>,
    /// All of these tags, separated by commas.
    pub tag: Option<String>,
    /// With `false`, `type` and `tag` are one value each, including any commas and spaces.
    pub split: Option<bool>,
    /// The time to wait for the first event, with its unit: `30s`.
    pub wait: Option<String>,
}

/// A page of events.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Events"))]
pub struct EventPage {
    #[cfg_attr(feature = "schema", schemars(with = "Vec<synod_events::CloudEvent>"))]
    pub events: Vec<RawEvent>,
    /// The last position that was scanned. Pass it as `after` for the next page.
    pub position: u64,
}

/// A page of delayed events, earliest first.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Timers"))]
pub struct TimerPage {
    #[cfg_attr(feature = "schema", schemars(with = "Vec<synod_events::CloudEvent>"))]
    pub events: Vec<RawEvent>,
    /// Set if there may be more. Pass it as `after` for the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The members of a structured CloudEvent. They stay unparsed, so that large numbers keep their digits.
pub type RawEvent = BTreeMap<String, Box<RawValue>>;

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TimerParams {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// The page size: 100 by default, at most 1000.
    pub limit: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CancelTimerParams {
    /// The event's `source`.
    pub source: String,
    /// The event's `id`.
    pub id: String,
}

/// The positions of the published events.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Published"))]
pub struct PublishResult {
    #[serde(flatten)]
    pub positions: EventPositions,
    /// The stream's revision, which is the number of events appended to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether all events had already been published.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub duplicate: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(with = "EventPositionsSchema")
)]
pub enum EventPositions {
    Position(Option<u64>),
    Positions(Vec<Option<u64>>),
}

#[cfg(feature = "schema")]
#[expect(dead_code, reason = "only its schema is used")]
#[derive(schemars::JsonSchema)]
struct EventPositionsSchema {
    /// The position of a single event; null for a timer.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
    /// The positions of a batch, in its order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    positions: Vec<Option<u64>>,
}
