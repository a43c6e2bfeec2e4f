//! Health checks of a cluster, a PBFT store or a data directory.

pub mod certificates;
pub mod cluster;
pub mod containers;
pub mod disk;
pub mod gateway;
pub mod kubernetes;
mod maintenance;
pub mod nodes;
pub mod pbft;
mod poll;
pub mod secrets;

use serde::Serialize;

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DoctorFinding {
    pub check: &'static str,
    pub state: CheckState,
    pub detail: String,
}

impl DoctorFinding {
    pub(crate) fn good(check: &'static str, detail: impl Into<String>) -> Self {
        Self { check, state: CheckState::Good, detail: detail.into() }
    }

    pub fn warning(check: &'static str, detail: impl Into<String>) -> Self {
        Self { check, state: CheckState::Warning, detail: detail.into() }
    }

    pub(crate) fn bad(check: &'static str, detail: impl Into<String>) -> Self {
        Self { check, state: CheckState::Bad, detail: detail.into() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckState {
    Good,
    /// Works, but should be improved.
    Warning,
    /// Requires action.
    Bad,
}
