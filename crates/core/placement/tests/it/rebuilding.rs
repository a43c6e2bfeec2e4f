//! Rebuilds: the old instance serves until a second one has filled a new directory.

use proptest::prelude::*;
use synod_placement::{Desired, JobState, ServiceState};

use crate::convergence::job_with_data;
use crate::model::{JobModel, SimulatedExit};

fn model_with_rebuild() -> JobModel {
    let mut model = JobModel::new(job_with_data());
    model.settle();
    assert_eq!(model.job.directories.start_rebuild(|_| false), Some(1));
    model
}

/// Returns the id of the instance that owns `directory`.
fn owner(model: &JobModel, directory: u32) -> String {
    let mut owners = model.instances.values().filter(|instance| instance.directory == directory);
    owners.next().expect("directory has an owner").id.clone()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn serves_throughout_rebuild(
        steps in proptest::collection::vec((0_usize..4, any::<bool>()), 0..80),
        finish_at in 0_usize..80,
    ) {
        let mut model = model_with_rebuild();
        for (count, (index, fails)) in steps.into_iter().enumerate() {
            if count == finish_at {
                prop_assert!(model.job.directories.finish_rebuild(1));
            }
            model.step();
            prop_assert!(model.ready_count() >= 1, "{model:#?}");
            model.now_ms += 300;
            let id = model.instances.keys().nth(index % model.instances.len()).cloned().unwrap();
            // Only an instance that is not serving yet may fail.
            let serves = model.statuses.get(&id).is_some_and(|status| status.ready);
            model.step_agent(&id, (fails && !serves).then_some(SimulatedExit::Failed));
        }
        model.settle();
        model.assert_converged();
    }
}

#[test]
fn new_directory_takes_over_when_ready() {
    let mut model = model_with_rebuild();
    model.settle();
    model.assert_converged();
    assert_eq!(model.summary().state, ServiceState::Ready, "a rebuild does not affect the state");
    let (old, new) = (owner(&model, 0), owner(&model, 1));

    model.job.directories.finish_rebuild(1);
    assert!(model.step().actions.is_empty(), "the new instance is not ready yet");
    assert_eq!(model.summary().state, ServiceState::Updating);
    model.step_agent(&new, None);
    model.step();
    assert_eq!(model.instances[&old].desired, Desired::Stop);
    model.settle();
    model.assert_converged();
    assert_eq!(owner(&model, 1), new, "the new instance is not restarted");
}

#[test]
fn aborted_rebuild_keeps_serving_instance() {
    let mut model = model_with_rebuild();
    model.settle();
    let (old, new) = (owner(&model, 0), owner(&model, 1));
    model.job.directories.abort_rebuild("it was changed");
    model.step();
    assert_eq!(model.instances[&new].desired, Desired::Stop);
    model.settle();
    model.assert_converged();
    assert_eq!(owner(&model, 0), old);
}

#[test]
fn rebuild_resumes_after_stop() {
    let mut model = model_with_rebuild();
    model.settle();
    model.job.state = JobState::Stop;
    model.settle();
    assert!(model.instances.is_empty());
    model.job.state = JobState::Run;
    model.settle();
    model.assert_converged();
    assert_eq!(model.instances.len(), 2);
}
