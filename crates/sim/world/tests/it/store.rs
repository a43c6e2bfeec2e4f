//! Tests the Raft store without member faults.

use synod_record::{ConsensusProtocol, Fault, RunMode, Script, Timed};
use synod_world::{RecordingMode, RunResult, run};

use crate::counting_observer::CountingObserver;
use crate::scripts::{base_script, with_calls};

pub(crate) fn run_checked(script: &Script) -> (RunResult, CountingObserver) {
    let mut observer = CountingObserver::default();
    let run = run(script, &mut observer, RecordingMode::Off);
    assert_eq!(run.violation, None, "seed {}", script.seed);
    (run, observer)
}

#[test]
fn healthy_cluster_completes_all_calls() {
    for members in [1, 2, 3, 5] {
        let mut script = base_script(ConsensusProtocol::Raft, members, 4, u64::from(members));
        script.duration_us = 3_000_000;
        let (run, observer) = run_checked(&with_calls(script, 300));
        assert!(run.end.converged);
        assert_eq!((observer.calls_invoked, observer.calls_returned), (300, 300));
        assert!(
            observer.calls_succeeded > 250,
            "{} of 300 done, {:?}",
            observer.calls_succeeded,
            run.stats
        );
        assert!(observer.watch_events > 20);
        assert_eq!(run.end.members.len(), members as usize);
        let first = &run.end.members[0];
        assert!(run.end.members.iter().all(|member| member.digest == first.digest));
        assert!(
            run.end
                .members
                .iter()
                .all(|member| member.reads == first.reads && !member.reads.is_empty())
        );
    }
}

#[test]
fn retries_survive_lossy_network() {
    for seed in 0..10 {
        let mut script = base_script(ConsensusProtocol::Raft, 3, 4, seed);
        script.duration_us = 3_000_000;
        script.network.loss_ppm = 100_000;
        script.network.duplicate_ppm = 200_000;
        script.network.replay_ppm = 50_000;
        script.network.corrupt_ppm = 10_000;
        script.clock.rate_ppm = vec![5000, -5000, 0];
        script.clock.offset_us = vec![1_000_000, -3_000_000];
        let mut script = with_calls(script, 200);
        script.calls.iter_mut().for_each(|call| call.item.retries = true);
        let (run, observer) = run_checked(&script);
        assert!(run.end.converged);
        assert_eq!(observer.calls_returned, 200);
        assert_eq!(run.stats.unknown_calls, 0);
    }
}

#[test]
fn drops_corrupt_messages() {
    let mut script = base_script(ConsensusProtocol::Raft, 3, 4, 1);
    script.duration_us = 3_000_000;
    script.network.corrupt_ppm = 300_000;
    let mut script = with_calls(script, 200);
    script.calls.iter_mut().for_each(|call| call.item.retries = true);
    let (run, _) = run_checked(&script);
    assert!(run.end.converged);
    assert!(run.stats.corrupt_messages > 50, "{} corrupt messages", run.stats.corrupt_messages);
}

#[test]
fn tracing_does_not_change_run() {
    for seed in 0..5 {
        let mut script = base_script(ConsensusProtocol::Raft, 3, 4, seed);
        script.network.loss_ppm = 50_000;
        let script = with_calls(script, 100);
        let hash = run_checked(&script).0.trace_hash;
        assert_eq!(run_checked(&script).0.trace_hash, hash);
        let recorded = run(&script, &mut CountingObserver::default(), RecordingMode::Trace);
        assert_eq!(recorded.trace_hash, hash);
        let other = Script { seed: seed + 100, ..script };
        assert_ne!(run_checked(&other).0.trace_hash, hash);
    }
}

#[test]
fn core_quorum_progresses_alone() {
    for seed in 0..30 {
        let mut script = base_script(ConsensusProtocol::Raft, 5, 4, seed);
        script.mode = RunMode::Liveness;
        let (run, observer) = run_checked(&with_calls(script, 100));
        assert!(run.end.converged);
        assert_eq!(run.end.members.len(), 3);
        assert_eq!(observer.calls_returned, observer.calls_invoked);
        assert!(observer.calls_invoked > 80);
    }
}

#[test]
fn zone_affinity_avoids_partitioned_zone() {
    let count_successes = |clients_stay_near| {
        let mut script = base_script(ConsensusProtocol::Raft, 4, 4, 1);
        script.duration_us = 3_000_000;
        script.network.zones = vec![0, 0, 0, 1];
        script.tuning.clients_prefer_own_zone = clients_stay_near;
        // Members hold a request for longer than the client timeout, so calls to the partitioned
        // member time out.
        script.tuning.wait_max_us = 7_000_000;
        let fault = Fault::Partition { groups: vec![vec![4]], for_us: 3_000_000 };
        script.faults = vec![Timed { at_us: 0, item: fault }];
        run_checked(&with_calls(script, 200)).1.calls_succeeded
    };
    let (with_affinity, without_affinity) = (count_successes(true), count_successes(false));
    assert!(
        with_affinity > without_affinity,
        "{with_affinity} calls succeeded with zone affinity, {without_affinity} without"
    );
}
