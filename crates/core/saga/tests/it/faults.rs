//! Randomized sagas with driver crashes and lost, late, duplicated and refused requests.

use synod_saga::{
    OperatorDecision, PlanStep, SagaInput, SagaState, StepDirection, StepOutcome, StepRequest,
    StepStage,
};

use crate::driver::{TestDriver, pivot, step};

/// A generator whose sequence for a given seed never changes.
struct SplitMix64(u64);

impl SplitMix64 {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("an index fits in usize")
    }
}

fn random_steps(rng: &mut SplitMix64) -> Vec<PlanStep> {
    let (count, pivot_index) = (1 + rng.index(5), rng.index(8));
    let make_step = |index: usize| {
        let earlier: Vec<_> = (0..index).collect();
        if index == pivot_index {
            return pivot(&earlier);
        }
        let after =
            earlier.into_iter().filter(|before| *before == pivot_index || rng.below(2) == 0);
        let mut step = step(&after.collect::<Vec<_>>());
        if index > pivot_index {
            step.after.push(pivot_index);
            step.can_undo = false;
        }
        step
    };
    (0..count).map(make_step).collect()
}

/// Runs a random saga under faults, and checks that it is atomic.
fn run(seed: u64) {
    let mut rng = SplitMix64(seed);
    let mut driver = TestDriver::new(random_steps(&mut rng));
    // Requests that the driver no longer waits for. They may arrive at any time.
    let mut late_requests: Vec<StepRequest> = Vec::new();
    let mut may_refuse = rng.below(3) == 0;
    for round in 0..2000 {
        let faults_stopped = round > 200;
        if matches!(driver.saga.state(), SagaState::Done | SagaState::Undone) {
            break;
        }
        match rng.below(10) {
            0 if !faults_stopped => {
                late_requests.append(&mut driver.in_flight.clone());
                let input = driver.in_flight.first().map(|request| {
                    let StepRequest { step, direction, .. } = *request;
                    let outcome = driver.services[step].handle(direction);
                    SagaInput::Response { step, direction, outcome }
                });
                driver.crash(input.filter(|_| rng.below(2) == 0));
            }
            1 if !late_requests.is_empty() => {
                let StepRequest { step, direction, .. } =
                    late_requests.swap_remove(rng.index(late_requests.len()));
                serve(&mut driver, step, direction);
            }
            2 if !faults_stopped && !driver.in_flight.is_empty() => {
                let request = driver.in_flight[rng.index(driver.in_flight.len())];
                late_requests.push(request);
                driver.respond(request, StepOutcome::Unknown { retry_after: None });
            }
            3 if !faults_stopped && !driver.in_flight.is_empty() => {
                let request = driver.in_flight[rng.index(driver.in_flight.len())];
                driver.respond(request, StepOutcome::Unavailable);
            }
            // The operator checks that the service did not do the pivot.
            _ if driver.saga.unconfirmed_refusal().is_some() => {
                driver.decide(OperatorDecision::Undo);
            }
            _ if driver.in_flight.is_empty() => driver.sleep(),
            _ => {
                let StepRequest { step, direction, .. } =
                    driver.in_flight[rng.index(driver.in_flight.len())];
                let is_after_pivot = driver.plan.pivot().is_some_and(|pivot| pivot < step);
                let is_fresh = driver.services[step] == Default::default();
                if may_refuse
                    && direction == StepDirection::Do
                    && is_fresh
                    && !is_after_pivot
                    && rng.below(4) == 0
                {
                    may_refuse = false;
                    let refused =
                        driver.in_flight.iter().copied().find(|request| request.step == step);
                    driver.services[step].is_undone = true;
                    driver
                        .respond(refused.expect("the request is in flight"), StepOutcome::Refused);
                    continue;
                }
                let outcome = serve(&mut driver, step, direction);
                if rng.below(4) == 0 {
                    serve(&mut driver, step, direction);
                }
                let request = driver.in_flight.iter().copied().find(|request| request.step == step);
                driver.respond(request.expect("the request is in flight"), outcome);
            }
        }
    }
    for StepRequest { step, direction, .. } in late_requests {
        serve(&mut driver, step, direction);
    }
    let state = driver.saga.state();
    assert!(matches!(state, SagaState::Done | SagaState::Undone), "seed {seed}: {:?}", driver.saga);
    assert!(driver.is_atomic(), "seed {seed}: {:?} {:?}", driver.services, driver.saga);
    assert!(driver.services.iter().all(|service| service.changes <= 2), "seed {seed}");
}

/// Delivers a request, and checks that no step is undone before its dependents.
fn serve(driver: &mut TestDriver, step: usize, direction: StepDirection) -> StepOutcome {
    let before = driver.services[step];
    let outcome = driver.services[step].handle(direction);
    if before.is_done && direction == StepDirection::Undo {
        let dependents =
            driver.plan.steps.iter().enumerate().filter(|(_, other)| other.after.contains(&step));
        let mut in_use = dependents.filter(|(dependent, _)| driver.services[*dependent].is_done);
        assert_eq!(in_use.next(), None, "step {step} was undone before a dependent step");
    }
    outcome
}

#[test]
fn sagas_are_atomic_under_faults() {
    (0..30_000).for_each(run);
}

#[test]
fn random_sagas_cover_stages() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..300 {
        let mut rng = SplitMix64(seed);
        let mut driver = TestDriver::new(random_steps(&mut rng));
        for _ in 0..40 {
            seen.extend(driver.stages().into_iter().map(|stage| format!("{stage:?}")));
            let Some(request) = driver.in_flight.first().copied() else { break };
            let outcomes = [
                StepOutcome::Unavailable,
                StepOutcome::Done,
                StepOutcome::Refused,
                StepOutcome::Done,
            ];
            driver.respond(request, outcomes[rng.index(4)]);
            seen.extend(driver.stages().into_iter().map(|stage| format!("{stage:?}")));
            if driver.in_flight.is_empty() && driver.saga.next_timeout().is_some() {
                driver.sleep();
            }
        }
    }
    assert!(seen.len() >= 6, "{seen:?}");
    assert!(seen.contains(&format!("{:?}", StepStage::Ready)));
}
