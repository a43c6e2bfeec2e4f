//! Sagas.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SagaWaitParams {
    /// The time to wait for the saga to finish, with its unit: `5s`.
    pub wait: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SagaListParams {
    /// `running`, `done`, `undone`, `stuck` or `given-up`.
    pub state: Option<String>,
    /// Only sagas of this name.
    pub saga: Option<String>,
    /// The maximum number of sagas: 50 by default, at most 1000.
    pub limit: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Sagas"))]
pub struct SagaList {
    #[cfg_attr(feature = "schema", schemars(with = "Vec<synod_sagas::SagaView>"))]
    pub sagas: Vec<Box<RawValue>>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum SagaDecision {
    Approve,
    GiveUp,
    Refuse,
    Retry,
    Skip,
    Undo,
}

impl fmt::Display for SagaDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The arguments of a decision.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SagaDecisionDetails {
    pub step: Option<String>,
    #[serde(rename = "answer")]
    pub response: Option<Box<RawValue>>,
    pub input: Option<Box<RawValue>>,
    pub reason: Option<String>,
    /// Whether a retry calls the targets of the current manifest.
    #[serde(default)]
    pub renew: bool,
}
