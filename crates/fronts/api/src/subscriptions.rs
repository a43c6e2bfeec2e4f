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
    /// The page size: 100 by default, at most 1000.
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

/// A position as a number, or as the string that events carry.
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
                text.parse().map(Self).map_err(|_| format!("invalid event position {text:?}"))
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

/// The point from which a subscription resumes. Set exactly one field.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Move"))]
#[serde(deny_unknown_fields)]
pub struct SubscriptionMove {
    /// After this position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<PositionRepr>,
    /// At the first event at or after this RFC 3339 time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
}

/// The positions of pulled events, by outcome.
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

/// The acknowledged events whose lease was already lost.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LateAcks {
    pub late: Vec<u64>,
}

/// The result of an operation on a read model.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ProjectionChange {
    /// Whether the request had an effect.
    pub done: bool,
    /// For a rebuild: retention has removed the events before this position, so the new rows will lack them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub removed_before: Option<u64>,
}
