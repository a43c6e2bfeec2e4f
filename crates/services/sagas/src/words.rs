//! The words for how steps stand, in the store and in answers.

use serde::{Deserialize, Serialize};
use synod_saga::{AbortReason, StepStage};

const STAGES: [(StepStage, &str); 9] = [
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

pub(crate) fn word(stage: StepStage) -> &'static str {
    let found = STAGES.iter().find(|(known, _)| *known == stage);
    found.expect("each stage has a word").1
}

/// How far a step is, as a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "&'static str")]
pub(crate) struct StageForm(pub(crate) StepStage);

impl From<StageForm> for &'static str {
    fn from(StageForm(stage): StageForm) -> Self {
        word(stage)
    }
}

impl TryFrom<String> for StageForm {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let found = STAGES.iter().find(|(_, word)| *word == text);
        found
            .map(|(stage, _)| Self(*stage))
            .ok_or_else(|| format!("{text:?} is no stage of a step"))
    }
}

/// Why a saga is undone, or goes on no more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TurnForm {
    #[serde(rename = "given-up")]
    GivenUp,
    Late,
    Refused(usize),
    Wanted,
}

impl From<AbortReason> for TurnForm {
    fn from(turn: AbortReason) -> Self {
        match turn {
            AbortReason::GivenUp => Self::GivenUp,
            AbortReason::DeadlineExceeded => Self::Late,
            AbortReason::Refused(step) => Self::Refused(step),
            AbortReason::UndoRequested => Self::Wanted,
        }
    }
}

impl From<TurnForm> for AbortReason {
    fn from(form: TurnForm) -> Self {
        match form {
            TurnForm::GivenUp => Self::GivenUp,
            TurnForm::Late => Self::DeadlineExceeded,
            TurnForm::Refused(step) => Self::Refused(step),
            TurnForm::Wanted => Self::UndoRequested,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_word_is_read_as_it_was_written() {
        for (stage, word) in STAGES {
            let json = serde_json::to_string(&StageForm(stage)).unwrap();
            assert_eq!(json, format!("{word:?}"));
            assert_eq!(serde_json::from_str::<StageForm>(&json).unwrap(), StageForm(stage));
        }
        for (turn, text) in [
            (AbortReason::GivenUp, r#""given-up""#),
            (AbortReason::DeadlineExceeded, r#""late""#),
            (AbortReason::Refused(2), r#"{"refused":2}"#),
            (AbortReason::UndoRequested, r#""wanted""#),
        ] {
            assert_eq!(serde_json::to_string(&TurnForm::from(turn)).unwrap(), text);
            assert_eq!(AbortReason::from(serde_json::from_str::<TurnForm>(text).unwrap()), turn);
        }
    }
}
