//! The serialization of saga definitions. Defaults are omitted, because each running saga stores
//! its own copy.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_spec::{Listener, SagaAction, SagaSpec, SagaStep};

use super::HasRepr;

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SagaSpec"))]
pub struct SagaRepr {
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    on: Option<String>,
    deadline_ms: u64,
    steps: Vec<StepRepr>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SagaStepSpec"))]
struct StepRepr {
    name: String,
    action: ActionRepr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    undo: Option<CallTargetRepr>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    after: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pivot: bool,
    retry_ms: (u64, u64),
    timeout_ms: u64,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SagaAction"))]
#[serde(rename_all = "snake_case")]
enum ActionRepr {
    Approval(String),
    Call(CallTargetRepr),
    Expect(String),
    Publish(String),
    Saga(String),
    SleepMs(u64),
    WaitFor(String),
}

/// `service:port/path`.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline, with = "String"))]
struct CallTargetRepr(Listener);

impl From<CallTargetRepr> for String {
    fn from(CallTargetRepr(Listener { service, port, path }): CallTargetRepr) -> Self {
        format!("{service}:{port}{path}")
    }
}

impl TryFrom<String> for CallTargetRepr {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let parts = text.split_once(':').and_then(|(service, rest)| {
            let (port, path) = rest.split_at_checked(rest.find('/')?)?;
            Some([service, port, path].map(str::to_owned))
        });
        let [service, port, path] = parts
            .ok_or_else(|| format!("invalid call target {text:?}; expected service:port/path"))?;
        Ok(Self(Listener { service, port, path }))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl HasRepr for SagaSpec {
    type Repr = SagaRepr;

    fn to_repr(&self) -> SagaRepr {
        let Self { name, on, deadline, steps } = self;
        let steps = steps.iter().map(step_to_repr).collect();
        SagaRepr { name: name.clone(), on: on.clone(), deadline_ms: millis(*deadline), steps }
    }

    fn from_repr(SagaRepr { name, on, deadline_ms, steps }: SagaRepr) -> Self {
        let steps = steps.into_iter().map(step_from_repr).collect();
        Self { name, on, deadline: Duration::from_millis(deadline_ms), steps }
    }
}

fn step_to_repr(step: &SagaStep) -> StepRepr {
    let SagaStep { name, action, undo, after, is_pivot, retry_min, retry_max, timeout } = step;
    let action = match action {
        SagaAction::Approval(prompt) => ActionRepr::Approval(prompt.clone()),
        SagaAction::Call(to) => ActionRepr::Call(CallTargetRepr(to.clone())),
        SagaAction::Expect(kind) => ActionRepr::Expect(kind.clone()),
        SagaAction::Publish(kind) => ActionRepr::Publish(kind.clone()),
        SagaAction::Saga(name) => ActionRepr::Saga(name.clone()),
        SagaAction::Sleep(duration) => ActionRepr::SleepMs(millis(*duration)),
        SagaAction::WaitFor(kind) => ActionRepr::WaitFor(kind.clone()),
    };
    StepRepr {
        name: name.clone(),
        action,
        undo: undo.clone().map(CallTargetRepr),
        after: after.clone(),
        pivot: *is_pivot,
        retry_ms: (millis(*retry_min), millis(*retry_max)),
        timeout_ms: millis(*timeout),
    }
}

fn step_from_repr(repr: StepRepr) -> SagaStep {
    let StepRepr { name, action, undo, after, pivot, retry_ms, timeout_ms } = repr;
    let action = match action {
        ActionRepr::Approval(prompt) => SagaAction::Approval(prompt),
        ActionRepr::Call(CallTargetRepr(to)) => SagaAction::Call(to),
        ActionRepr::Expect(kind) => SagaAction::Expect(kind),
        ActionRepr::Publish(kind) => SagaAction::Publish(kind),
        ActionRepr::Saga(name) => SagaAction::Saga(name),
        ActionRepr::SleepMs(duration) => SagaAction::Sleep(Duration::from_millis(duration)),
        ActionRepr::WaitFor(kind) => SagaAction::WaitFor(kind),
    };
    SagaStep {
        name,
        action,
        undo: undo.map(|CallTargetRepr(undo)| undo),
        after,
        is_pivot: pivot,
        retry_min: Duration::from_millis(retry_ms.0),
        retry_max: Duration::from_millis(retry_ms.1),
        timeout: Duration::from_millis(timeout_ms),
    }
}
