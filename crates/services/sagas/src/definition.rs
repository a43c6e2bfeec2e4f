//! Saga definitions. A running saga keeps the definition that it started with.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use synod_jobs::format::HasRepr;
use synod_saga::{PlanStep, SagaPlan, StepKind};
use synod_spec::{SagaAction, SagaSpec, SagaStep};

#[derive(Debug)]
pub(crate) struct SagaDefinition {
    pub(crate) spec: SagaSpec,
    pub(crate) plan: Arc<SagaPlan>,
    /// The transitively nested sagas. A missing one is taken from the manifest.
    pub(crate) nested: BTreeMap<String, SagaSpec>,
    /// The stored encoding.
    pub(crate) json: Box<RawValue>,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "SagaDefinition"))]
pub(crate) struct StoredDefinition {
    #[serde(flatten)]
    saga: <SagaSpec as HasRepr>::Repr,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    nested: Vec<<SagaSpec as HasRepr>::Repr>,
}

impl SagaDefinition {
    /// Creates a definition, and copies its nested sagas from `others`.
    pub(crate) fn new(spec: SagaSpec, others: &BTreeMap<String, SagaSpec>) -> Self {
        let nested = collect_nested(&spec, others);
        let stored = StoredDefinition {
            saga: spec.to_repr(),
            nested: nested.values().map(SagaSpec::to_repr).collect(),
        };
        let json = to_raw_value(&stored).expect("the value serializes to JSON");
        Self { plan: Arc::new(build_plan(&spec)), spec, nested, json }
    }

    fn decode(json: Box<RawValue>) -> serde_json::Result<Self> {
        let StoredDefinition { saga, nested } = serde_json::from_str(json.get())?;
        let spec = SagaSpec::from_repr(saga);
        let nested = nested.into_iter().map(SagaSpec::from_repr);
        let nested = nested.map(|saga| (saga.name.clone(), saga)).collect();
        Ok(Self { plan: Arc::new(build_plan(&spec)), spec, nested, json })
    }

    /// Compares two definitions, ignoring the definitions of their nested sagas.
    pub(crate) fn has_same_spec(&self, other: &Self) -> bool {
        let encode = |definition: &Self| serde_json::to_string(&definition.spec.to_repr()).ok();
        encode(self) == encode(other)
    }

    /// Returns the index and event type of each step that waits for an event.
    pub(crate) fn awaited_events(&self) -> impl Iterator<Item = (usize, &str)> {
        self.spec.steps.iter().enumerate().filter_map(|(index, step)| match &step.action {
            SagaAction::Expect(kind) | SagaAction::WaitFor(kind) => Some((index, kind.as_str())),
            _ => None,
        })
    }

    /// Whether the saga only has `expect` steps, whose events need not carry its id.
    pub(crate) fn is_expect_only(&self) -> bool {
        matches!(self.spec.steps.first(), Some(SagaStep { action: SagaAction::Expect(_), .. }))
    }
}

/// Caches decoded definitions, because most sagas share one.
#[derive(Debug, Default)]
pub(crate) struct DefinitionCache(BTreeMap<Box<str>, Arc<SagaDefinition>>);

impl DefinitionCache {
    /// Unused definitions are evicted once the cache reaches this size.
    const CAPACITY: usize = 64;

    pub(crate) fn get_or_decode(
        &mut self,
        json: Box<RawValue>,
    ) -> serde_json::Result<Arc<SagaDefinition>> {
        if let Some(cached) = self.0.get(json.get()) {
            return Ok(Arc::clone(cached));
        }
        if self.0.len() >= Self::CAPACITY {
            self.0.retain(|_, definition| Arc::strong_count(definition) > 1);
        }
        let key = json.get().into();
        let definition = Arc::new(SagaDefinition::decode(json)?);
        self.0.insert(key, Arc::clone(&definition));
        Ok(definition)
    }
}

fn collect_nested(
    spec: &SagaSpec,
    others: &BTreeMap<String, SagaSpec>,
) -> BTreeMap<String, SagaSpec> {
    let (mut nested, mut remaining) = (BTreeMap::new(), vec![spec]);
    while let Some(saga) = remaining.pop() {
        for step in &saga.steps {
            if let SagaAction::Saga(name) = &step.action
                && let Some(child) = others.get(name)
                && nested.insert(name.clone(), child.clone()).is_none()
            {
                remaining.push(child);
            }
        }
    }
    nested
}

fn build_plan(spec: &SagaSpec) -> SagaPlan {
    let pivot = spec.steps.iter().position(|step| step.is_pivot);
    let index_of = |name: &String| spec.steps.iter().position(|step| step.name == *name);
    let steps = spec.steps.iter().enumerate().map(|(index, step)| {
        let SagaStep { action, undo, after, is_pivot, retry_min, retry_max, .. } = step;
        let kind = match action {
            SagaAction::Call(_) | SagaAction::Publish(_) => StepKind::Call,
            SagaAction::Approval(_) | SagaAction::WaitFor(_) => StepKind::Wait,
            SagaAction::Saga(_) => StepKind::Nested,
            SagaAction::Expect(_) => StepKind::Expect(spec.deadline),
            SagaAction::Sleep(duration) => StepKind::Sleep(*duration),
        };
        let undoes_itself =
            matches!(action, SagaAction::Saga(_)) && pivot.is_none_or(|pivot| index < pivot);
        PlanStep {
            after: after.iter().filter_map(index_of).collect(),
            kind,
            can_undo: undo.is_some() || undoes_itself,
            is_pivot: *is_pivot,
            retry_min: *retry_min,
            retry_max: *retry_max,
        }
    });
    let steps: Vec<_> = steps.collect();
    let has_deadline = !steps.iter().any(|step| matches!(step.kind, StepKind::Expect(_)));
    SagaPlan { deadline: has_deadline.then_some(spec.deadline), steps }
}
