//! Tests successive leases with the same id.

use synod_record::{CallOutcome, FIRST_LOCK_KEY, NO_LEASE, StoreCall};

use super::harness::{CheckResult, OracleHarness, failed_oracle, write_outcome};

const LEASE: CallOutcome = CallOutcome::Lease { id: 7, ttl_ms: 2000 };

fn claim(harness: &mut OracleHarness) -> CheckResult {
    harness.call(0, StoreCall::LeaseGrantWithId { id: 7, ttl_ms: 2000 }, LEASE)
}

fn attach(harness: &mut OracleHarness, serial: u64) {
    let op = harness.invoke(0, StoreCall::PutWithLease { key: 3, id: 7, serial });
    harness.apply_with_lease(Some(7), &[(FIRST_LOCK_KEY + 3, Some(serial))]).expect("a write");
    harness.respond(0, op, write_outcome(harness.newest_revision())).expect("a valid response");
}

fn delete(harness: &mut OracleHarness) -> CheckResult {
    harness.apply(&[(FIRST_LOCK_KEY + 3, None)])
}

/// Returns a history in which the first lease was revoked and a second with the same id was just
/// granted.
fn harness_with_reused_id() -> OracleHarness {
    let mut harness = OracleHarness::new();
    claim(&mut harness).expect("a lease");
    attach(&mut harness, 10);
    harness.invoke(1, StoreCall::LeaseRevokeIf { id: 7, key: 3, holder: 0, serial: 10 });
    delete(&mut harness).expect("its lease was broken");
    claim(&mut harness).expect("the id is free");
    harness
}

#[test]
fn reused_id_gets_full_ttl() {
    let actions_implying_expiry: [fn(&mut OracleHarness) -> CheckResult; 3] =
        [claim, delete, |harness| {
            harness.call(
                0,
                StoreCall::PutWithLease { key: 3, id: 7, serial: 12 },
                CallOutcome::Failed(NO_LEASE),
            )
        }];
    for action in actions_implying_expiry {
        let run_after_ms = |millis| {
            let mut harness = harness_with_reused_id();
            attach(&mut harness, 11);
            harness.wait(millis);
            action(&mut harness)
        };
        assert_eq!(failed_oracle(run_after_ms(1900)), "lease-ids");
        run_after_ms(2100).expect("the lease has expired");
    }
}

#[test]
fn renewal_extends_lease() {
    let mut harness = harness_with_reused_id();
    harness.wait(1500);
    harness.call(0, StoreCall::LeaseKeepAlive { lease: 7 }, LEASE).expect("a renewal");
    harness.wait(1500);
    assert_eq!(failed_oracle(claim(&mut harness)), "lease-ids");
}
