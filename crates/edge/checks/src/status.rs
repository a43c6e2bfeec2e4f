//! Derives a check's status and output.

use synod_catalog::CatalogView;
use synod_catalog::CheckStatus::{self, Critical, Passing, Warning};

use crate::Thresholds;

/// The numbers of consecutive probe results. A warning counts as a success.
#[derive(Default)]
pub(crate) struct ResultCounts {
    successes: u32,
    failures: u32,
}

impl ResultCounts {
    /// Counts a result. Returns the check's new status, or `None` below the thresholds.
    pub(crate) fn record(
        &mut self,
        thresholds: Thresholds,
        current: CheckStatus,
        result: CheckStatus,
    ) -> Option<CheckStatus> {
        if result != Critical {
            *self = Self { successes: self.successes.saturating_add(1), failures: 0 };
            return (self.successes >= thresholds.passing).then_some(result);
        }
        *self = Self { successes: 0, failures: self.failures.saturating_add(1) };
        if current == Critical || self.failures >= thresholds.critical {
            return Some(Critical);
        }
        (self.failures >= thresholds.warning).then_some(Warning)
    }
}

/// Returns the result of an alias. It ignores the check `own_id`, or it could never recover.
pub(crate) fn alias_result(
    view: &CatalogView,
    node: &str,
    service_id: &str,
    own_id: Option<&str>,
) -> (CheckStatus, String) {
    let checks: Vec<_> = match view.instance(node, service_id) {
        Some(instance) => instance.checks().collect(),
        None if !service_id.is_empty() => {
            return (Critical, format!("Service {service_id} could not be found on node {node}"));
        }
        None if view.node(node).is_none() => {
            return (Critical, format!("Node {node} could not be found"));
        }
        None => view.service_checks(node, "").collect(),
    };
    let others = checks.into_iter().filter(|check| Some(check.id.as_str()) != own_id);
    match others.max_by_key(|check| check.status) {
        None => (Passing, "No checks found.".into()),
        Some(worst) if worst.status == Passing => (Passing, "All checks passing.".into()),
        Some(worst) => {
            // Aliases in a cycle would quote each other without end.
            let cause = if worst.kind == "alias" { "see its output" } else { &worst.output };
            (worst.status, format!("Aliased check {:?} failing: {cause}", worst.name))
        }
    }
}

pub(crate) fn truncate(output: &str, bytes_max: usize) -> String {
    (0..=bytes_max.min(output.len()))
        .rev()
        .find_map(|end| output.get(..end))
        .unwrap_or_default()
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_changes_after_consecutive_results() {
        let thresholds = Thresholds { passing: 2, warning: 2, critical: 3 };
        let (mut counts, mut status) = (ResultCounts::default(), Critical);
        let statuses = "ccpcppcpcccww".chars().map(|letter| {
            let result = [Passing, Warning, Critical]["pwc".find(letter).unwrap()];
            status = counts.record(thresholds, status, result).unwrap_or(status);
            &status.as_str()[..1]
        });
        assert_eq!(statuses.collect::<String>(), "cccccppppwccw");
    }
}
