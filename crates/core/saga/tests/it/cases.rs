//! Regression tests for failures known from other saga engines.
//!
//! The prefixes `s1` to `s24`, here and in the tests of `services/sagas`, number those failures.
//! Code replay (13), two-phase messages (16) and try-confirm-cancel (19) concern models that Synod
//! does not offer.

use std::sync::Arc;
use std::time::Duration;

use synod_saga::{
    AbortReason, OperatorDecision, PlanStep, STUCK_AFTER_FAILURES, SagaInput, SagaMachine,
    SagaPlan, SagaState, StepDirection, StepKind, StepOutcome, StepStage,
};

use crate::driver::{TestDriver, pivot, step};

const UNKNOWN: StepOutcome = StepOutcome::Unknown { retry_after: None };

fn linear_saga() -> TestDriver {
    TestDriver::new(vec![step(&[]), step(&[0]), pivot(&[1]), step(&[2])])
}

#[test]
fn runs_steps_in_order() {
    let mut driver = linear_saga();
    for expected in 0..4 {
        assert_eq!(
            (driver.sole_request().step, driver.sole_request().direction),
            (expected, StepDirection::Do)
        );
        driver.serve();
    }
    assert_eq!((driver.saga.state(), driver.saga.next_timeout()), (SagaState::Done, None));
    assert!(driver.is_atomic());
}

#[test]
fn s1_s2_undoes_step_with_lost_request() {
    let mut driver = linear_saga();
    driver.serve();
    let lost = driver.sole_request();
    driver.respond(lost, UNKNOWN);
    driver.decide(OperatorDecision::Undo);
    // The outcome is unknown, so the step is undone. The service then refuses the late request.
    assert_eq!(
        (driver.sole_request().step, driver.sole_request().direction),
        (1, StepDirection::Undo)
    );
    driver.serve();
    assert_eq!(driver.services[1].handle(StepDirection::Do), StepOutcome::Refused);
    assert_eq!(driver.services[1].changes, 0);
    driver.serve();
    assert_eq!(driver.saga.state(), SagaState::Undone);
    assert!(driver.is_atomic());
}

#[test]
fn s4_undo_resumes_after_crash() {
    let mut driver = linear_saga();
    driver.serve();
    let refused = driver.sole_request();
    driver.respond(refused, StepOutcome::Refused);
    assert_eq!(driver.saga.journal().abort_reason, Some(AbortReason::Refused(1)));
    driver.crash(None);
    assert_eq!(
        (driver.sole_request().step, driver.sole_request().direction),
        (0, StepDirection::Undo)
    );
    driver.serve();
    assert_eq!(
        driver.stages(),
        [StepStage::Undone, StepStage::Refused, StepStage::Waiting, StepStage::Waiting]
    );
    assert_eq!(driver.saga.state(), SagaState::Undone);
}

#[test]
fn s5_failing_undo_is_retried_and_reported_stuck() {
    let mut driver = linear_saga();
    driver.serve();
    driver.decide(OperatorDecision::Undo);
    // The second step's request is in flight, and is awaited.
    let second = driver.sole_request();
    driver.respond(second, StepOutcome::Refused);
    let mut delays = Vec::new();
    for failures in 1..=STUCK_AFTER_FAILURES {
        assert_eq!(
            (driver.saga.state(), driver.sole_request().attempt),
            (SagaState::Running, failures)
        );
        let undo = driver.sole_request();
        driver.respond(undo, UNKNOWN);
        let before = driver.now_ms;
        // The failure count survives a restart.
        driver.crash(None);
        if failures < STUCK_AFTER_FAILURES {
            driver.sleep();
            delays.push(driver.now_ms - before);
        }
    }
    assert!(delays.windows(2).all(|pair| pair[0] * 6 / 5 < pair[1] || pair[1] >= 30_000));
    assert_eq!(driver.saga.state(), SagaState::Stuck);
    driver.sleep();
    driver.serve();
    assert_eq!(driver.saga.state(), SagaState::Undone);
}

#[test]
fn refused_undo_waits_for_operator() {
    let mut driver = linear_saga();
    driver.serve();
    driver.decide(OperatorDecision::Undo);
    let second = driver.sole_request();
    driver.respond(second, StepOutcome::Refused);
    let undo = driver.sole_request();
    driver.respond(undo, StepOutcome::Refused);
    assert_eq!((driver.saga.state(), driver.saga.next_timeout()), (SagaState::Stuck, None));
    driver.crash(None);
    assert!(driver.in_flight.is_empty());
    driver.decide(OperatorDecision::Retry(0));
    assert_eq!(driver.sole_request().direction, StepDirection::Undo);
    driver.decide(OperatorDecision::Skip(0));
    assert_eq!(driver.saga.state(), SagaState::Undone);
}

#[test]
fn s6_refused_step_is_not_undone() {
    let mut driver = linear_saga();
    let first = driver.sole_request();
    driver.respond(first, StepOutcome::Refused);
    assert_eq!((driver.saga.state(), driver.in_flight.len()), (SagaState::Undone, 0));
}

#[test]
fn s6_undoes_step_refused_after_unknown_outcome() {
    let refuse_and_check = |mut driver: TestDriver| {
        let retry = driver.sole_request();
        assert_eq!((retry.step, retry.direction), (1, StepDirection::Do));
        // For example, the service rejects a duplicate id.
        driver.respond(retry, StepOutcome::Refused);
        assert_eq!(
            (driver.sole_request().step, driver.sole_request().direction),
            (1, StepDirection::Undo)
        );
        driver.serve();
        driver.serve();
        assert_eq!((driver.saga.state(), driver.is_atomic()), (SagaState::Undone, true));
        assert_eq!(driver.saga.journal().abort_reason, Some(AbortReason::Refused(1)));
    };
    let with_lost_response = || {
        let mut driver = linear_saga();
        driver.serve();
        driver.services[1].handle(StepDirection::Do);
        driver
    };
    let mut timed_out = with_lost_response();
    let first = timed_out.sole_request();
    timed_out.respond(first, UNKNOWN);
    timed_out.sleep();
    refuse_and_check(timed_out);
    let mut crashed = with_lost_response();
    crashed.crash(None);
    refuse_and_check(crashed);
}

#[test]
fn s7_awaits_parallel_steps_then_undoes_in_reverse() {
    // Steps 1, 2 and 4 depend on step 0, and step 3 on step 1.
    let steps = [step(&[]), step(&[0]), step(&[0]), step(&[1]), step(&[0])];
    let mut driver = TestDriver::new(steps.into());
    driver.serve();
    let [one, two, four] = driver.in_flight[..] else {
        panic!("expected three requests: {:?}", driver.in_flight)
    };
    driver.services[1].handle(StepDirection::Do);
    driver.respond(one, StepOutcome::Done);
    let three = driver.in_flight[2];
    driver.respond(two, StepOutcome::Refused);
    // Two requests are still in flight, so their dependencies are not undone yet.
    assert_eq!(driver.in_flight, [four, three]);
    driver.respond(four, UNKNOWN);
    assert_eq!(driver.in_flight.iter().map(|request| request.step).collect::<Vec<_>>(), [3, 4]);
    driver.services[3].handle(StepDirection::Do);
    driver.respond(three, StepOutcome::Done);
    let undo: Vec<_> =
        driver.in_flight.iter().map(|request| (request.step, request.direction)).collect();
    assert_eq!(undo, [(4, StepDirection::Undo), (3, StepDirection::Undo)]);
    for request in driver.in_flight.clone() {
        driver.services[request.step].handle(StepDirection::Undo);
        driver.respond(request, StepOutcome::Done);
    }
    assert_eq!(
        (driver.sole_request().step, driver.sole_request().direction),
        (1, StepDirection::Undo)
    );
    driver.serve();
    assert_eq!(
        (driver.sole_request().step, driver.sole_request().direction),
        (0, StepDirection::Undo)
    );
    driver.serve();
    assert!(driver.is_atomic());
}

#[test]
fn s8_polls_step_in_progress_at_constant_rate() {
    let mut driver = linear_saga();
    for _ in 0..20 {
        let (request, before) = (driver.sole_request(), driver.now_ms);
        driver.respond(request, StepOutcome::InProgress { retry_after: None });
        driver.sleep();
        assert!((200..250).contains(&(driver.now_ms - before)));
    }
    assert_eq!(driver.saga.state(), SagaState::Running);
}

#[test]
fn s9_deadline_awaits_and_undoes_step_in_flight() {
    let mut driver = linear_saga();
    driver.serve();
    let late = driver.sole_request();
    driver.sleep();
    assert_eq!(driver.saga.journal().abort_reason, Some(AbortReason::DeadlineExceeded));
    assert_eq!(driver.in_flight, [late]);
    driver.services[1].handle(StepDirection::Do);
    driver.respond(late, StepOutcome::Done);
    driver.serve();
    driver.serve();
    assert_eq!(driver.saga.state(), SagaState::Undone);
    assert!(driver.is_atomic());
}

#[test]
fn deadline_applies_while_pivot_is_unavailable() {
    let mut driver = linear_saga();
    driver.serve();
    driver.serve();
    let mut polls = 0;
    while driver.saga.journal().abort_reason.is_none() {
        let request = driver.sole_request();
        assert_eq!((request.step, request.attempt), (2, 1));
        driver.respond(request, StepOutcome::Unavailable);
        assert_eq!(driver.stages()[2], StepStage::Ready);
        driver.sleep();
        polls += 1;
    }
    assert!((300..400).contains(&polls), "{polls}");
    driver.serve();
    driver.serve();
    assert!(driver.is_atomic());
}

#[test]
fn retries_pivot_until_outcome_is_known() {
    let mut driver = linear_saga();
    driver.serve();
    driver.serve();
    // The driver crashes during the request, so the next driver cannot know whether it was
    // delivered.
    driver.services[2].handle(StepDirection::Do);
    driver.crash(None);
    let pivot = driver.sole_request();
    driver.respond(pivot, StepOutcome::Unavailable);
    assert_eq!(driver.stages()[2], StepStage::Running);
    driver.now_ms = 3_600_000;
    driver.decide(OperatorDecision::Undo);
    assert_eq!((driver.saga.journal().abort_reason, driver.sole_request().step), (None, 2));
    driver.serve();
    driver.serve();
    assert!(driver.is_atomic());
}

#[test]
fn refused_step_after_pivot_waits_for_operator() {
    let mut driver = linear_saga();
    (0..3).for_each(|_| driver.serve());
    let last = driver.sole_request();
    driver.respond(last, StepOutcome::Refused);
    assert_eq!(driver.saga.state(), SagaState::Stuck);
    driver.decide(OperatorDecision::Undo);
    assert_eq!(driver.saga.state(), SagaState::Stuck);
    driver.decide(OperatorDecision::Retry(3));
    driver.serve();
    assert_eq!(driver.saga.state(), SagaState::Done);
}

#[test]
fn give_up_undoes_nothing() {
    let mut driver = linear_saga();
    driver.serve();
    driver.decide(OperatorDecision::GiveUp);
    assert_eq!(
        driver.stages(),
        [StepStage::Done, StepStage::Skipped, StepStage::Waiting, StepStage::Waiting]
    );
    assert_eq!((driver.saga.state(), driver.saga.next_timeout()), (SagaState::GivenUp, None));
}

#[test]
fn sleep_survives_crash_and_undo_cancels_wait() {
    let pause = Duration::from_secs(60);
    let sleeps = PlanStep { kind: StepKind::Sleep(pause), can_undo: false, ..step(&[0]) };
    let waits = PlanStep { kind: StepKind::Wait, can_undo: false, ..step(&[1]) };
    let mut driver = TestDriver::new(vec![step(&[]), sleeps, waits]);
    driver.serve();
    driver.crash(None);
    assert!(driver.in_flight.is_empty());
    driver.sleep();
    assert_eq!((driver.now_ms, driver.sole_request().step), (60_000, 2));
    driver.decide(OperatorDecision::Undo);
    assert_eq!(
        driver.in_flight.last().map(|request| (request.step, request.direction)),
        Some((0, StepDirection::Undo))
    );
    let undo = driver.in_flight[1];
    driver.respond(undo, StepOutcome::Done);
    assert_eq!(driver.stages(), [StepStage::Undone, StepStage::Done, StepStage::Waiting]);
    assert_eq!(driver.saga.state(), SagaState::Undone);
}

#[test]
fn late_expected_event_is_reported_and_accepted() {
    let (day_ms, kind) = (86_400_000, StepKind::Expect(Duration::from_secs(86_400)));
    let expects = PlanStep { kind, can_undo: false, ..step(&[]) };
    let mut driver = TestDriver::new(vec![expects.clone(), expects]);
    driver.plan = Arc::new(SagaPlan { deadline: None, steps: driver.plan.steps.clone() });
    driver.saga = SagaMachine::new(Arc::clone(&driver.plan), 0);
    driver.stored_journal = driver.saga.journal().clone();
    driver.input(SagaInput::Timeout);
    driver.input(SagaInput::Response {
        step: 0,
        direction: StepDirection::Do,
        outcome: StepOutcome::Done,
    });
    assert_eq!(driver.saga.next_timeout(), Some(day_ms));
    driver.sleep();
    assert_eq!((driver.saga.state(), driver.saga.next_timeout()), (SagaState::Stuck, None));
    driver.crash(None);
    assert_eq!(driver.saga.state(), SagaState::Stuck);
    driver.decide(OperatorDecision::Retry(1));
    assert_eq!(
        (driver.saga.state(), driver.saga.next_timeout()),
        (SagaState::Running, Some(2 * day_ms))
    );
    driver.sleep();
    driver.input(SagaInput::Response {
        step: 1,
        direction: StepDirection::Do,
        outcome: StepOutcome::Done,
    });
    assert_eq!(driver.saga.state(), SagaState::Done);
}

#[test]
fn finished_saga_can_be_undone() {
    let mut driver = TestDriver::new(vec![step(&[]), step(&[0])]);
    driver.serve();
    driver.serve();
    assert_eq!(driver.saga.state(), SagaState::Done);
    driver.decide(OperatorDecision::Undo);
    driver.serve();
    driver.serve();
    assert_eq!(driver.saga.state(), SagaState::Undone);
    assert!(driver.is_atomic());
}

#[test]
fn external_undo_awaits_request_in_flight() {
    let mut driver = linear_saga();
    let in_flight = driver.sole_request();
    let mut other =
        synod_saga::SagaMachine::resume(driver.plan.clone(), driver.stored_journal.clone());
    other.apply(driver.now_ms, SagaInput::Decision(OperatorDecision::Undo));
    driver.saga.replace_journal(other.journal().clone());
    driver.stored_journal = other.journal().clone();
    driver.input(SagaInput::Timeout);
    assert_eq!(driver.in_flight, [in_flight]);
    driver.services[0].handle(StepDirection::Do);
    driver.respond(in_flight, StepOutcome::Done);
    assert_eq!(
        (driver.sole_request().step, driver.sole_request().direction),
        (0, StepDirection::Undo)
    );
}

#[test]
fn undoes_skipped_step_in_doubt() {
    let mut driver = linear_saga();
    driver.serve();
    let pay = driver.sole_request();
    driver.services[1].handle(StepDirection::Do);
    driver.respond(pay, UNKNOWN);
    driver.decide(OperatorDecision::Skip(1));
    let ship = driver.sole_request();
    driver.respond(ship, StepOutcome::Refused);
    assert_eq!(
        (driver.sole_request().step, driver.sole_request().direction),
        (1, StepDirection::Undo)
    );
    driver.serve();
    // A skipped undo is not sent again.
    driver.decide(OperatorDecision::Skip(0));
    assert_eq!(driver.saga.state(), SagaState::Undone);
    assert_eq!(driver.stages()[..2], [StepStage::Skipped, StepStage::Undone]);
}

#[test]
fn undelivered_step_is_not_undone() {
    let mut driver = linear_saga();
    driver.serve();
    let pay = driver.sole_request();
    driver.respond(pay, StepOutcome::Unavailable);
    driver.decide(OperatorDecision::Undo);
    assert_eq!(
        (driver.sole_request().step, driver.sole_request().direction),
        (0, StepDirection::Undo)
    );
    driver.serve();
    assert_eq!(driver.stages()[..2], [StepStage::Undone, StepStage::Waiting]);
    assert!(driver.is_atomic());
}

#[test]
fn clock_rewind_does_not_extend_delays() {
    let day_ms = 86_400_000;
    let sleeps = PlanStep { kind: StepKind::Sleep(Duration::from_secs(60)), ..step(&[]) };
    let mut driver = TestDriver::new(vec![sleeps, step(&[]), step(&[0])]);
    driver.now_ms = 2 * day_ms;
    driver.saga = SagaMachine::new(Arc::clone(&driver.plan), driver.now_ms);
    driver.stored_journal = driver.saga.journal().clone();
    driver.in_flight.clear();
    driver.input(SagaInput::Timeout);
    let failed = driver.sole_request();
    driver.respond(failed, UNKNOWN);
    driver.now_ms = day_ms;
    driver.crash(None);
    driver.sleep();
    assert!(driver.now_ms < day_ms + 300, "the retry");
    assert_eq!(driver.sole_request().step, 1);
    driver.serve();
    driver.sleep();
    assert_eq!(driver.now_ms, day_ms + 60_000, "the step that sleeps");
    assert_eq!(driver.saga.next_timeout(), Some(day_ms + 600_000), "the deadline");
}

#[test]
fn stays_running_until_steps_are_undone() {
    let mut driver = linear_saga();
    driver.serve();
    let mut saga = SagaMachine::resume(Arc::clone(&driver.plan), driver.stored_journal.clone());
    saga.apply(driver.now_ms, SagaInput::Decision(OperatorDecision::Skip(1)));
    saga.apply(driver.now_ms, SagaInput::Decision(OperatorDecision::Undo));
    assert_eq!(saga.state(), SagaState::Running);
}
