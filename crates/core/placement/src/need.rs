//! Start gates: what of a needed service still keeps an instance from starting.

use synod_spec::{Kind, Need, NeedCondition};

use crate::{JobSummary, ServiceState};

/// Which versions of a needed service will do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionRequirement {
    /// Any that takes requests: what ran before goes on with what there is.
    Any,
    /// The one that is wanted now: what is new may rely on what is new with it.
    Current,
}

/// Why `need` does not hold yet, in one line; `None` when it holds. `summary` is how the needed
/// service stands, if there is one.
///
/// A task that is done holds under every condition: it is never readier than that.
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
        NeedCondition::Started => {
            (done || should_run && running >= desired, format!("started ({running} of {desired})"))
        }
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
        // Only what failed is quoted: a probe's last answer may change with every question, and
        // each change would be a write here.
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
        let reason = "exited with code 3, retried after 4s";
        let failed = "task stock failed: exited with code 3, retried after 4s";
        assert_eq!(check(Done, S::Failed, Some(reason)).unwrap(), failed);
    }
}
