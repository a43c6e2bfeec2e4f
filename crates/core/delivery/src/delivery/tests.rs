use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::Index;
use synod_base::Bytes;

use super::*;

const KEYS: [Option<&str>; 4] = [None, Some("a"), Some("b"), Some("c")];

fn policy(on_dead: OnDead) -> Policy {
    let [backoff_min, backoff_max, give_up] = [10, 40, 100].map(Duration::from_millis);
    Policy { side_by_side: 3, backoff_min, backoff_max, give_up, on_dead, known_max: 1000 }
}

fn read(arrivals: Vec<Arrival>) -> Input {
    let to = arrivals.last().expect("some").position;
    Input::Read { arrivals, to }
}

fn arrival(position: u64, key: Option<&str>) -> Arrival {
    Arrival { position: Position::new(position), key: key.map(Bytes::from) }
}

fn sent(outputs: &Outputs) -> Vec<(u64, u32)> {
    outputs.send.iter().map(|sent| (sent.position.get(), sent.attempt)).collect()
}

fn answer(position: u64, attempt: u32, answer: Answer) -> Input {
    Input::Answered { sent: Sent { position: Position::new(position), attempt }, answer }
}

const FAILED: Answer = Answer::Failed { retry_after: None };

#[test]
fn a_key_waits_for_its_record_and_the_others_do_not() {
    let mut delivery = Delivery::new(policy(OnDead::GoOn), Checkpoint::default());
    let keys = [Some("a"), Some("a"), Some("b"), None, None];
    let arrivals = keys.iter().zip(1..).map(|(key, position)| arrival(position, *key)).collect();
    let read = Input::Read { arrivals, to: Position::new(9) };
    assert_eq!(sent(&delivery.step(0, read)), [(1, 1), (3, 1), (4, 1)]);
    assert_eq!(sent(&delivery.step(0, answer(1, 1, FAILED))), []);
    assert_eq!(sent(&delivery.step(0, answer(4, 1, Answer::Taken))), [(5, 1)]);
    assert_eq!(delivery.next_timeout(), Some(10));
    assert_eq!(sent(&delivery.step(10, Input::Timeout)), [(1, 2)]);
    assert_eq!(sent(&delivery.step(10, answer(1, 1, Answer::Taken))), [], "an old attempt");
    let Checkpoint { done, open, .. } = delivery.checkpoint();
    let open: Vec<_> = open.into_iter().map(|(at, open)| (at.get(), open.since_ms)).collect();
    assert_eq!((done.get(), open), (4, vec![(1, Some(0)), (2, None), (3, None)]));
    assert_eq!(sent(&delivery.step(10, answer(1, 2, Answer::Taken))), [(2, 1)]);
}

#[test]
fn a_subscriber_that_is_too_slow_gets_fewer_at_once() {
    let mut delivery = Delivery::new(policy(OnDead::GoOn), Checkpoint::default());
    let keys = ["a", "b", "c", "d", "e", "f"].map(Some);
    let arrivals = keys.iter().zip(1..).map(|(key, position)| arrival(position, *key)).collect();
    let read = Input::Read { arrivals, to: Position::new(6) };
    assert_eq!(sent(&delivery.step(0, read)), [(1, 1), (2, 1), (3, 1)]);
    assert_eq!(sent(&delivery.step(0, answer(1, 1, Answer::Late))), []);
    assert_eq!(sent(&delivery.step(0, answer(2, 1, Answer::Late))), []);
    assert_eq!(sent(&delivery.step(0, answer(3, 1, Answer::Taken))), [(4, 1), (5, 1)]);
    // One that was late is done after all.
    assert!(delivery.waits_again(Position::new(2)) && !delivery.waits_again(Position::new(6)));
    delivery.step(0, Input::Finished(Position::new(2)));
    assert_eq!(sent(&delivery.step(0, answer(4, 1, Answer::Taken))), [(6, 1)]);
    assert_eq!(sent(&delivery.step(10, Input::Timeout)), [(1, 2)]);
    assert_eq!(delivery.count_open(), 3);
}

#[test]
fn what_is_given_up_is_dead_and_may_hold_its_key() {
    for on_dead in [OnDead::GoOn, OnDead::Hold] {
        let mut delivery = Delivery::new(policy(on_dead), Checkpoint::default());
        let arrivals = vec![arrival(1, Some("a")), arrival(2, Some("a"))];
        delivery.step(0, Input::Read { arrivals, to: Position::new(2) });
        delivery.step(0, answer(1, 1, FAILED));
        delivery.step(99, Input::Timeout);
        delivery.step(99, answer(1, 2, FAILED));
        delivery.step(200, Input::Timeout);
        let outputs = delivery.step(200, answer(1, 3, FAILED));
        assert_eq!(outputs.dead, [Dead { position: Position::new(1), since_ms: Some(0) }]);
        if on_dead == OnDead::GoOn {
            assert_eq!(sent(&outputs), [(2, 1)]);
            continue;
        }
        assert_eq!(sent(&outputs), []);
        // Also the next driver holds it, until somebody decides.
        let (first, held) = (Position::new(1), delivery.checkpoint());
        let goes_on_with = |checkpoint: Checkpoint| {
            let mut next = Delivery::new(policy(on_dead), checkpoint);
            let read = |position| {
                let arrivals = vec![arrival(position, Some("a"))];
                Input::Read { arrivals, to: Position::new(position) }
            };
            let mut first_sent = Vec::new();
            if next.wanted() == Wanted::At(vec![first]) {
                first_sent = sent(&next.step(200, read(1)));
            }
            first_sent.extend(sent(&next.step(200, read(2))));
            first_sent
        };
        let (mut retried, mut skipped) = (held.clone(), held.clone());
        retried.retry(first);
        skipped.skip(first);
        assert_eq!(goes_on_with(held), []);
        assert_eq!(goes_on_with(retried), [(1, 1)]);
        assert_eq!(goes_on_with(skipped), [(2, 1)]);
    }
}

#[test]
fn a_clock_that_was_ahead_has_nothing_tried_for_longer() {
    let first = Position::new(1);
    let open = Open { since_ms: Some(1_000_000), ..Open::default() };
    let checkpoint =
        Checkpoint { done: first, open: [(first, open)].into(), ..Checkpoint::default() };
    let mut delivery = Delivery::new(policy(OnDead::GoOn), checkpoint);
    delivery.step(0, read(vec![arrival(1, Some("a"))]));
    delivery.step(0, answer(1, 1, FAILED));
    delivery.step(100, Input::Timeout);
    let dead = [Dead { position: first, since_ms: Some(0) }];
    assert_eq!(delivery.step(100, answer(1, 2, FAILED)).dead, dead);
}

#[test]
fn a_decision_changes_nothing_but_its_own_record() {
    let mut delivery = Delivery::new(policy(OnDead::Hold), Checkpoint::default());
    let keys = [Some("slow"), Some("a"), Some("a"), Some("b"), Some("b"), Some("c")];
    let arrivals = keys.iter().zip(1..).map(|(key, position)| arrival(position, *key)).collect();
    assert_eq!(sent(&delivery.step(0, read(arrivals))), [(1, 1), (2, 1), (4, 1)]);
    assert_eq!(sent(&delivery.step(0, answer(2, 1, Answer::Refused))), [(6, 1)]);
    assert_eq!(sent(&delivery.step(0, answer(4, 1, Answer::Refused))), []);
    delivery.step(0, answer(6, 1, Answer::Taken));
    let decide = |delivery: &mut Delivery, input: fn(Position) -> Input, position| {
        sent(&delivery.step(0, input(Position::new(position))))
    };
    // The first one is on its way all the time.
    assert_eq!(decide(&mut delivery, Input::Skipped, 2), [(3, 1)]);
    assert_eq!(decide(&mut delivery, Input::Retried, 4), [(4, 2)]);
    delivery.step(0, answer(4, 2, Answer::Taken));
    delivery.step(0, answer(3, 1, FAILED));
    // One that nobody knows any more is read again, and then comes first.
    assert_eq!(decide(&mut delivery, Input::Retried, 2), []);
    assert_eq!(delivery.wanted(), Wanted::At(vec![Position::new(2)]));
    assert_eq!(sent(&delivery.step(0, read(vec![arrival(2, Some("a"))]))), [(2, 1)]);
    assert_eq!(decide(&mut delivery, Input::Retried, 1), [], "it is tried as it is");
    delivery.step(0, answer(5, 1, Answer::Taken));
    delivery.step(0, answer(2, 1, Answer::Taken));
    assert_eq!(sent(&delivery.step(10, Input::Timeout)), [(3, 2)]);
}

#[test]
fn what_is_held_stays_so_when_an_older_one_is_tried_again() {
    let mut delivery = Delivery::new(policy(OnDead::GoOn), Checkpoint::default());
    let arrivals = (1..=3).map(|position| arrival(position, Some("a"))).collect();
    delivery.step(0, read(arrivals));
    delivery.step(0, answer(1, 1, Answer::Refused));
    delivery.treat(policy(OnDead::Hold));
    delivery.step(0, answer(2, 1, Answer::Refused));
    delivery.step(0, Input::Retried(Position::new(1)));
    assert_eq!(sent(&delivery.step(0, read(vec![arrival(1, Some("a"))]))), [(1, 1)]);
    assert_eq!(sent(&delivery.step(0, answer(1, 1, Answer::Taken))), []);
    assert_eq!(sent(&delivery.step(0, Input::Skipped(Position::new(2)))), [(3, 1)]);
}

#[test]
fn a_new_version_of_the_subscriber_gets_at_once_what_the_old_one_failed_at() {
    let mut delivery = Delivery::new(policy(OnDead::GoOn), Checkpoint::default());
    delivery.step(0, read(vec![arrival(1, Some("a")), arrival(2, Some("b"))]));
    let retry_after = Some(Duration::from_millis(90));
    delivery.step(0, answer(1, 1, Answer::Failed { retry_after }));
    assert_eq!(delivery.next_timeout(), Some(90));
    assert_eq!(sent(&delivery.step(1, Input::Renewed)), [(1, 2)]);
    delivery.step(1, answer(1, 2, FAILED));
    assert_eq!(delivery.next_timeout(), Some(11), "pauses begin anew");
}

#[test]
fn a_key_that_is_stuck_holds_up_no_other_however_much_waits_for_it() {
    let stuck = |position| arrival(position, Some("stuck"));
    let mut delivery = Delivery::new(policy(OnDead::Hold), Checkpoint::default());
    delivery.step(0, read(vec![stuck(1)]));
    delivery.step(0, answer(1, 1, Answer::Refused));
    delivery.step(0, read((2..=3000).map(stuck).collect()));
    assert_eq!(delivery.wanted(), Wanted::After(Position::new(3000)));
    assert_eq!(sent(&delivery.step(0, read(vec![arrival(3001, Some("fine"))]))), [(3001, 1)]);
    delivery.step(0, answer(3001, 1, Answer::Taken));
    assert_eq!((delivery.count_open(), delivery.lacked()), (3000, None));
    let checkpoint = delivery.checkpoint();
    assert_eq!((checkpoint.done.get(), checkpoint.open.len()), (3001, 10), "it stays small");

    // Also the next driver has the rest read again when it is its turn, and all of it comes in order.
    let mut next = Delivery::new(policy(OnDead::Hold), checkpoint);
    next.step(0, read((1..=10).map(stuck).collect()));
    for mut delivery in [delivery, next] {
        let mut told = sent(&delivery.step(0, Input::Skipped(Position::new(1))));
        let mut nth = 0;
        while let Some((position, attempt)) = told.get(nth).copied() {
            nth += 1;
            told.extend(sent(&delivery.step(0, answer(position, attempt, Answer::Taken))));
            if let Some(after) = delivery.lacked() {
                let to = Position::new((after.get() + 100).min(3001));
                let arrivals = (after.get() + 1..=to.get().min(3000)).map(stuck).collect();
                told.extend(sent(&delivery.step(0, Input::ReadAgain { after, arrivals, to })));
            }
        }
        assert!(told.into_iter().eq((2..=3000).map(|position| (position, 1))));
        let done = Position::new(3001);
        assert_eq!(delivery.checkpoint(), Checkpoint { done, ..Checkpoint::default() });
    }
}

#[test]
fn the_next_driver_knows_of_what_was_on_its_way() {
    let mut delivery = Delivery::new(policy(OnDead::GoOn), Checkpoint::default());
    delivery.step(0, read(vec![arrival(1, Some("a")), arrival(2, Some("b"))]));
    assert_eq!(delivery.checkpoint(), Checkpoint::default());
    delivery.leave();
    let open = [1, 2].map(|position| (Position::new(position), Open::default())).into();
    let done = Position::new(2);
    assert_eq!(delivery.checkpoint(), Checkpoint { done, open, ..Checkpoint::default() });
}

/// What a driver does, at random.
#[derive(Clone, Debug)]
enum Step {
    Answer(Index, Answer),
    Crash,
    Read(usize),
    Save,
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let answer = prop_oneof![6 => Just(Answer::Taken), 2 => Just(FAILED), 1 => Just(Answer::Late), 1 => Just(Answer::Refused)];
    prop_oneof![
        8 => (any::<Index>(), answer).prop_map(|(which, answer)| Step::Answer(which, answer)),
        1 => Just(Step::Crash),
        3 => (1_usize..6).prop_map(Step::Read),
        2 => Just(Step::Save),
        3 => (1_u64..30).prop_map(Step::Wait),
    ]
}

/// A driver over a log of keys, and what it has seen.
struct Run {
    log: Vec<Option<&'static str>>,
    delivery: Delivery,
    now_ms: u64,
    on_their_way: Vec<Sent>,
    /// Taken, refused or given up, as far as the present driver can know.
    finished: BTreeSet<Position>,
    saved: (Checkpoint, BTreeSet<Position>),
}

impl Run {
    fn arrival(&self, position: Position) -> Arrival {
        let nth = usize::try_from(position.get()).expect("small") - 1;
        arrival(position.get(), self.log[nth])
    }

    fn read(&mut self, count: usize) -> Result<(), TestCaseError> {
        if let Some(after) = self.delivery.lacked() {
            let to = (after.get() + count as u64).min(self.log.len() as u64);
            let positions = (after.get() + 1..=to).map(Position::new);
            let arrivals = positions.map(|position| self.arrival(position)).collect();
            self.step(Input::ReadAgain { after, arrivals, to: Position::new(to) })?;
        }
        let (positions, to) = match self.delivery.wanted() {
            Wanted::After(after) => {
                let to = (after.get() + count as u64).min(self.log.len() as u64);
                ((after.get() + 1..=to).map(Position::new).collect(), Position::new(to))
            }
            Wanted::At(mut positions) => {
                positions.truncate(count);
                let to = *positions.last().expect("never empty");
                (positions, to)
            }
            Wanted::Nothing => return Ok(()),
        };
        let arrivals = positions.into_iter().map(|position| self.arrival(position)).collect();
        self.step(Input::Read { arrivals, to })
    }

    fn step(&mut self, input: Input) -> Result<(), TestCaseError> {
        let outputs = self.delivery.step(self.now_ms, input);
        self.finished.extend(outputs.dead.iter().map(|dead| dead.position));
        for sent in outputs.send {
            let key = self.arrival(sent.position).key;
            let is_same = |other: &Sent| self.arrival(other.position).key == key;
            prop_assert!(!self.on_their_way.iter().any(is_same), "two of one key at once");
            for position in (1..sent.position.get()).map(Position::new) {
                let is_before = self.arrival(position).key == key;
                prop_assert!(
                    !is_before || self.finished.contains(&position),
                    "{position} is left out"
                );
            }
            prop_assert!(!self.saved.1.contains(&sent.position), "it was finished and saved");
            self.on_their_way.push(sent);
        }
        prop_assert!(self.on_their_way.len() <= 3);
        Ok(())
    }

    fn answer(&mut self, which: usize, answer: Answer) -> Result<(), TestCaseError> {
        let sent = self.on_their_way.swap_remove(which);
        if answer == Answer::Taken {
            self.finished.insert(sent.position);
        }
        self.step(Input::Answered { sent, answer })
    }
}

proptest! {
    #[test]
    fn nothing_is_left_out_or_out_of_order_whenever_the_driver_dies(
        log in prop::collection::vec(prop::sample::select(&KEYS[..]), 1..30),
        steps in prop::collection::vec(step(), 0..200),
        // So that one, two or all records of a key are known.
        known_max in prop::sample::select(&[8, 200, 10_000][..]),
    ) {
        let policy = Policy { known_max, ..policy(OnDead::GoOn) };
        let delivery = Delivery::new(policy, Checkpoint::default());
        let (on_their_way, finished, saved) = Default::default();
        let mut run = Run { log, delivery, now_ms: 0, on_their_way, finished, saved };
        for step in steps {
            match step {
                Step::Answer(which, answer) if !run.on_their_way.is_empty() => {
                    run.answer(which.index(run.on_their_way.len()), answer)?;
                }
                Step::Answer(..) => {}
                Step::Crash => {
                    let (checkpoint, finished) = run.saved.clone();
                    run.delivery = Delivery::new(policy, checkpoint);
                    run.finished = finished;
                    run.on_their_way.clear();
                }
                Step::Read(count) => run.read(count)?,
                Step::Save => run.saved = (run.delivery.checkpoint(), run.finished.clone()),
                Step::Wait(ms) => {
                    run.now_ms += ms;
                    run.step(Input::Timeout)?;
                }
            }
        }
        let state = |run: &Run| {
            let Run { finished, delivery, .. } = run;
            (finished.len(), delivery.open.len(), delivery.read, delivery.lacked())
        };
        while run.finished.len() < run.log.len() || run.delivery.count_open() > 0 || run.delivery.is_behind() {
            let before = state(&run);
            run.read(100)?;
            run.now_ms = run.delivery.next_timeout().unwrap_or(run.now_ms).max(run.now_ms);
            run.step(Input::Timeout)?;
            while !run.on_their_way.is_empty() {
                run.answer(0, Answer::Taken)?;
            }
            prop_assert_ne!(before, state(&run), "it goes on");
        }
        let done = Position::new(run.log.len() as u64);
        prop_assert_eq!(run.delivery.checkpoint(), Checkpoint { done, ..Checkpoint::default() });
    }
}
