//! Health checks of a cluster, a PBFT store or a data directory.

pub mod cluster;
pub mod disk;
pub mod pbft;
mod survey;
mod upkeep;

use serde::Serialize;

/// What was looked at, and how it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub check: &'static str,
    pub state: State,
    pub detail: String,
}

impl Finding {
    pub(crate) fn good(check: &'static str, detail: impl Into<String>) -> Self {
        Self { check, state: State::Good, detail: detail.into() }
    }

    pub fn warning(check: &'static str, detail: impl Into<String>) -> Self {
        Self { check, state: State::Warning, detail: detail.into() }
    }

    pub(crate) fn bad(check: &'static str, detail: impl Into<String>) -> Self {
        Self { check, state: State::Bad, detail: detail.into() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    Good,
    /// It works, and should be better.
    Warning,
    /// Someone must act.
    Bad,
}
