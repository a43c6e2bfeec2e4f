use std::time::Duration;

use proptest::prelude::*;
use proptest::sample::Index;
use synod_base::Bytes;

use super::*;

const KEYS: [Option<&str>; 4] = [None, Some("a"), Some("b"), Some("c")];

fn policy(on_dead: OnDead) -> DeliveryPolicy {
    let [backoff_min, backoff_max, give_up] = [10, 40, 100].map(Duration::from_millis);
    DeliveryPolicy { concurrency: 3, backoff_min, backoff_max, give_up, on_dead, max_tracked: 1000 }
}

fn read(records: Vec<MatchedRecord>) -> DeliveryInput {
    let to = records.last().expect("at least one record").position;
    DeliveryInput::Read { records, to }
}

fn record(position: u64, key: Option<&str>) -> MatchedRecord {
    MatchedRecord { position: Position::new(position), key: key.map(Bytes::from) }
}

fn sent(outputs: &DeliveryOutputs) -> Vec<(u64, u32)> {
    outputs.send.iter().map(|sent| (sent.position.get(), sent.attempt)).collect()
}

fn outcome(position: u64, attempt: u32, result: AttemptOutcome) -> DeliveryInput {
    DeliveryInput::AttemptEnded {
        sent: DeliveryAttempt { position: Position::new(position), attempt },
        outcome: result,
    }
}

const FAILED: AttemptOutcome = AttemptOutcome::Failed { retry_after: None };

#[test]
fn failure_blocks_only_its_key() {
    let mut delivery = Delivery::new(policy(OnDead::Continue), Checkpoint::default());
    let keys = [Some("a"), Some("a"), Some("b"), None, None];
    let records = keys.iter().zip(1..).map(|(key, position)| record(position, *key)).collect();
    let read = DeliveryInput::Read { records, to: Position::new(9) };
    assert_eq!(sent(&delivery.step(0, read)), [(1, 1), (3, 1), (4, 1)]);
    assert_eq!(sent(&delivery.step(0, outcome(1, 1, FAILED))), []);
    assert_eq!(sent(&delivery.step(0, outcome(4, 1, AttemptOutcome::Accepted))), [(5, 1)]);
    assert_eq!(delivery.next_timeout(), Some(10));
    assert_eq!(sent(&delivery.step(10, DeliveryInput::Timeout)), [(1, 2)]);
    assert_eq!(
        sent(&delivery.step(10, outcome(1, 1, AttemptOutcome::Accepted))),
        [],
        "a stale attempt is ignored"
    );
    let Checkpoint { done, open, .. } = delivery.checkpoint();
    let open: Vec<_> =
        open.into_iter().map(|(position, open)| (position.get(), open.first_failure_ms)).collect();
    assert_eq!((done.get(), open), (4, vec![(1, Some(0)), (2, None), (3, None)]));
    assert_eq!(sent(&delivery.step(10, outcome(1, 2, AttemptOutcome::Accepted))), [(2, 1)]);
}

#[test]
fn timeouts_shrink_window() {
    let mut delivery = Delivery::new(policy(OnDead::Continue), Checkpoint::default());
    let keys = ["a", "b", "c", "d", "e", "f"].map(Some);
    let records = keys.iter().zip(1..).map(|(key, position)| record(position, *key)).collect();
    let read = DeliveryInput::Read { records, to: Position::new(6) };
    assert_eq!(sent(&delivery.step(0, read)), [(1, 1), (2, 1), (3, 1)]);
    assert_eq!(sent(&delivery.step(0, outcome(1, 1, AttemptOutcome::TimedOut))), []);
    assert_eq!(sent(&delivery.step(0, outcome(2, 1, AttemptOutcome::TimedOut))), []);
    assert_eq!(sent(&delivery.step(0, outcome(3, 1, AttemptOutcome::Accepted))), [(4, 1), (5, 1)]);
    // A record that timed out is acknowledged late.
    assert!(
        delivery.is_awaiting_retry(Position::new(2))
            && !delivery.is_awaiting_retry(Position::new(6))
    );
    delivery.step(0, DeliveryInput::LateAck(Position::new(2)));
    assert_eq!(sent(&delivery.step(0, outcome(4, 1, AttemptOutcome::Accepted))), [(6, 1)]);
    assert_eq!(sent(&delivery.step(10, DeliveryInput::Timeout)), [(1, 2)]);
    assert_eq!(delivery.count_open(), 3);
}

#[test]
fn given_up_record_follows_on_dead_policy() {
    for on_dead in [OnDead::Continue, OnDead::Hold] {
        let mut delivery = Delivery::new(policy(on_dead), Checkpoint::default());
        let records = vec![record(1, Some("a")), record(2, Some("a"))];
        delivery.step(0, DeliveryInput::Read { records, to: Position::new(2) });
        delivery.step(0, outcome(1, 1, FAILED));
        delivery.step(99, DeliveryInput::Timeout);
        delivery.step(99, outcome(1, 2, FAILED));
        delivery.step(200, DeliveryInput::Timeout);
        let outputs = delivery.step(200, outcome(1, 3, FAILED));
        assert_eq!(
            outputs.dead,
            [DeadRecord { position: Position::new(1), first_failure_ms: Some(0) }]
        );
        if on_dead == OnDead::Continue {
            assert_eq!(sent(&outputs), [(2, 1)]);
            continue;
        }
        assert_eq!(sent(&outputs), []);
        // After a restart, the record stays held until it is retried or skipped.
        let (first, held) = (Position::new(1), delivery.checkpoint());
        let resume_from = |checkpoint: Checkpoint| {
            let mut next = Delivery::new(policy(on_dead), checkpoint);
            let read = |position| {
                let records = vec![record(position, Some("a"))];
                DeliveryInput::Read { records, to: Position::new(position) }
            };
            let mut first_sent = Vec::new();
            if next.next_read() == NextRead::At(vec![first]) {
                first_sent = sent(&next.step(200, read(1)));
            }
            first_sent.extend(sent(&next.step(200, read(2))));
            first_sent
        };
        let (mut retried, mut skipped) = (held.clone(), held.clone());
        retried.retry(first);
        skipped.skip(first);
        assert_eq!(resume_from(held), []);
        assert_eq!(resume_from(retried), [(1, 1)]);
        assert_eq!(resume_from(skipped), [(2, 1)]);
    }
}

#[test]
fn future_failure_time_does_not_extend_retries() {
    let first = Position::new(1);
    let open = OpenRecord { first_failure_ms: Some(1_000_000), ..OpenRecord::default() };
    let checkpoint =
        Checkpoint { done: first, open: [(first, open)].into(), ..Checkpoint::default() };
    let mut delivery = Delivery::new(policy(OnDead::Continue), checkpoint);
    delivery.step(0, read(vec![record(1, Some("a"))]));
    delivery.step(0, outcome(1, 1, FAILED));
    delivery.step(100, DeliveryInput::Timeout);
    let dead = [DeadRecord { position: first, first_failure_ms: Some(0) }];
    assert_eq!(delivery.step(100, outcome(1, 2, FAILED)).dead, dead);
}

#[test]
fn retry_and_skip_affect_only_their_record() {
    let mut delivery = Delivery::new(policy(OnDead::Hold), Checkpoint::default());
    let keys = [Some("slow"), Some("a"), Some("a"), Some("b"), Some("b"), Some("c")];
    let records = keys.iter().zip(1..).map(|(key, position)| record(position, *key)).collect();
    assert_eq!(sent(&delivery.step(0, read(records))), [(1, 1), (2, 1), (4, 1)]);
    assert_eq!(sent(&delivery.step(0, outcome(2, 1, AttemptOutcome::Rejected))), [(6, 1)]);
    assert_eq!(sent(&delivery.step(0, outcome(4, 1, AttemptOutcome::Rejected))), []);
    delivery.step(0, outcome(6, 1, AttemptOutcome::Accepted));
    let decide = |delivery: &mut Delivery, input: fn(Position) -> DeliveryInput, position| {
        sent(&delivery.step(0, input(Position::new(position))))
    };
    // Record 1 stays in flight throughout.
    assert_eq!(decide(&mut delivery, DeliveryInput::Skipped, 2), [(3, 1)]);
    assert_eq!(decide(&mut delivery, DeliveryInput::Retried, 4), [(4, 2)]);
    delivery.step(0, outcome(4, 2, AttemptOutcome::Accepted));
    delivery.step(0, outcome(3, 1, FAILED));
    // A record that is no longer tracked is reread and goes to the head of its lane.
    assert_eq!(decide(&mut delivery, DeliveryInput::Retried, 2), []);
    assert_eq!(delivery.next_read(), NextRead::At(vec![Position::new(2)]));
    assert_eq!(sent(&delivery.step(0, read(vec![record(2, Some("a"))]))), [(2, 1)]);
    assert_eq!(decide(&mut delivery, DeliveryInput::Retried, 1), [], "already in flight");
    delivery.step(0, outcome(5, 1, AttemptOutcome::Accepted));
    delivery.step(0, outcome(2, 1, AttemptOutcome::Accepted));
    assert_eq!(sent(&delivery.step(10, DeliveryInput::Timeout)), [(3, 2)]);
}

#[test]
fn retrying_older_record_keeps_newer_one_held() {
    let mut delivery = Delivery::new(policy(OnDead::Continue), Checkpoint::default());
    let records = (1..=3).map(|position| record(position, Some("a"))).collect();
    delivery.step(0, read(records));
    delivery.step(0, outcome(1, 1, AttemptOutcome::Rejected));
    delivery.set_policy(policy(OnDead::Hold));
    delivery.step(0, outcome(2, 1, AttemptOutcome::Rejected));
    delivery.step(0, DeliveryInput::Retried(Position::new(1)));
    assert_eq!(sent(&delivery.step(0, read(vec![record(1, Some("a"))]))), [(1, 1)]);
    assert_eq!(sent(&delivery.step(0, outcome(1, 1, AttemptOutcome::Accepted))), []);
    assert_eq!(sent(&delivery.step(0, DeliveryInput::Skipped(Position::new(2)))), [(3, 1)]);
}

#[test]
fn subscriber_change_resets_backoff() {
    let mut delivery = Delivery::new(policy(OnDead::Continue), Checkpoint::default());
    delivery.step(0, read(vec![record(1, Some("a")), record(2, Some("b"))]));
    let retry_after = Some(Duration::from_millis(90));
    delivery.step(0, outcome(1, 1, AttemptOutcome::Failed { retry_after }));
    assert_eq!(delivery.next_timeout(), Some(90));
    assert_eq!(sent(&delivery.step(1, DeliveryInput::SubscriberChanged)), [(1, 2)]);
    delivery.step(1, outcome(1, 2, FAILED));
    assert_eq!(delivery.next_timeout(), Some(11), "the backoff is reset");
}

#[test]
fn large_backlog_does_not_block_other_keys() {
    let stuck = |position| record(position, Some("stuck"));
    let mut delivery = Delivery::new(policy(OnDead::Hold), Checkpoint::default());
    delivery.step(0, read(vec![stuck(1)]));
    delivery.step(0, outcome(1, 1, AttemptOutcome::Rejected));
    delivery.step(0, read((2..=3000).map(stuck).collect()));
    assert_eq!(delivery.next_read(), NextRead::After(Position::new(3000)));
    assert_eq!(sent(&delivery.step(0, read(vec![record(3001, Some("fine"))]))), [(3001, 1)]);
    delivery.step(0, outcome(3001, 1, AttemptOutcome::Accepted));
    assert_eq!((delivery.count_open(), delivery.next_backlog_read()), (3000, None));
    let checkpoint = delivery.checkpoint();
    assert_eq!(
        (checkpoint.done.get(), checkpoint.open.len()),
        (3001, 10),
        "the checkpoint stays small"
    );

    // With or without a restart, the backlog is reread and delivered in order.
    let mut next = Delivery::new(policy(OnDead::Hold), checkpoint);
    next.step(0, read((1..=10).map(stuck).collect()));
    for mut delivery in [delivery, next] {
        let mut delivered = sent(&delivery.step(0, DeliveryInput::Skipped(Position::new(1))));
        let mut index = 0;
        while let Some((position, attempt)) = delivered.get(index).copied() {
            index += 1;
            delivered.extend(sent(
                &delivery.step(0, outcome(position, attempt, AttemptOutcome::Accepted)),
            ));
            if let Some(after) = delivery.next_backlog_read() {
                let to = Position::new((after.get() + 100).min(3001));
                let records = (after.get() + 1..=to.get().min(3000)).map(stuck).collect();
                delivered.extend(sent(
                    &delivery.step(0, DeliveryInput::BacklogRead { after, records, to }),
                ));
            }
        }
        assert!(delivered.into_iter().eq((2..=3000).map(|position| (position, 1))));
        let done = Position::new(3001);
        assert_eq!(delivery.checkpoint(), Checkpoint { done, ..Checkpoint::default() });
    }
}

#[test]
fn checkpoint_includes_in_flight_records_on_stop() {
    let mut delivery = Delivery::new(policy(OnDead::Continue), Checkpoint::default());
    delivery.step(0, read(vec![record(1, Some("a")), record(2, Some("b"))]));
    assert_eq!(delivery.checkpoint(), Checkpoint::default());
    delivery.prepare_stop();
    let open = [1, 2].map(|position| (Position::new(position), OpenRecord::default())).into();
    let done = Position::new(2);
    assert_eq!(delivery.checkpoint(), Checkpoint { done, open, ..Checkpoint::default() });
}

/// A random action of the driver.
#[derive(Clone, Debug)]
enum DriverAction {
    Respond(Index, AttemptOutcome),
    Crash,
    Read(usize),
    Save,
    Wait(u64),
}

fn any_action() -> impl Strategy<Value = DriverAction> {
    let result = prop_oneof![6 => Just(AttemptOutcome::Accepted), 2 => Just(FAILED), 1 => Just(AttemptOutcome::TimedOut), 1 => Just(AttemptOutcome::Rejected)];
    prop_oneof![
        8 => (any::<Index>(), result).prop_map(|(index, result)| DriverAction::Respond(index, result)),
        1 => Just(DriverAction::Crash),
        3 => (1_usize..6).prop_map(DriverAction::Read),
        2 => Just(DriverAction::Save),
        3 => (1_u64..30).prop_map(DriverAction::Wait),
    ]
}

/// A driver whose log holds only the records' keys.
struct TestDriver {
    log: Vec<Option<&'static str>>,
    delivery: Delivery,
    now_ms: u64,
    in_flight: Vec<DeliveryAttempt>,
    /// The records that were accepted, rejected or given up. A crash resets this to the saved set.
    finished: BTreeSet<Position>,
    saved: (Checkpoint, BTreeSet<Position>),
}

impl TestDriver {
    fn record(&self, position: Position) -> MatchedRecord {
        let index = usize::try_from(position.get()).expect("position fits usize") - 1;
        record(position.get(), self.log[index])
    }

    fn read(&mut self, count: usize) -> Result<(), TestCaseError> {
        if let Some(after) = self.delivery.next_backlog_read() {
            let to = (after.get() + count as u64).min(self.log.len() as u64);
            let positions = (after.get() + 1..=to).map(Position::new);
            let records = positions.map(|position| self.record(position)).collect();
            self.step(DeliveryInput::BacklogRead { after, records, to: Position::new(to) })?;
        }
        let (positions, to) = match self.delivery.next_read() {
            NextRead::After(after) => {
                let to = (after.get() + count as u64).min(self.log.len() as u64);
                ((after.get() + 1..=to).map(Position::new).collect(), Position::new(to))
            }
            NextRead::At(mut positions) => {
                positions.truncate(count);
                let to = *positions.last().expect("never empty");
                (positions, to)
            }
            NextRead::Nothing => return Ok(()),
        };
        let records = positions.into_iter().map(|position| self.record(position)).collect();
        self.step(DeliveryInput::Read { records, to })
    }

    fn step(&mut self, input: DeliveryInput) -> Result<(), TestCaseError> {
        let outputs = self.delivery.step(self.now_ms, input);
        self.finished.extend(outputs.dead.iter().map(|dead| dead.position));
        for sent in outputs.send {
            let key = self.record(sent.position).key;
            let is_same = |other: &DeliveryAttempt| self.record(other.position).key == key;
            prop_assert!(
                !self.in_flight.iter().any(is_same),
                "two records of one key are in flight"
            );
            for position in (1..sent.position.get()).map(Position::new) {
                let is_before = self.record(position).key == key;
                prop_assert!(
                    !is_before || self.finished.contains(&position),
                    "{position} was skipped"
                );
            }
            prop_assert!(
                !self.saved.1.contains(&sent.position),
                "a checkpointed record was redelivered"
            );
            self.in_flight.push(sent);
        }
        prop_assert!(self.in_flight.len() <= 3);
        Ok(())
    }

    fn respond(&mut self, index: usize, result: AttemptOutcome) -> Result<(), TestCaseError> {
        let sent = self.in_flight.swap_remove(index);
        if result == AttemptOutcome::Accepted {
            self.finished.insert(sent.position);
        }
        self.step(DeliveryInput::AttemptEnded { sent, outcome: result })
    }
}

proptest! {
    #[test]
    fn delivers_everything_in_order_despite_crashes(
        log in prop::collection::vec(prop::sample::select(&KEYS[..]), 1..30),
        steps in prop::collection::vec(any_action(), 0..200),
        // These limits track one, two or all records of a key.
        max_tracked in prop::sample::select(&[8, 200, 10_000][..]),
    ) {
        let policy = DeliveryPolicy { max_tracked, ..policy(OnDead::Continue) };
        let delivery = Delivery::new(policy, Checkpoint::default());
        let (in_flight, finished, saved) = Default::default();
        let mut driver = TestDriver { log, delivery, now_ms: 0, in_flight, finished, saved };
        for step in steps {
            match step {
                DriverAction::Respond(index, result) if !driver.in_flight.is_empty() => {
                    driver.respond(index.index(driver.in_flight.len()), result)?;
                }
                DriverAction::Respond(..) => {}
                DriverAction::Crash => {
                    let (checkpoint, finished) = driver.saved.clone();
                    driver.delivery = Delivery::new(policy, checkpoint);
                    driver.finished = finished;
                    driver.in_flight.clear();
                }
                DriverAction::Read(count) => driver.read(count)?,
                DriverAction::Save => driver.saved = (driver.delivery.checkpoint(), driver.finished.clone()),
                DriverAction::Wait(ms) => {
                    driver.now_ms += ms;
                    driver.step(DeliveryInput::Timeout)?;
                }
            }
        }
        let state = |driver: &TestDriver| {
            let TestDriver { finished, delivery, .. } = driver;
            (finished.len(), delivery.open.len(), delivery.read_position, delivery.next_backlog_read())
        };
        while driver.finished.len() < driver.log.len() || driver.delivery.count_open() > 0 || driver.delivery.has_backlog() {
            let before = state(&driver);
            driver.read(100)?;
            driver.now_ms = driver.delivery.next_timeout().unwrap_or(driver.now_ms).max(driver.now_ms);
            driver.step(DeliveryInput::Timeout)?;
            while !driver.in_flight.is_empty() {
                driver.respond(0, AttemptOutcome::Accepted)?;
            }
            prop_assert_ne!(before, state(&driver), "no progress");
        }
        let done = Position::new(driver.log.len() as u64);
        prop_assert_eq!(driver.delivery.checkpoint(), Checkpoint { done, ..Checkpoint::default() });
    }
}
