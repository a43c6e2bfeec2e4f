//! Checks whether an instance's dependencies (`needs`) allow it to start.

use synod_spec::{Kind, Need, NeedCondition};

use crate::{JobSummary, ServiceState};

/// The versions of a dependency that satisfy a need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionRequirement {
    /// Any serving version. This suffices for a restart.
    Any,
    /// Only the current version, because new code may rely on changes deployed with it.
    Current,
}

/// Returns a one-line reason why `need` is not met, or `None` if it is. `summary` is the status of
/// the dependency, if that exists.
///
/// A finished task or service meets every condition.
#[must_use]
pub fn unmet_reason(
    need: &Need,
    summary: Option<&JobSummary>,
    requirement: VersionRequirement,
) -> Option<String> {
    let name = &need.service;
    let Some(summary) = summary else {
        return Some(format!("{name} does not exist"));
    };
    let JobSummary { state, desired, running, ready, .. } = summary;
    let done = *state == ServiceState::Done;
    let should_run = *desired > 0;
    let (is_met, condition) = match need.condition {
        NeedCondition::Done => (done, "done".to_owned()),
        NeedCondition::Ready => {
            (done || should_run && ready >= desired, format!("ready ({ready} of {desired})"))
        }
        NeedCondition::Started => (
            done || should_run && running.max(ready) >= desired,
            format!("started ({running} of {desired})"),
        ),
    };
    if is_met && *state == ServiceState::Updating && requirement == VersionRequirement::Current {
        return Some(format!("{name} is being updated"));
    }
    if is_met {
        return None;
    }
    let kind = if summary.kind == Kind::Task { "task " } else { "" };
    Some(match (state, &summary.reason) {
        (ServiceState::Stopped | ServiceState::Stopping, _) => format!("{kind}{name} is stopped"),
        // Include the reason only for a failure. A probe's result may change on every attempt, and
        // each change would cost a store write.
        (ServiceState::Failed, Some(reason)) => format!("{kind}{name} failed: {reason}"),
        _ => format!("{kind}{name} is not {condition}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(
        condition: NeedCondition,
        state: ServiceState,
        reason: Option<&str>,
    ) -> Option<String> {
        let kind = if condition == NeedCondition::Done { Kind::Task } else { Kind::Service };
        let summary = JobSummary {
            app: "shop".into(),
            service: "stock".into(),
            kind,
            state,
            desired: 2,
            running: 2,
            ready: if state == ServiceState::Ready { 2 } else { 1 },
            reason: reason.map(Into::into),
        };
        let need = Need { service: "stock".into(), condition };
        let strict = unmet_reason(&need, Some(&summary), VersionRequirement::Current);
        if state != ServiceState::Updating {
            assert_eq!(unmet_reason(&need, Some(&summary), VersionRequirement::Any), strict);
        }
        strict
    }

    #[test]
    fn reason_names_unmet_need() {
        use NeedCondition::{Done, Ready, Started};
        use ServiceState as S;
        assert_eq!(check(Ready, S::Ready, None), None);
        assert_eq!(check(Started, S::Unready, None), None);
        assert_eq!(check(Done, S::Done, None), None);
        assert_eq!(check(Started, S::Updating, None).unwrap(), "stock is being updated");
        assert_eq!(check(Ready, S::Starting, None).unwrap(), "stock is not ready (1 of 2)");
        assert_eq!(check(Ready, S::Stopping, None).unwrap(), "stock is stopped");
        assert_eq!(check(Done, S::Running, None).unwrap(), "task stock is not done");
        let reason = "exited with code 3, retrying after 4s";
        let failed = "task stock failed: exited with code 3, retrying after 4s";
        assert_eq!(check(Done, S::Failed, Some(reason)).unwrap(), failed);
    }
}
