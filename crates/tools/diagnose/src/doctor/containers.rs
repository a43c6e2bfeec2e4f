//! Checks whether this machine and user can run containers.

use std::path::Path;

use super::{CheckState, DoctorFinding};

const CHECK: &str = "containers";

/// Returns a finding with `state` for each missing requirement, or one good finding.
pub fn check(state: CheckState) -> Vec<DoctorFinding> {
    let missing = synod_container::missing_support();
    match synod_container::find_runtime() {
        Ok(runtime) if missing.is_empty() => {
            vec![DoctorFinding::good(CHECK, format!("can run with {}", runtime.display()))]
        }
        _ => missing
            .into_iter()
            .map(|detail| DoctorFinding { check: CHECK, state, detail })
            .collect(),
    }
}

/// Checks only if the data directory has an image store, and at most warns.
pub fn check_if_used(data_dir: &Path) -> Vec<DoctorFinding> {
    if data_dir.join("images").is_dir() { check(CheckState::Warning) } else { Vec::new() }
}
