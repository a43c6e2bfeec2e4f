//! The planner's steps for the scheduled and one-off runs of a task.

use super::slot::{RunState, run_state};
use super::{PendingStart, Planner, ReconcileAction, ReconcilePlan};
use crate::{Instance, ObservedInstance, TaskRun};

impl<'a> Planner<'a> {
    /// Gives each run one instance. Its record stays as long as the run, so that no second one is
    /// created.
    pub(super) fn plan_runs(mut self) -> ReconcilePlan {
        let (view, runs) = (self.view, &self.view.job.runs);
        for observed in &view.instances {
            match observed.instance.run.map(|number| runs.get(number)) {
                Some(Some(run)) => self.advance_run(run, *observed),
                Some(None) => self.stop_or_remove(*observed),
                None => {}
            }
        }
        let is_new = |run: &&TaskRun| {
            run.should_run()
                && run.instance.is_none()
                && view.instances.iter().all(|i| i.instance.run != Some(run.number))
        };
        // One plan can create only one id in a slot.
        if let Some(run) = runs.list.iter().find(is_new) {
            let mut instance = Instance { run: Some(run.number), ..self.new_instance(0) };
            instance.wait_reasons = self.blockers_outside_slot(&instance, true);
            if instance.wait_reasons.is_empty() {
                self.starts.push(PendingStart::New(Box::new(instance)));
            } else {
                self.plan.actions.push(ReconcileAction::Create(instance));
            }
        }
        self.place_pending();
        self.plan
    }

    fn advance_run(&mut self, run: &TaskRun, observed: ObservedInstance<'a>) {
        let instance = observed.instance;
        match run_state(self.view, observed) {
            // A run that has not started is created again for the new version.
            RunState::Held if !observed.is_current(self.view.job) => self.remove(instance),
            RunState::Held | RunState::Live if !run.should_run() => self.stop_or_remove(observed),
            RunState::Held => {
                let wait_reasons = self.blockers_outside_slot(instance, true);
                if wait_reasons.is_empty() {
                    self.starts.push(PendingStart::Held(instance));
                } else {
                    self.hold(instance, wait_reasons);
                }
            }
            // Once the run names the lost instance, its absence means an unknown outcome.
            RunState::Dead if !observed.is_exited() && run.instance.is_some() => {
                self.remove(instance);
            }
            RunState::Dead | RunState::Live | RunState::Stopping => {}
        }
    }
}
