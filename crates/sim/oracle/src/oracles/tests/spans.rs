//! Tests key spans and reads at earlier revisions.

use synod_record::{KeySpan, StoreCall};

use super::harness::{
    OracleHarness, condition_failed, event, failed_oracle, read_outcome, write_outcome,
};

const SPAN: KeySpan = KeySpan { start: 1, end: 3 };

/// Client 0 has written the keys 1, 2 and 3 at the revisions 2, 3 and 4.
fn three_keys() -> OracleHarness {
    let mut harness = OracleHarness::new();
    for key in 1..=3 {
        harness.put(0, key, u64::from(key) * 10).expect("a write");
    }
    harness
}

#[test]
fn checks_span_reads() {
    let all = [(1, 10, 2, 2), (2, 20, 3, 3), (3, 30, 4, 4)];
    for (offset, limit, expected_len) in [
        (None, None, Some(2)),
        (None, Some(1), Some(1)),
        (Some(-2), None, Some(1)),
        (Some(1), None, None),
    ] {
        for len in 0..=3 {
            let get = StoreCall::GetSpan { span: SPAN, offset, limit, linearizable: true };
            let result = three_keys().call(0, get, read_outcome(4, &all[..len]));
            let expected = (expected_len != Some(len)).then_some("spans");
            assert_eq!(
                result.err().map(|violation| violation.oracle),
                expected,
                "{offset:?} {limit:?} {len}"
            );
        }
    }
}

#[test]
fn checks_span_deletes() {
    let delete = |keys: &[(u32, Option<u64>)]| {
        let mut harness = three_keys();
        let op = harness.invoke(0, StoreCall::DeleteSpan { span: SPAN });
        harness.apply(keys)?;
        harness.respond(0, op, write_outcome(5))
    };
    delete(&[(1, None), (2, None)]).expect("the span");
    assert_eq!(failed_oracle(delete(&[(1, None)])), "spans");
    assert_eq!(failed_oracle(delete(&[(1, None), (2, None), (3, None)])), "serial");
    let nothing =
        three_keys().call(0, StoreCall::DeleteSpan { span: SPAN }, condition_failed(4, None));
    assert_eq!(failed_oracle(nothing), "spans");
}

#[test]
fn checks_span_compares() {
    let put = |changed_key, succeeded: bool| {
        let mut harness = three_keys();
        harness.put(1, changed_key, 40).expect("a write that client 0 does not know of");
        let op =
            harness.invoke(0, StoreCall::PutIfSpanUnchanged { span: SPAN, key: 0, serial: 50 });
        if !succeeded {
            return harness.respond(0, op, condition_failed(5, None));
        }
        harness.apply(&[(0, Some(50))])?;
        harness.respond(0, op, write_outcome(6))
    };
    put(2, false).expect("a key of the span has changed");
    put(3, true).expect("only the end has changed");
    assert_eq!(failed_oracle(put(2, true)), "spans");
    assert_eq!(failed_oracle(put(3, false)), "spans");
}

#[test]
fn checks_span_watches() {
    let watch = |keys: &[u32]| {
        let mut harness = three_keys();
        harness.invoke(1, StoreCall::Watch { credit: 1, span: Some(SPAN) });
        harness.watch(1, 2);
        let put =
            |key: &u32| event(u64::from(*key) + 1, *key, Some(u64::from(*key) * 10), None, None);
        harness.deliver_batch(1, &keys.iter().map(put).collect::<Vec<_>>(), 4)
    };
    watch(&[1, 2]).expect("the span");
    for wrong in [&[1][..], &[2], &[1, 2, 3]] {
        assert_eq!(failed_oracle(watch(wrong)), "watch", "{wrong:?}");
    }
}
