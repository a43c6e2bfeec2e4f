//! What a saga does, as it was when the saga began.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use synod_jobs::format::HasRepr;
use synod_saga::{PlanStep, SagaPlan, StepKind};
use synod_spec::{SagaAction, SagaSpec, SagaStep};

/// What a saga does.
#[derive(Debug)]
pub(crate) struct Definition {
    pub(crate) spec: SagaSpec,
    pub(crate) plan: Arc<SagaPlan>,
    /// The sagas that it begins, and those that they do. One that is missing is taken from the manifest.
    pub(crate) nested: BTreeMap<String, SagaSpec>,
    /// As it is stored.
    pub(crate) text: Box<RawValue>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SagaDefinition"))]
pub(crate) struct Form {
    #[serde(flatten)]
    saga: <SagaSpec as HasRepr>::Repr,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    nested: Vec<<SagaSpec as HasRepr>::Repr>,
}

impl Definition {
    /// One that keeps those of `others` that it begins.
    pub(crate) fn new(spec: SagaSpec, others: &BTreeMap<String, SagaSpec>) -> Self {
        let nested = nested(&spec, others);
        let form =
            Form { saga: spec.to_repr(), nested: nested.values().map(SagaSpec::to_repr).collect() };
        let text = to_raw_value(&form).expect("text and numbers have a JSON form");
        Self { plan: Arc::new(plan(&spec)), spec, nested, text }
    }

    fn read(text: Box<RawValue>) -> serde_json::Result<Self> {
        let Form { saga, nested } = serde_json::from_str(text.get())?;
        let spec = SagaSpec::from_repr(saga);
        let nested = nested.into_iter().map(SagaSpec::from_repr);
        let nested = nested.map(|saga| (saga.name.clone(), saga)).collect();
        Ok(Self { plan: Arc::new(plan(&spec)), spec, nested, text })
    }

    /// Whether both have the same steps, whatever the sagas do that those begin.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let form = |one: &Self| serde_json::to_string(&one.spec.to_repr()).ok();
        form(self) == form(other)
    }

    /// The types of events that its steps wait for.
    pub(crate) fn awaits(&self) -> impl Iterator<Item = (usize, &str)> {
        self.spec.steps.iter().enumerate().filter_map(|(number, step)| match &step.action {
            SagaAction::Expect(kind) | SagaAction::WaitFor(kind) => Some((number, kind.as_str())),
            _ => None,
        })
    }

    /// Whether it only expects events, which need not name it.
    pub(crate) fn expects(&self) -> bool {
        matches!(self.spec.steps.first(), Some(SagaStep { action: SagaAction::Expect(_), .. }))
    }
}

/// Definitions that were read before: most sagas have one in common.
#[derive(Debug, Default)]
pub(crate) struct Definitions(BTreeMap<Box<str>, Arc<Definition>>);

impl Definitions {
    /// More than so many are forgotten once no saga has them.
    const KEPT: usize = 64;

    pub(crate) fn read(&mut self, text: Box<RawValue>) -> serde_json::Result<Arc<Definition>> {
        if let Some(known) = self.0.get(text.get()) {
            return Ok(Arc::clone(known));
        }
        if self.0.len() >= Self::KEPT {
            self.0.retain(|_, definition| Arc::strong_count(definition) > 1);
        }
        let key = text.get().into();
        let definition = Arc::new(Definition::read(text)?);
        self.0.insert(key, Arc::clone(&definition));
        Ok(definition)
    }
}

fn nested(spec: &SagaSpec, others: &BTreeMap<String, SagaSpec>) -> BTreeMap<String, SagaSpec> {
    let (mut nested, mut left) = (BTreeMap::new(), vec![spec]);
    while let Some(saga) = left.pop() {
        for step in &saga.steps {
            if let SagaAction::Saga(name) = &step.action
                && let Some(begun) = others.get(name)
                && nested.insert(name.clone(), begun.clone()).is_none()
            {
                left.push(begun);
            }
        }
    }
    nested
}

fn plan(spec: &SagaSpec) -> SagaPlan {
    let pivot = spec.steps.iter().position(|step| step.is_pivot);
    let number = |name: &String| spec.steps.iter().position(|step| step.name == *name);
    let steps = spec.steps.iter().enumerate().map(|(place, step)| {
        let SagaStep { action, undo, after, is_pivot, retry_min, retry_max, .. } = step;
        let kind = match action {
            SagaAction::Call(_) | SagaAction::Publish(_) => StepKind::Call,
            SagaAction::Approval(_) | SagaAction::WaitFor(_) => StepKind::Wait,
            SagaAction::Saga(_) => StepKind::Nested,
            SagaAction::Expect(_) => StepKind::Expect(spec.deadline),
            SagaAction::Sleep(pause) => StepKind::Sleep(*pause),
        };
        let undoes_itself =
            matches!(action, SagaAction::Saga(_)) && pivot.is_none_or(|pivot| place < pivot);
        PlanStep {
            after: after.iter().filter_map(number).collect(),
            kind,
            can_undo: undo.is_some() || undoes_itself,
            is_pivot: *is_pivot,
            retry_min: *retry_min,
            retry_max: *retry_max,
        }
    });
    let steps: Vec<_> = steps.collect();
    let is_mine = !steps.iter().any(|step| matches!(step.kind, StepKind::Expect(_)));
    SagaPlan { deadline: is_mine.then_some(spec.deadline), steps }
}
