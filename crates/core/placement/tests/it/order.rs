//! The order in which instances stop and jobs are removed.

use synod_placement::{JobState, ReconcileAction, ServiceState};
use synod_spec::Kind;

use crate::model::{JobModel, job};

#[test]
fn stops_after_dependents() {
    let mut model = JobModel::new(job(Kind::Service, 2, None));
    model.settle();
    model.job.state = JobState::Remove;
    model.dependents = vec!["web".into()];
    assert!(model.step().actions.is_empty());
    assert_eq!(model.ready_count(), 2);
    model.dependents.clear();
    model.settle();
    model.assert_converged();
    assert!(model.job_removed);
}

#[test]
fn empty_job_waits_for_dependents() {
    let mut model = JobModel::new(job(Kind::Task, 1, None));
    model.job.state = JobState::Remove;
    model.dependents = vec!["web".into()];
    assert!(model.step().actions.is_empty());
    model.dependents.clear();
    assert_eq!(model.step().actions, [ReconcileAction::RemoveJob]);
}

#[test]
fn scaling_down_removes_highest_slots() {
    let mut model = JobModel::new(job(Kind::Service, 4, None));
    model.settle();
    let kept: Vec<_> = model.instances.keys().take(2).cloned().collect();
    model.job.spec.instances = 2;
    model.settle();
    assert_eq!(model.instances.keys().cloned().collect::<Vec<_>>(), kept);
}

#[test]
fn stopped_job_remains_without_instances() {
    let mut model = JobModel::new(job(Kind::Service, 2, None));
    model.settle();
    model.job.state = JobState::Stop;
    model.step();
    model.statuses.values_mut().for_each(|status| status.reason = Some("why".into()));
    let stopping = model.summary();
    assert_eq!((stopping.state, stopping.reason.as_deref()), (ServiceState::Stopping, Some("why")));
    model.settle();
    assert!(model.instances.is_empty() && !model.job_removed);
    assert_eq!(model.summary().state, ServiceState::Stopped);
}
