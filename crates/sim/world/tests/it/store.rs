//! The store as a guest, without faults of members.

use synod_record::{ConsensusProtocol, Fault, RunMode, Script, Timed};
use synod_world::{Recording, Run, run};

use crate::scripts::{calm, with_calls};
use crate::witness::Witness;

pub(crate) fn played(script: &Script) -> (Run, Witness) {
    let mut witness = Witness::default();
    let run = run(script, &mut witness, Recording::Off);
    assert_eq!(run.violation, None, "seed {}", script.seed);
    (run, witness)
}

#[test]
fn a_calm_cluster_answers_every_call() {
    for members in [1, 2, 3, 5] {
        let mut script = calm(ConsensusProtocol::Raft, members, 4, u64::from(members));
        script.duration_us = 3_000_000;
        let (run, witness) = played(&with_calls(script, 300));
        assert!(run.end.converged);
        assert_eq!((witness.invoked, witness.returned), (300, 300));
        assert!(witness.done > 250, "{} of 300 done, {:?}", witness.done, run.stats);
        assert!(witness.events > 20);
        assert_eq!(run.end.members.len(), members as usize);
        let first = &run.end.members[0];
        assert!(run.end.members.iter().all(|at| at.digest == first.digest));
        assert!(run.end.members.iter().all(|at| at.reads == first.reads && !at.reads.is_empty()));
    }
}

#[test]
fn a_lossy_network_loses_no_call_that_retries() {
    for seed in 0..10 {
        let mut script = calm(ConsensusProtocol::Raft, 3, 4, seed);
        script.duration_us = 3_000_000;
        script.network.loss_ppm = 100_000;
        script.network.duplicate_ppm = 200_000;
        script.network.replay_ppm = 50_000;
        script.network.corrupt_ppm = 10_000;
        script.clock.rate_ppm = vec![5000, -5000, 0];
        script.clock.offset_us = vec![1_000_000, -3_000_000];
        let mut script = with_calls(script, 200);
        script.calls.iter_mut().for_each(|call| call.item.retries = true);
        let (run, witness) = played(&script);
        assert!(run.end.converged);
        assert_eq!(witness.returned, 200);
        assert_eq!(run.stats.unknown, 0);
    }
}

#[test]
fn garbled_messages_are_read_and_lost() {
    let mut script = calm(ConsensusProtocol::Raft, 3, 4, 1);
    script.duration_us = 3_000_000;
    script.network.corrupt_ppm = 300_000;
    let mut script = with_calls(script, 200);
    script.calls.iter_mut().for_each(|call| call.item.retries = true);
    let (run, _) = played(&script);
    assert!(run.end.converged);
    assert!(run.stats.garbled > 50, "{} were read", run.stats.garbled);
}

#[test]
fn the_same_script_gives_the_same_run_with_and_without_recording() {
    for seed in 0..5 {
        let mut script = calm(ConsensusProtocol::Raft, 3, 4, seed);
        script.network.loss_ppm = 50_000;
        let script = with_calls(script, 100);
        let hash = played(&script).0.trace_hash;
        assert_eq!(played(&script).0.trace_hash, hash);
        let recorded = run(&script, &mut Witness::default(), Recording::Trace);
        assert_eq!(recorded.trace_hash, hash);
        let other = Script { seed: seed + 100, ..script };
        assert_ne!(played(&other).0.trace_hash, hash);
    }
}

#[test]
fn a_core_makes_progress_without_the_rest() {
    for seed in 0..30 {
        let mut script = calm(ConsensusProtocol::Raft, 5, 4, seed);
        script.mode = RunMode::Liveness;
        let (run, witness) = played(&with_calls(script, 100));
        assert!(run.end.converged);
        assert_eq!(run.end.members.len(), 3);
        assert_eq!(witness.returned, witness.invoked);
        assert!(witness.invoked > 80);
    }
}

#[test]
fn clients_that_stay_near_do_not_ask_a_zone_that_is_cut_off() {
    let done = |clients_stay_near| {
        let mut script = calm(ConsensusProtocol::Raft, 4, 4, 1);
        script.duration_us = 3_000_000;
        script.network.zones = vec![0, 0, 0, 1];
        script.tuning.clients_stay_near = clients_stay_near;
        // Longer than clients wait.
        script.tuning.wait_max_us = 7_000_000;
        let what = Fault::Partition { groups: vec![vec![4]], for_us: 3_000_000 };
        script.faults = vec![Timed { at_us: 0, item: what }];
        played(&with_calls(script, 200)).1.done
    };
    let (near, anywhere) = (done(true), done(false));
    assert!(near > anywhere, "{near} calls were done, and {anywhere} by who asks anyone");
}
