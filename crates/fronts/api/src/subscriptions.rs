//! Subscriptions, dead letters and read models.

use serde::{Deserialize, Serialize};
use synod_events::{DeadLetter, SubscriptionStatus};

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Subscriptions"))]
pub struct SubscriptionList {
    pub subscriptions: Vec<SubscriptionStatus>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeadLetterParams {
    /// Only dead letters after this position.
    #[serde(default)]
    pub after: u64,
    /// The most to return: 100 by default, at most 1000.
    pub limit: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "DeadLetters"))]
pub struct DeadLetterList {
    pub dead: Vec<DeadLetter>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DeadLetterDecision {
    pub action: DeadLetterAction,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DeadLetterAction {
    Retry,
    Skip,
}

/// A position as a number, or as the text that events have.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(try_from = "PositionRepr")]
#[cfg_attr(
    feature = "schema",
    derive(schemars::JsonSchema),
    schemars(inline, with = "PositionRepr")
)]
pub struct EventPosition(pub u64);

impl TryFrom<PositionRepr> for EventPosition {
    type Error = String;

    fn try_from(repr: PositionRepr) -> Result<Self, String> {
        match repr {
            PositionRepr::Number(position) => Ok(Self(position)),
            PositionRepr::Text(text) => {
                text.parse().map(Self).map_err(|_| format!("{text:?} is no position of an event"))
            }
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Position"))]
#[serde(untagged)]
pub enum PositionRepr {
    Number(u64),
    Text(String),
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "SkipEvent"))]
pub struct SkipRequest {
    /// The event to skip; by default the oldest one that is failing or holds its key.
    pub position: Option<EventPosition>,
    /// Skip it in the running rebuild of the subscription's service.
    #[serde(default)]
    pub rebuild: bool,
}

/// Where a subscription goes on: one of the two.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Move"))]
#[serde(deny_unknown_fields)]
pub struct SubscriptionMove {
    /// After this position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<PositionRepr>,
    /// With the first event of this time, by RFC 3339, or later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
}

/// What became of events, by their positions.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "Acks"))]
pub struct AckBody {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taken: Vec<EventPosition>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<EventPosition>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<EventPosition>,
}

/// Those that were offered to others meanwhile.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LateAcks {
    pub late: Vec<u64>,
}

/// What became of a request.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProjectionChange {
    /// Whether there was something to do.
    pub done: bool,
    /// For a rebuild: retention has removed the events before this position, so the new rows will lack them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed_before: Option<u64>,
}
