//! What has gone wrong in engines of this kind, each by itself.
//!
//! `s1` to `s24` in names, here and in the tests of `services/sagas`, number the known failures of other engines. Those of
//! replayed code (13), two-phase messages (16) and try, confirm, cancel (19) are about models that are not offered.

use std::sync::Arc;
use std::time::Duration;

use synod_saga::{
    Decision, Input, Kind, Outcome, Plan, STUCK_AFTER, Saga, Stage, State, Step, Turn, Way,
};

use crate::world::{World, pivot, step};

const UNKNOWN: Outcome = Outcome::Unknown { retry_after: None };

fn chain() -> World {
    World::new(vec![step(&[]), step(&[0]), pivot(&[1]), step(&[2])])
}

#[test]
fn steps_are_done_in_their_order() {
    let mut world = chain();
    for expect in 0..4 {
        assert_eq!((world.only().step, world.only().way), (expect, Way::Do));
        world.serve();
    }
    assert_eq!((world.saga.state(), world.saga.next_timeout()), (State::Done, None));
    assert!(world.is_balanced());
}

#[test]
fn s1_s2_a_request_that_was_lost_is_undone_all_the_same() {
    let mut world = chain();
    world.serve();
    let lost = world.only();
    world.answer(lost, UNKNOWN);
    world.decide(Decision::Undo);
    // Nobody knows whether it was done. The service does, and that it must not be done any more.
    assert_eq!((world.only().step, world.only().way), (1, Way::Undo));
    world.serve();
    assert_eq!(world.accounts[1].take(Way::Do), Outcome::Refused);
    assert_eq!(world.accounts[1].changes, 0);
    world.serve();
    assert_eq!(world.saga.state(), State::Undone);
    assert!(world.is_balanced());
}

#[test]
fn s4_undoing_goes_on_after_a_crash_between_the_decision_and_the_request() {
    let mut world = chain();
    world.serve();
    let refused = world.only();
    world.answer(refused, Outcome::Refused);
    assert_eq!(world.saga.journal().turned, Some(Turn::Refused(1)));
    world.crash(None);
    assert_eq!((world.only().step, world.only().way), (0, Way::Undo));
    world.serve();
    assert_eq!(world.stages(), [Stage::Undone, Stage::Refused, Stage::Waiting, Stage::Waiting]);
    assert_eq!(world.saga.state(), State::Undone);
}

#[test]
fn s5_an_undo_that_fails_is_tried_on_and_shown() {
    let mut world = chain();
    world.serve();
    world.decide(Decision::Undo);
    // The second step was asked for, and is heard out.
    let second = world.only();
    world.answer(second, Outcome::Refused);
    let mut pauses = Vec::new();
    for failures in 1..=STUCK_AFTER {
        assert_eq!((world.saga.state(), world.only().attempt), (State::Running, failures));
        let undo = world.only();
        world.answer(undo, UNKNOWN);
        let before = world.now_ms;
        // Another driver does not begin to count anew.
        world.crash(None);
        if failures < STUCK_AFTER {
            world.sleep();
            pauses.push(world.now_ms - before);
        }
    }
    assert!(pauses.windows(2).all(|pair| pair[0] * 6 / 5 < pair[1] || pair[1] >= 30_000));
    assert_eq!(world.saga.state(), State::Stuck);
    world.sleep();
    world.serve();
    assert_eq!(world.saga.state(), State::Undone);
}

#[test]
fn an_undo_that_is_refused_waits_for_a_person() {
    let mut world = chain();
    world.serve();
    world.decide(Decision::Undo);
    let second = world.only();
    world.answer(second, Outcome::Refused);
    let undo = world.only();
    world.answer(undo, Outcome::Refused);
    assert_eq!((world.saga.state(), world.saga.next_timeout()), (State::Stuck, None));
    world.crash(None);
    assert!(world.asked.is_empty());
    world.decide(Decision::Retry(0));
    assert_eq!(world.only().way, Way::Undo);
    world.decide(Decision::Skip(0));
    assert_eq!(world.saga.state(), State::Undone);
}

#[test]
fn s6_the_refused_step_itself_is_not_undone() {
    let mut world = chain();
    let first = world.only();
    world.answer(first, Outcome::Refused);
    assert_eq!((world.saga.state(), world.asked.len()), (State::Undone, 0));
}

#[test]
fn s6_a_step_is_undone_that_is_refused_after_an_attempt_of_which_nobody_knows() {
    let refused_now = |mut world: World| {
        let again = world.only();
        assert_eq!((again.step, again.way), (1, Way::Do));
        // Such as "this number was used before".
        world.answer(again, Outcome::Refused);
        assert_eq!((world.only().step, world.only().way), (1, Way::Undo));
        world.serve();
        world.serve();
        assert_eq!((world.saga.state(), world.is_balanced()), (State::Undone, true));
        assert_eq!(world.saga.journal().turned, Some(Turn::Refused(1)));
    };
    let lost = || {
        let mut world = chain();
        world.serve();
        world.accounts[1].take(Way::Do);
        world
    };
    let mut late = lost();
    let first = late.only();
    late.answer(first, UNKNOWN);
    late.sleep();
    refused_now(late);
    let mut crashed = lost();
    crashed.crash(None);
    refused_now(crashed);
}

#[test]
fn s7_what_runs_beside_a_refused_step_is_heard_out_and_undone_in_reverse() {
    // 0 before 1 and 2; 3 after 1; 4 after 0 alone.
    let steps = [step(&[]), step(&[0]), step(&[0]), step(&[1]), step(&[0])];
    let mut world = World::new(steps.into());
    world.serve();
    let [one, two, four] = world.asked[..] else { panic!("three at once: {:?}", world.asked) };
    world.accounts[1].take(Way::Do);
    world.answer(one, Outcome::Done);
    let three = world.asked[2];
    world.answer(two, Outcome::Refused);
    // Two are still at work, and nobody undoes what stands below them.
    assert_eq!(world.asked, [four, three]);
    world.answer(four, UNKNOWN);
    assert_eq!(world.asked.iter().map(|ask| ask.step).collect::<Vec<_>>(), [3, 4]);
    world.accounts[3].take(Way::Do);
    world.answer(three, Outcome::Done);
    let undo: Vec<_> = world.asked.iter().map(|ask| (ask.step, ask.way)).collect();
    assert_eq!(undo, [(4, Way::Undo), (3, Way::Undo)]);
    for ask in world.asked.clone() {
        world.accounts[ask.step].take(Way::Undo);
        world.answer(ask, Outcome::Done);
    }
    assert_eq!((world.only().step, world.only().way), (1, Way::Undo));
    world.serve();
    assert_eq!((world.only().step, world.only().way), (0, Way::Undo));
    world.serve();
    assert!(world.is_balanced());
}

#[test]
fn s8_who_is_at_work_is_asked_at_a_constant_rate() {
    let mut world = chain();
    for _ in 0..20 {
        let (ask, before) = (world.only(), world.now_ms);
        world.answer(ask, Outcome::Busy { retry_after: None });
        world.sleep();
        assert!((200..250).contains(&(world.now_ms - before)));
    }
    assert_eq!(world.saga.state(), State::Running);
}

#[test]
fn s9_at_the_deadline_a_step_on_its_way_is_heard_out_and_undone() {
    let mut world = chain();
    world.serve();
    let late = world.only();
    world.sleep();
    assert_eq!(world.saga.journal().turned, Some(Turn::Late));
    assert_eq!(world.asked, [late]);
    world.accounts[1].take(Way::Do);
    world.answer(late, Outcome::Done);
    world.serve();
    world.serve();
    assert_eq!(world.saga.state(), State::Undone);
    assert!(world.is_balanced());
}

#[test]
fn the_deadline_holds_while_nobody_is_there_for_the_pivot() {
    let mut world = chain();
    world.serve();
    world.serve();
    let mut looks = 0;
    while world.saga.journal().turned.is_none() {
        let ask = world.only();
        assert_eq!((ask.step, ask.attempt), (2, 1));
        world.answer(ask, Outcome::Away);
        assert_eq!(world.stages()[2], Stage::Ready);
        world.sleep();
        looks += 1;
    }
    assert!((300..400).contains(&looks), "{looks}");
    world.serve();
    world.serve();
    assert!(world.is_balanced());
}

#[test]
fn a_pivot_that_may_be_done_is_asked_until_it_is_known() {
    let mut world = chain();
    world.serve();
    world.serve();
    // The driver dies while it asks. The next one can't know whether somebody heard it.
    world.accounts[2].take(Way::Do);
    world.crash(None);
    let pivot = world.only();
    world.answer(pivot, Outcome::Away);
    assert_eq!(world.stages()[2], Stage::Open);
    world.now_ms = 3_600_000;
    world.decide(Decision::Undo);
    assert_eq!((world.saga.journal().turned, world.only().step), (None, 2));
    world.serve();
    world.serve();
    assert!(world.is_balanced());
}

#[test]
fn past_the_pivot_a_refusal_waits_for_a_person() {
    let mut world = chain();
    (0..3).for_each(|_| world.serve());
    let last = world.only();
    world.answer(last, Outcome::Refused);
    assert_eq!(world.saga.state(), State::Stuck);
    world.decide(Decision::Undo);
    assert_eq!(world.saga.state(), State::Stuck);
    world.decide(Decision::Retry(3));
    world.serve();
    assert_eq!(world.saga.state(), State::Done);
}

#[test]
fn a_saga_that_is_given_up_ends_as_it_is() {
    let mut world = chain();
    world.serve();
    world.decide(Decision::GiveUp);
    assert_eq!(world.stages(), [Stage::Done, Stage::Skipped, Stage::Waiting, Stage::Waiting]);
    assert_eq!((world.saga.state(), world.saga.next_timeout()), (State::GivenUp, None));
}

#[test]
fn sleep_and_what_is_waited_for_are_left_at_once() {
    let pause = Duration::from_secs(60);
    let sleeps = Step { kind: Kind::Sleeps(pause), can_undo: false, ..step(&[0]) };
    let waits = Step { kind: Kind::Waits, can_undo: false, ..step(&[1]) };
    let mut world = World::new(vec![step(&[]), sleeps, waits]);
    world.serve();
    world.crash(None);
    assert!(world.asked.is_empty());
    world.sleep();
    assert_eq!((world.now_ms, world.only().step), (60_000, 2));
    world.decide(Decision::Undo);
    assert_eq!(world.asked.last().map(|ask| (ask.step, ask.way)), Some((0, Way::Undo)));
    let undo = world.asked[1];
    world.answer(undo, Outcome::Done);
    assert_eq!(world.stages(), [Stage::Undone, Stage::Done, Stage::Waiting]);
    assert_eq!(world.saga.state(), State::Undone);
}

#[test]
fn what_is_expected_and_late_is_shown_and_still_welcome() {
    let (day_ms, kind) = (86_400_000, Kind::Expects(Duration::from_secs(86_400)));
    let expects = Step { kind, can_undo: false, ..step(&[]) };
    let mut world = World::new(vec![expects.clone(), expects]);
    world.plan = Arc::new(Plan { deadline: None, steps: world.plan.steps.clone() });
    world.saga = Saga::new(Arc::clone(&world.plan), 0);
    world.stored = world.saga.journal().clone();
    world.input(Input::Timeout);
    world.input(Input::Answered { step: 0, way: Way::Do, outcome: Outcome::Done });
    assert_eq!(world.saga.next_timeout(), Some(day_ms));
    world.sleep();
    assert_eq!((world.saga.state(), world.saga.next_timeout()), (State::Stuck, None));
    world.crash(None);
    assert_eq!(world.saga.state(), State::Stuck);
    world.decide(Decision::Retry(1));
    assert_eq!((world.saga.state(), world.saga.next_timeout()), (State::Running, Some(2 * day_ms)));
    world.sleep();
    world.input(Input::Answered { step: 1, way: Way::Do, outcome: Outcome::Done });
    assert_eq!(world.saga.state(), State::Done);
}

#[test]
fn a_saga_that_is_done_can_be_taken_back() {
    let mut world = World::new(vec![step(&[]), step(&[0])]);
    world.serve();
    world.serve();
    assert_eq!(world.saga.state(), State::Done);
    world.decide(Decision::Undo);
    world.serve();
    world.serve();
    assert_eq!(world.saga.state(), State::Undone);
    assert!(world.is_balanced());
}

#[test]
fn another_s_decision_does_not_undo_what_is_being_done() {
    let mut world = chain();
    let doing = world.only();
    let mut other = synod_saga::Saga::resume(world.plan.clone(), world.stored.clone());
    other.note(world.now_ms, Input::Decided(Decision::Undo));
    world.saga.follow(other.journal().clone());
    world.stored = other.journal().clone();
    world.input(Input::Timeout);
    assert_eq!(world.asked, [doing]);
    world.accounts[0].take(Way::Do);
    world.answer(doing, Outcome::Done);
    assert_eq!((world.only().step, world.only().way), (0, Way::Undo));
}

#[test]
fn a_skipped_step_is_undone_if_it_may_have_been_done() {
    let mut world = chain();
    world.serve();
    let pay = world.only();
    world.accounts[1].take(Way::Do);
    world.answer(pay, UNKNOWN);
    world.decide(Decision::Skip(1));
    let ship = world.only();
    world.answer(ship, Outcome::Refused);
    assert_eq!((world.only().step, world.only().way), (1, Way::Undo));
    world.serve();
    // Nobody goes on about what was not to be undone.
    world.decide(Decision::Skip(0));
    assert_eq!(world.saga.state(), State::Undone);
    assert_eq!(world.stages()[..2], [Stage::Skipped, Stage::Undone]);
}

#[test]
fn what_nobody_was_asked_to_do_need_not_be_undone() {
    let mut world = chain();
    world.serve();
    let pay = world.only();
    world.answer(pay, Outcome::Away);
    world.decide(Decision::Undo);
    assert_eq!((world.only().step, world.only().way), (0, Way::Undo));
    world.serve();
    assert_eq!(world.stages()[..2], [Stage::Undone, Stage::Waiting]);
    assert!(world.is_balanced());
}

#[test]
fn a_clock_that_was_set_back_makes_no_pause_longer() {
    let day_ms = 86_400_000;
    let sleeps = Step { kind: Kind::Sleeps(Duration::from_secs(60)), ..step(&[]) };
    let mut world = World::new(vec![sleeps, step(&[]), step(&[0])]);
    world.now_ms = 2 * day_ms;
    world.saga = Saga::new(Arc::clone(&world.plan), world.now_ms);
    world.stored = world.saga.journal().clone();
    world.asked.clear();
    world.input(Input::Timeout);
    let failed = world.only();
    world.answer(failed, UNKNOWN);
    world.now_ms = day_ms;
    world.crash(None);
    world.sleep();
    assert!(world.now_ms < day_ms + 300, "the retry");
    assert_eq!(world.only().step, 1);
    world.serve();
    world.sleep();
    assert_eq!(world.now_ms, day_ms + 60_000, "the step that sleeps");
    assert_eq!(world.saga.next_timeout(), Some(day_ms + 600_000), "the deadline");
}

#[test]
fn a_saga_is_not_undone_before_its_steps_are() {
    let mut world = chain();
    world.serve();
    let mut saga = Saga::resume(Arc::clone(&world.plan), world.stored.clone());
    saga.note(world.now_ms, Input::Decided(Decision::Skip(1)));
    saga.note(world.now_ms, Input::Decided(Decision::Undo));
    assert_eq!(saga.state(), State::Running);
}
