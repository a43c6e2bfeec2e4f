//! Paxos as a guest.

use synod_record::{ClientCall, ConsensusProtocol, CrashRetention, Fault, StoreCall, Timed};
use synod_world::{Recording, Run, run};

use crate::scripts::calm;
use crate::witness::Witness;

fn rough(seed: u64) -> synod_record::Script {
    let mut script = calm(ConsensusProtocol::Paxos, 5, 3, seed);
    script.network.loss_ppm = 100_000;
    script.network.duplicate_ppm = 100_000;
    script.network.replay_ppm = 50_000;
    script.disk.slow_ppm = 100_000;
    for client in 0..3 {
        let call = StoreCall::Put { key: 0, serial: 1 + u64::from(client) };
        let what = ClientCall { client, call, retries: true };
        script.calls.push(Timed { at_us: 1000 + 10 * u64::from(client), item: what });
    }
    for member in 1..=5 {
        let keep = [CrashRetention::Nothing, CrashRetention::Subset][member as usize % 2];
        let what = Fault::Crash { member, keep, down_us: 50_000 };
        script
            .faults
            .push(Timed { at_us: 1500 + seed % 7 * 300 + u64::from(member) * 400, item: what });
    }
    script
}

fn played(seed: u64) -> (Run, Witness) {
    let mut witness = Witness::default();
    let run = run(&rough(seed), &mut witness, Recording::Off);
    (run, witness)
}

#[test]
fn a_value_is_chosen_whatever_fails() {
    for seed in 0..200 {
        let (run, witness) = played(seed);
        assert_eq!(run.violation, None, "seed {seed}");
        assert!(run.end.converged);
        assert_eq!((witness.invoked, witness.done), (3, 3), "seed {seed}");
        assert!(witness.crashed > 0);
    }
}

#[test]
fn the_same_script_gives_the_same_run() {
    for seed in 0..20 {
        assert_eq!(played(seed).0.trace_hash, played(seed).0.trace_hash);
    }
    assert_ne!(played(1).0.trace_hash, played(2).0.trace_hash);
}
