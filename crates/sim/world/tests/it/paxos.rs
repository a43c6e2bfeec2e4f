//! Tests the Paxos simulation.

use synod_record::{ClientCall, ConsensusProtocol, CrashRetention, Fault, StoreCall, Timed};
use synod_world::{RecordingMode, RunResult, run};

use crate::counting_observer::CountingObserver;
use crate::scripts::base_script;

fn faulty_script(seed: u64) -> synod_record::Script {
    let mut script = base_script(ConsensusProtocol::Paxos, 5, 3, seed);
    script.network.loss_ppm = 100_000;
    script.network.duplicate_ppm = 100_000;
    script.network.replay_ppm = 50_000;
    script.disk.slow_ppm = 100_000;
    for client in 0..3 {
        let call = StoreCall::Put { key: 0, serial: 1 + u64::from(client) };
        let item = ClientCall { client, call, retries: true };
        script.calls.push(Timed { at_us: 1000 + 10 * u64::from(client), item });
    }
    for member in 1..=5 {
        let keep = [CrashRetention::Nothing, CrashRetention::Subset][member as usize % 2];
        let item = Fault::Crash { member, keep, down_us: 50_000 };
        script.faults.push(Timed { at_us: 1500 + seed % 7 * 300 + u64::from(member) * 400, item });
    }
    script
}

fn run_seed(seed: u64) -> (RunResult, CountingObserver) {
    let mut observer = CountingObserver::default();
    let run = run(&faulty_script(seed), &mut observer, RecordingMode::Off);
    (run, observer)
}

#[test]
fn chooses_value_despite_faults() {
    for seed in 0..200 {
        let (run, observer) = run_seed(seed);
        assert_eq!(run.violation, None, "seed {seed}");
        assert!(run.end.converged);
        assert_eq!((observer.calls_invoked, observer.calls_succeeded), (3, 3), "seed {seed}");
        assert!(observer.crashes > 0);
    }
}

#[test]
fn runs_are_deterministic() {
    for seed in 0..20 {
        assert_eq!(run_seed(seed).0.trace_hash, run_seed(seed).0.trace_hash);
    }
    assert_ne!(run_seed(1).0.trace_hash, run_seed(2).0.trace_hash);
}
