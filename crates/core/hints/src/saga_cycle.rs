//! Detects sagas that start each other in a loop through `synod.saga.done`. Synod publishes that
//! event whenever a saga completes, so the loop is not visible in the steps.

use synod_spec::{App, SagaAction, SagaSpec, SagaStep};

const SAGA_DONE_EVENT: &str = "synod.saga.done";

/// Warns if `saga` is triggered by `synod.saga.done` and starts another saga, whose completion then
/// triggers it again.
pub(crate) fn saga_cycle_hint(app: &App, saga: &SagaSpec) -> Option<String> {
    saga.on.as_ref().filter(|on| *on == SAGA_DONE_EVENT)?;
    let name = &saga.name;
    let other = &app.sagas.values().find(|other| other.name != *name && starts(saga, other))?.name;
    Some(format!(
        "sagas {name} and {other} start each other in an endless loop, because {name} has \
         `on = \"{SAGA_DONE_EVENT}\"`, which {other} publishes too: use a subscription instead, or start \
         {name} with the type of a `publish` step"
    ))
}

/// Returns whether running `saga` starts `other`: by a step, or by completing.
fn starts(saga: &SagaSpec, other: &SagaSpec) -> bool {
    let step_starts = |step: &SagaStep| match &step.action {
        SagaAction::Publish(kind) => other.on.as_ref() == Some(kind),
        SagaAction::Saga(name) => other.name == *name,
        _ => false,
    };
    other.on.as_deref() == Some(SAGA_DONE_EVENT) || saga.steps.iter().any(step_starts)
}

#[cfg(test)]
mod tests {
    use super::SAGA_DONE_EVENT;
    use crate::tests::hints_for;

    #[test]
    fn warns_about_cycle_through_saga_done() {
        for (step, other_on, count) in [
            ("sleep = '1s'", SAGA_DONE_EVENT, 2),
            ("publish = 'ping'", "ping", 1),
            ("saga = 'b'", "ping", 1),
            ("publish = 'pong'", "ping", 0),
        ] {
            let hints = hints_for(&format!(
                "run = 'x'\n[saga.a]\non = '{SAGA_DONE_EVENT}'\nsteps = [{{ name = 's', {step} }}]\n\
                 [saga.b]\non = '{other_on}'\nsteps = [{{ name = 's', sleep = '1s' }}]"
            ));
            let found = hints.iter().filter(|hint| hint.contains("start each other"));
            assert_eq!(found.count(), count, "{step}: {hints:?}");
        }
    }
}
