//! The autoscaler in a closed loop: instances take time to start, and unserved work queues up.

use synod_base::Xoshiro256;
use synod_rollout::{Autoscaler, ServiceLoad};

use crate::{job, uniform};

const SAMPLE_SECONDS: u64 = 5;
/// The requests per second that saturate one instance.
const CAPACITY: f64 = 100.0;
/// Requests per second, each for an hour.
const LOADS: [f64; 5] = [50.0, 450.0, 850.0, 250.0, 20.0];

/// Returns the successive counts during each load. The leader changes with every load.
fn follow(target: &str, seed: u64) -> Vec<Vec<u32>> {
    let mut spec = job(&format!(
        "ports.http = 'auto'\ninstances = {{ min = 2, max = 20, {target} }}\n\
         [subscription.all]\non = ['*']\nto = 'api:/'"
    ))
    .spec;
    let (mut rng, mut lag, mut earlier_counts) = (Xoshiro256::new(seed), 0.0, [2; 3]);
    let run = |rate: f64| {
        let (mut autoscaler, mut counts) = (Autoscaler::default(), vec![spec.instances]);
        for second in (0..3600).step_by(SAMPLE_SECONDS as usize) {
            earlier_counts.rotate_left(1);
            earlier_counts[2] = spec.instances;
            let ready = earlier_counts[0].min(spec.instances);
            let offered = rate * (0.9 + 0.2 * uniform(&mut rng)) + lag / SAMPLE_SECONDS as f64;
            let served = offered.min(f64::from(ready) * CAPACITY);
            if target.starts_with("lag") {
                lag = (offered - served) * SAMPLE_SECONDS as f64;
            }
            let load = ServiceLoad {
                ready,
                cpu_cores: Some(served / CAPACITY),
                requests_per_second: served,
                lag: Some(lag as u64),
                is_partial: false,
            };
            if let Some((count, _)) = autoscaler.decide(&spec, &load, second * 1000) {
                spec.instances = count;
                counts.push(count);
            }
        }
        counts
    };
    LOADS.map(run).to_vec()
}

#[test]
fn follows_steps_of_load_in_one_direction() {
    for target in ["cpu = '60%'", "requests = '60/s'"] {
        for seed in 0..20 {
            for (counts, rate) in follow(target, seed).into_iter().zip(LOADS) {
                let context = format!("{target}, seed {seed}, {rate}/s: {counts:?}");
                assert!(counts.is_sorted() || counts.iter().rev().is_sorted(), "{context}");
                let (last, ideal) = (f64::from(*counts.last().unwrap()), (rate / 60.0).max(2.0));
                assert!((ideal / 1.1..=(ideal * 1.1).ceil()).contains(&last), "{context}");
            }
        }
    }
}

/// A backlog needs more instances than the steady rate, and a new leader has to measure the
/// throughput with one. The count must still settle.
#[test]
fn settles_after_a_backlog() {
    for seed in 0..20 {
        for (counts, rate) in follow("lag = 1000", seed).into_iter().zip(LOADS) {
            let context = format!("seed {seed}, {rate}/s: {counts:?}");
            let turns = counts.windows(3).filter(|it| (it[0] < it[1]) != (it[1] < it[2]));
            assert!(turns.count() <= 1, "{context}");
            let (last, ideal) = (f64::from(*counts.last().unwrap()), (rate / CAPACITY).max(2.0));
            assert!((ideal..=(ideal * 1.25).ceil()).contains(&last), "{context}");
        }
    }
}

#[test]
fn missing_measurement_keeps_the_count_and_is_reported() {
    let mut spec = job("instances = { max = 9, cpu = '60%', window = '10s' }").spec;
    spec.instances = 5;
    let idle = ServiceLoad { ready: 5, cpu_cores: Some(0.0), ..ServiceLoad::default() };
    let first_decision = |load| {
        let mut autoscaler = Autoscaler::default();
        (0..).find_map(|s| Some((s, autoscaler.decide(&spec, &load, s * 1000)?))).unwrap()
    };
    let reason = "the peak in 10s was 0% CPU per instance; the target is 60%";
    assert_eq!(first_decision(idle), (10, (1, reason.into())));
    let unknown = first_decision(ServiceLoad { cpu_cores: None, ..idle });
    assert_eq!(unknown, (10, (5, "the CPU usage is unknown".into())));
    assert_eq!(first_decision(ServiceLoad { is_partial: true, ..idle }).1.0, 5);
}
