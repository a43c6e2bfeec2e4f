//! Tests of request batching.

use std::cell::RefCell;
use std::rc::Rc;

use synod_store::{batch_requests, enable_batching, flush_batch, run_or_defer};

#[test]
fn defers_work_to_end_of_innermost_batch() {
    let done = Rc::new(RefCell::new(Vec::new()));
    let work = |number| {
        let done = Rc::clone(&done);
        run_or_defer(move || done.borrow_mut().push(number));
    };
    work(1);
    batch_requests(|| {
        work(4);
        batch_requests(|| work(2));
        done.borrow_mut().push(3);
    });
    work(5);
    assert_eq!(*done.borrow(), [1, 2, 3, 4, 5]);
}

#[test]
fn flushes_on_demand_and_when_full() {
    enable_batching();
    let done = Rc::new(RefCell::new(0));
    let submit = || {
        let done = Rc::clone(&done);
        run_or_defer(move || *done.borrow_mut() += 1);
    };
    submit();
    assert_eq!(*done.borrow(), 0);
    batch_requests(submit);
    assert_eq!(*done.borrow(), 1, "only the inner batch ran");
    flush_batch();
    assert_eq!(*done.borrow(), 2);
    (0..1000).for_each(|_| submit());
    assert!((900..1002).contains(&*done.borrow()), "{done:?}");
}

#[test]
fn flushes_on_panic() {
    let done = Rc::new(RefCell::new(0));
    let submit = std::panic::AssertUnwindSafe(|| {
        let done = Rc::clone(&done);
        batch_requests(|| {
            run_or_defer(move || *done.borrow_mut() += 1);
            panic!("on purpose");
        });
    });
    assert!(std::panic::catch_unwind(submit).is_err());
    assert_eq!(*done.borrow(), 1);
}
