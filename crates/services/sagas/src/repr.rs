//! The serialized names of step stages and abort reasons, in the store and in the API.

use serde::{Deserialize, Serialize};
use synod_saga::{AbortReason, StepStage};

const STAGE_NAMES: [(StepStage, &str); 9] = [
    (StepStage::Done, "done"),
    (StepStage::Unknown, "unknown"),
    (StepStage::Running, "running"),
    (StepStage::Ready, "ready"),
    (StepStage::Refused, "refused"),
    (StepStage::Skipped, "skipped"),
    (StepStage::Undoing, "undoing"),
    (StepStage::Undone, "undone"),
    (StepStage::Waiting, "waiting"),
];

pub(crate) fn stage_name(stage: StepStage) -> &'static str {
    let found = STAGE_NAMES.iter().find(|(known, _)| *known == stage);
    found.expect("each stage has a name").1
}

/// Serializes a stage as its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "&'static str")]
pub(crate) struct StageRepr(pub(crate) StepStage);

impl From<StageRepr> for &'static str {
    fn from(StageRepr(stage): StageRepr) -> Self {
        stage_name(stage)
    }
}

impl TryFrom<String> for StageRepr {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let found = STAGE_NAMES.iter().find(|(_, name)| *name == text);
        found.map(|(stage, _)| Self(*stage)).ok_or_else(|| format!("invalid step stage {text:?}"))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AbortReasonRepr {
    #[serde(rename = "given-up")]
    GivenUp,
    Late,
    Refused(usize),
    Wanted,
}

impl From<AbortReason> for AbortReasonRepr {
    fn from(reason: AbortReason) -> Self {
        match reason {
            AbortReason::GivenUp => Self::GivenUp,
            AbortReason::DeadlineExceeded => Self::Late,
            AbortReason::Refused(step) => Self::Refused(step),
            AbortReason::UndoRequested => Self::Wanted,
        }
    }
}

impl From<AbortReasonRepr> for AbortReason {
    fn from(repr: AbortReasonRepr) -> Self {
        match repr {
            AbortReasonRepr::GivenUp => Self::GivenUp,
            AbortReasonRepr::Late => Self::DeadlineExceeded,
            AbortReasonRepr::Refused(step) => Self::Refused(step),
            AbortReasonRepr::Wanted => Self::UndoRequested,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip() {
        for (stage, name) in STAGE_NAMES {
            let json = serde_json::to_string(&StageRepr(stage)).unwrap();
            assert_eq!(json, format!("{name:?}"));
            assert_eq!(serde_json::from_str::<StageRepr>(&json).unwrap(), StageRepr(stage));
        }
        for (reason, text) in [
            (AbortReason::GivenUp, r#""given-up""#),
            (AbortReason::DeadlineExceeded, r#""late""#),
            (AbortReason::Refused(2), r#"{"refused":2}"#),
            (AbortReason::UndoRequested, r#""wanted""#),
        ] {
            assert_eq!(serde_json::to_string(&AbortReasonRepr::from(reason)).unwrap(), text);
            assert_eq!(
                AbortReason::from(serde_json::from_str::<AbortReasonRepr>(text).unwrap()),
                reason
            );
        }
    }
}
