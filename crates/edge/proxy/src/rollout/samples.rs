//! Sums the samples of recent steps.

use std::collections::VecDeque;

use synod_rollout::{StepId, StepSample};

const STEPS_MAX: usize = 256;

/// Forgets a service's earlier steps, and at its limit the step that was updated least recently.
#[derive(Debug, Default)]
pub struct RolloutSamples(VecDeque<(StepId, StepSample)>);

impl RolloutSamples {
    pub fn add(&mut self, id: StepId, delta: &StepSample) {
        let known = self.0.iter().position(|(known, _)| *known == id);
        let mut sum =
            known.and_then(|at| self.0.remove(at)).map(|(_, sum)| sum).unwrap_or_default();
        sum.add(delta);
        self.0.retain(|(other, _)| other.service != id.service || *other > id);
        self.0.push_front((id, sum));
        self.0.truncate(STEPS_MAX);
    }

    pub fn steps(&self) -> impl Iterator<Item = &(StepId, StepSample)> {
        self.0.iter()
    }
}
