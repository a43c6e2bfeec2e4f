//! The restarts of a node without servers.

use synod_placement::{ObservedInstance, local_restart};
use synod_spec::{Kind, RestartWhen};

use crate::model::SimulatedExit::{Failed, Success};
use crate::model::{JobModel, job};

#[test]
fn follows_restart_policy() {
    for (kind, when, tries, exit, expected) in [
        (Kind::Service, RestartWhen::Always, None, Failed, &[1, 2, 4, 8, 8][..]),
        (Kind::Service, RestartWhen::Always, None, Success, &[1; 5]),
        (Kind::Service, RestartWhen::OnFailure, Some(3), Failed, &[1, 2]),
        (Kind::Service, RestartWhen::OnFailure, None, Success, &[]),
        (Kind::Service, RestartWhen::Never, None, Failed, &[]),
        (Kind::Task, RestartWhen::Always, None, Failed, &[]),
    ] {
        let mut model = JobModel::new(job(kind, 1, None));
        (model.job.spec.restart.when, model.job.spec.restart.tries) = (when, tries);
        model.step();
        let mut instance = model.instances.values().next().unwrap().clone();
        model.step_agent(&instance.id, Some(exit));
        let status = Some(&model.statuses[&instance.id]);
        let delays = (0..5).map_while(|_| {
            let (delay, next) =
                local_restart(&model.job, ObservedInstance { instance: &instance, status })?;
            instance = next;
            Some(delay.as_secs())
        });
        assert_eq!(delays.collect::<Vec<_>>(), expected, "{kind:?}, {when:?}, {exit:?}");
    }
}
