//! Simulates a power loss after each disk operation, keeping any subset of unsynced changes.

use proptest::prelude::*;
use synod_base::{HardState, MemberId, Term, Xoshiro256};
use synod_wal::{ModelDisk, Wal, WalRecord};

use crate::harness::{ModelLog, mixed_log};
use crate::log::{CONFIG, append, recover, sync};

/// Generates batches of payload lengths.
fn workload() -> impl Strategy<Value = Vec<Vec<usize>>> {
    proptest::collection::vec(proptest::collection::vec(0_usize..900, 1..5), 1..8)
}

/// The state that must survive a crash.
#[derive(Clone, Default)]
struct AcknowledgedState {
    entries: usize,
    term: u64,
}

/// Runs the workload until operation `stop`. Returns the acknowledged state and the lengths of all
/// appended payloads.
fn run_until(
    wal: &mut Wal,
    disk: &mut ModelDisk,
    batches: &[Vec<usize>],
    stop: usize,
    with_idle: bool,
) -> (AcknowledgedState, Vec<usize>) {
    let mut acknowledged = AcknowledgedState::default();
    let mut written = Vec::new();
    let mut executed = 0;
    for (term, batch) in (1_u64..).zip(batches) {
        let vote = Some(MemberId::new(1));
        wal.append(WalRecord::HardState(HardState { term: Term::new(term), vote }));
        for len in batch {
            append(wal, &payload(written.len(), *len));
            written.push(*len);
        }
        let batch = wal.next_batch().expect("records were appended");
        for op in &batch.ops {
            if executed == stop {
                return (acknowledged, written);
            }
            disk.execute(op);
            executed += 1;
        }
        wal.on_durable(batch.ticket);
        // Run the batches that only write the ring.
        while let Some(idle) = with_idle.then(|| wal.next_batch()).flatten() {
            idle.ops.iter().for_each(|op| disk.execute(op));
            wal.on_durable(idle.ticket);
        }
        acknowledged = AcknowledgedState { entries: written.len(), term };
    }
    (acknowledged, written)
}

fn payload(position: usize, len: usize) -> Vec<u8> {
    vec![u8::try_from(position % 250).expect("below 250") + 1; len]
}

fn check(disk: &mut ModelDisk, acknowledged: &AcknowledgedState, written: &[usize]) {
    let mut recovered = recover(disk, 0).expect("a crash is never damage");
    assert!(recovered.entries.len() >= acknowledged.entries, "an acknowledged entry is gone");
    assert!(recovered.hard_state.term.get() >= acknowledged.term, "a vote was lost");
    for (position, (index, bytes)) in recovered.entries.iter().enumerate() {
        assert_eq!(*index as usize, position + 1);
        assert_eq!(*bytes, payload(position, written[position]));
    }
    // The recovered log accepts and keeps new entries.
    append(&mut recovered.wal, b"after the crash");
    sync(&mut recovered.wal, disk);
    let again = recover(disk, 0).expect("intact after the repair");
    assert_eq!(again.entries.len(), recovered.entries.len() + 1);
    assert_eq!(again.entries.last().expect("one at least").1, b"after the crash");
}

/// Covers truncations, a snapshot installation, votes and several segments.
#[test]
fn crash_recovers_durable_or_later_state() {
    for with_snapshot in [false, true] {
        let mut stops = 0;
        for stop in 1.. {
            let harness = mixed_log(with_snapshot, stop);
            if !harness.is_exhausted() {
                break;
            }
            stops += 1;
            for round in 0..12 {
                let mut crashed = mixed_log(with_snapshot, stop);
                let mut rng = Xoshiro256::new(stop as u64 * 12 + round);
                let survival_ppm = [0, 1_000_000, 500_000, 900_000][round as usize % 4];
                crashed.disk.crash(|| rng.chance(survival_ppm));
                let states = &harness.states[harness.durable_index..];
                let valid_states: Vec<ModelLog> =
                    states.iter().map(|state| state.after(harness.base)).collect();
                let recovered = crashed.recover().expect("a crash is never damage");
                assert!(
                    valid_states.contains(&recovered),
                    "stop {stop}: {recovered:?} is none of {valid_states:?}"
                );
            }
        }
        assert!(stops > 100, "{stops} operations");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn acknowledged_records_survive_crash(
        batches in workload(),
        seed in any::<u64>(),
    ) {
        for stop in 0.. {
            let (mut wal, mut disk) = (Wal::new(CONFIG), ModelDisk::new());
            let (acknowledged, written) = run_until(&mut wal, &mut disk, &batches, stop, seed & 1 == 0);
            for round in 0..4_u64 {
                let mut crashed = disk.clone();
                let mut rng = seed ^ round.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ stop as u64;
                crashed.crash(|| match round {
                    0 => false,
                    1 => true,
                    _ => {
                        rng = rng.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                        rng >> 63 == 1
                    }
                });
                check(&mut crashed, &acknowledged, &written);
            }
            if acknowledged.entries == batches.iter().map(Vec::len).sum::<usize>() {
                break;
            }
        }
    }
}
