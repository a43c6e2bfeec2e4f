//! Sagas. Each one that runs has its own copy, so what has its default is left out.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_spec::{Listener, SagaAction, SagaSpec, SagaStep};

use super::Record;

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SagaSpec"))]
pub struct Form {
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    on: Option<String>,
    deadline_ms: u64,
    steps: Vec<StepForm>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SagaStepSpec"))]
struct StepForm {
    name: String,
    action: ActionForm,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    undo: Option<Place>,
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
enum ActionForm {
    Approval(String),
    Call(Place),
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
struct Place(Listener);

impl From<Place> for String {
    fn from(Place(Listener { service, port, path }): Place) -> Self {
        format!("{service}:{port}{path}")
    }
}

impl TryFrom<String> for Place {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let parts = text.split_once(':').and_then(|(service, place)| {
            let (port, path) = place.split_at_checked(place.find('/')?)?;
            Some([service, port, path].map(str::to_owned))
        });
        let [service, port, path] =
            parts.ok_or_else(|| format!("{text:?} is no place of a service"))?;
        Ok(Self(Listener { service, port, path }))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Record for SagaSpec {
    type Form = Form;

    fn to_form(&self) -> Form {
        let Self { name, on, deadline, steps } = self;
        let steps = steps.iter().map(step_form).collect();
        Form { name: name.clone(), on: on.clone(), deadline_ms: millis(*deadline), steps }
    }

    fn from_form(Form { name, on, deadline_ms, steps }: Form) -> Self {
        let steps = steps.into_iter().map(step_of).collect();
        Self { name, on, deadline: Duration::from_millis(deadline_ms), steps }
    }
}

fn step_form(step: &SagaStep) -> StepForm {
    let SagaStep { name, action, undo, after, is_pivot, retry_min, retry_max, timeout } = step;
    let action = match action {
        SagaAction::Approval(question) => ActionForm::Approval(question.clone()),
        SagaAction::Call(to) => ActionForm::Call(Place(to.clone())),
        SagaAction::Expect(kind) => ActionForm::Expect(kind.clone()),
        SagaAction::Publish(kind) => ActionForm::Publish(kind.clone()),
        SagaAction::Saga(name) => ActionForm::Saga(name.clone()),
        SagaAction::Sleep(pause) => ActionForm::SleepMs(millis(*pause)),
        SagaAction::WaitFor(kind) => ActionForm::WaitFor(kind.clone()),
    };
    StepForm {
        name: name.clone(),
        action,
        undo: undo.clone().map(Place),
        after: after.clone(),
        pivot: *is_pivot,
        retry_ms: (millis(*retry_min), millis(*retry_max)),
        timeout_ms: millis(*timeout),
    }
}

fn step_of(form: StepForm) -> SagaStep {
    let StepForm { name, action, undo, after, pivot, retry_ms, timeout_ms } = form;
    let action = match action {
        ActionForm::Approval(question) => SagaAction::Approval(question),
        ActionForm::Call(Place(to)) => SagaAction::Call(to),
        ActionForm::Expect(kind) => SagaAction::Expect(kind),
        ActionForm::Publish(kind) => SagaAction::Publish(kind),
        ActionForm::Saga(name) => SagaAction::Saga(name),
        ActionForm::SleepMs(pause) => SagaAction::Sleep(Duration::from_millis(pause)),
        ActionForm::WaitFor(kind) => SagaAction::WaitFor(kind),
    };
    SagaStep {
        name,
        action,
        undo: undo.map(|Place(undo)| undo),
        after,
        is_pivot: pivot,
        retry_min: Duration::from_millis(retry_ms.0),
        retry_max: Duration::from_millis(retry_ms.1),
        timeout: Duration::from_millis(timeout_ms),
    }
}
