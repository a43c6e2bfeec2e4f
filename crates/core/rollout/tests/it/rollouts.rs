//! Rollouts under noisy traffic. Each decision gets only the stored records and the nodes' counters,
//! exactly as a new leader would.

use std::time::Duration;

use synod_base::Xoshiro256;
use synod_placement::{Instance, Job, ObservedInstance, Rollout, RolloutPhase};
use synod_rollout::{GateVerdict, StepDecision, StepSample, StepView, decide_step, evaluate};
use synod_spec::{BasisPoints, Gate};

use crate::{job, ready_instance, uniform};

#[derive(Clone, Copy)]
struct Traffic {
    per_second: u64,
    /// The new version's additional errors, in parts per million.
    extra_errors: u32,
    slowdown: f64,
    silent_node: Option<&'static str>,
}

const EQUAL: Traffic =
    Traffic { per_second: 300, extra_errors: 0, slowdown: 1.0, silent_node: None };

/// The seed chooses the steps and the background errors. The request rate varies each second, and
/// so does a dependency that both versions share. Nodes restart and lose their counters.
fn roll_out(seed: u64, traffic: Traffic) -> Rollout {
    let mut rng = Xoshiro256::new(seed);
    let steps = ["'5%', '25%'", "'20%'", "'50%'"][rng.below(3) as usize];
    let background = [0, 1_000, 5_000, 20_000][rng.below(4) as usize];
    let mut job = job(&format!(
        "ports.http = 'auto'\n\
         update = {{ canary = [{steps}], hold = '10s', gate = {{ errors = '1%', p99 = '+20%' }} }}"
    ));
    job.stable = Some(Box::new(Job { version: "old".into(), ..job.clone() }));
    job.rollout = Some(Rollout::new(1, job.spec.rollout.clone().unwrap()));
    let (instance, status) = ready_instance();
    let stable = Instance { version: "old".into(), ..instance.clone() };
    let (mut progress, mut nodes) = (None, <[StepSample; 3]>::default());
    while let Some(rollout) = job.rollout.as_ref().filter(|rollout| rollout.phase.is_running()) {
        let (errors, delay) =
            if rng.chance(30_000) { (background * 5, 2.0) } else { (background, 1.0) };
        for _ in 0..rng.below(2 * traffic.per_second + 1) {
            let node = &mut nodes[rng.below(3) as usize];
            let seconds = (0.005 - 0.01 * uniform(&mut rng).ln()) * delay;
            if rng.chance(rollout.weight.0 * 100) {
                let latency = Duration::from_secs_f64(seconds * traffic.slowdown);
                node.canary.record(latency, rng.chance(errors + traffic.extra_errors));
            } else {
                node.stable.record(Duration::from_secs_f64(seconds), rng.chance(errors));
            }
        }
        if rng.chance(2_000) {
            nodes[0] = StepSample::default();
        }
        let mut sample = StepSample::default();
        nodes.iter().for_each(|node| sample.add(node));
        match decide_step(&StepView {
            job: &job,
            instances: &[&instance, &stable]
                .map(|instance| ObservedInstance { instance, status: Some(&status) }),
            progress: progress.as_ref(),
            sample: &sample,
            silent_node: traffic.silent_node,
            dependency: None,
            interval_ms: 1_000,
        }) {
            StepDecision::Change(next) => {
                job.set_rollout(*next);
                nodes = Default::default();
            }
            StepDecision::Continue(next) => progress = Some(next),
            other => panic!("seed {seed}: {other:?}"),
        }
    }
    job.rollout.unwrap()
}

fn count_promoted(label: &str, rollouts: u64, traffic: Traffic) -> usize {
    let phases = (0..rollouts).map(|seed| roll_out(seed, traffic).phase);
    let promoted = phases.filter(|phase| *phase == RolloutPhase::Promoted).count();
    println!("{label}: {promoted} of {rollouts} promoted");
    promoted
}

#[test]
fn version_with_three_percent_errors_is_not_promoted() {
    assert!(count_promoted("3% errors", 1000, Traffic { extra_errors: 30_000, ..EQUAL }) <= 1);
}

#[test]
fn equal_version_is_promoted() {
    assert!(count_promoted("equal", 1000, EQUAL) >= 990);
}

#[test]
fn version_that_is_twice_as_slow_is_not_promoted() {
    assert_eq!(count_promoted("twice as slow", 100, Traffic { slowdown: 2.0, ..EQUAL }), 0);
}

#[test]
fn incomplete_sample_waits_until_the_deadline() {
    let failure = |traffic| roll_out(1, traffic).failure.unwrap();
    let idle = failure(Traffic { per_second: 0, ..EQUAL });
    assert!(idle.starts_with("step 1 did not pass") && idle.contains("0 of the 500"), "{idle}");
    let silent = failure(Traffic { silent_node: Some("b"), ..EQUAL });
    assert!(silent.ends_with("node b has not reported its requests"), "{silent}");
}

#[test]
fn outage_of_both_versions_does_not_pass() {
    let mut sample = StepSample::default();
    (0..5_000).for_each(|_| sample.stable.record(Duration::ZERO, true));
    sample.canary = sample.stable.clone();
    let gate = Gate { errors: Some(BasisPoints(100)), p99: None, requests: 500 };
    assert!(matches!(evaluate(&gate, &sample, true), GateVerdict::Wait(_)));
}
