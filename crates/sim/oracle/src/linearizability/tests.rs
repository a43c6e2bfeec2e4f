//! Tests handwritten histories, agreement with a brute-force checker, and the cost of the search.

use synod_base::Xoshiro256;
use synod_record::{ClientId, OpId, Serial};

use super::search::{SearchOutcome, search};
use super::{RegisterEffect, RegisterStep, relevant_steps};

const VISITS_MAX: u64 = 1_000_000;
const NO_RESPONSE: u64 = u64::MAX;

fn step(client: ClientId, effect: RegisterEffect, invoked: u64, returned: u64) -> RegisterStep {
    RegisterStep { client, op: OpId(invoked), effect, invoked, returned }
}

fn write(serial: Serial) -> RegisterEffect {
    RegisterEffect::Write(Some(serial))
}

fn read(serial: Serial) -> RegisterEffect {
    RegisterEffect::Read(Some(serial))
}

fn is_linearizable(steps: &[RegisterStep]) -> bool {
    match search(&relevant_steps(steps), VISITS_MAX) {
        SearchOutcome::Linearizable => true,
        SearchOutcome::Violation { .. } => false,
        SearchOutcome::Unknown => panic!("search exceeded its visit limit"),
    }
}

#[test]
fn rejects_read_of_overwritten_value() {
    let old = [step(0, write(1), 1, 2), step(0, write(2), 3, 4), step(1, read(1), 5, 6)];
    assert!(!is_linearizable(&old));
    let overlapping = [step(0, write(1), 1, 2), step(0, write(2), 3, 6), step(1, read(1), 4, 5)];
    assert!(is_linearizable(&overlapping));
}

#[test]
fn rejects_conflicting_write_orders() {
    let history_with_reads = |first, second| {
        [
            step(0, write(1), 1, 20),
            step(1, write(2), 2, 19),
            step(2, read(1), 3, 4),
            step(2, read(2), 5, 6),
            step(3, read(first), 7, 8),
            step(3, read(second), 9, 10),
        ]
    };
    assert!(is_linearizable(&history_with_reads(2, 2)));
    assert!(!is_linearizable(&history_with_reads(1, 2)));
    assert!(!is_linearizable(&history_with_reads(2, 1)));
}

#[test]
fn unknown_write_applies_at_most_once() {
    let unknown = step(0, write(1), 1, NO_RESPONSE);
    let other = step(1, write(2), 2, 3);
    assert!(is_linearizable(&[unknown, other, step(2, read(2), 4, 5)]));
    assert!(is_linearizable(&[unknown, other, step(2, read(2), 4, 5), step(2, read(1), 6, 7)]));
    let twice = [unknown, step(2, read(1), 2, 3), step(1, write(2), 4, 5), step(2, read(1), 6, 7)];
    assert!(!is_linearizable(&twice));
    let read_before_write = [step(2, read(1), 1, 2), step(0, write(1), 3, NO_RESPONSE)];
    assert!(!is_linearizable(&read_before_write));
}

#[test]
fn swap_requires_expected_value() {
    let swap = |from, to| RegisterEffect::Swap { from, to };
    let chain =
        [step(0, swap(None, 1), 1, 10), step(1, swap(Some(1), 2), 2, 9), step(2, read(2), 11, 12)];
    assert!(is_linearizable(&chain));
    let fork = [step(0, swap(None, 1), 1, 10), step(1, swap(None, 2), 2, 9)];
    assert!(!is_linearizable(&fork));
    let refused = [step(0, write(1), 1, 2), step(1, RegisterEffect::ReadOther(Some(1)), 3, 4)];
    assert!(!is_linearizable(&refused));
    let maybe = [
        step(0, write(1), 1, 2),
        step(1, RegisterEffect::MaybeSwap { from: Some(1), to: 2 }, 3, NO_RESPONSE),
        step(2, read(2), 4, 5),
        step(2, read(1), 6, 7),
    ];
    assert!(!is_linearizable(&maybe));
}

#[test]
fn visit_limit_yields_unknown() {
    let steps = [step(0, write(1), 1, 2), step(0, read(1), 3, 4)];
    assert_eq!(search(&steps, 1), SearchOutcome::Unknown);
    assert_eq!(search(&steps, 2), SearchOutcome::Linearizable);
}

/// Checks linearizability by trying every order.
fn brute_force(steps: &[RegisterStep], register: Option<Serial>) -> bool {
    if steps.iter().all(|step| step.returned == NO_RESPONSE) {
        return true;
    }
    let first_response = steps.iter().map(|step| step.returned).min().expect("not empty");
    (0..steps.len()).filter(|index| steps[*index].invoked < first_response).any(|index| {
        let Some(after) = steps[index].effect.apply(register) else { return false };
        let mut rest = steps.to_vec();
        rest.remove(index);
        brute_force(&rest, after)
    })
}

#[test]
fn matches_brute_force() {
    let (mut good, mut bad) = (0, 0);
    for seed in 0..3000 {
        let mut rng = Xoshiro256::new(seed);
        let mut steps = Vec::new();
        for number in 0..2 + rng.below(6) {
            let invoked = 1 + rng.below(12);
            let returned = if rng.below(5) == 0 { NO_RESPONSE } else { invoked + 1 + rng.below(6) };
            let random_value = |rng: &mut Xoshiro256| (rng.below(4) > 0).then(|| rng.below(4));
            let effect = match rng.below(6) {
                0 | 1 if returned != NO_RESPONSE => RegisterEffect::Read(random_value(&mut rng)),
                2 if returned != NO_RESPONSE => {
                    RegisterEffect::Swap { from: random_value(&mut rng), to: number + 10 }
                }
                2 => RegisterEffect::MaybeSwap { from: random_value(&mut rng), to: number },
                3 => RegisterEffect::Write(None),
                _ => RegisterEffect::Write(Some(number)),
            };
            // Make all event times distinct.
            let spread =
                |time: u64| if time == NO_RESPONSE { NO_RESPONSE } else { time * 10 + number };
            let client = number as ClientId;
            steps.push(step(client, effect, spread(invoked), spread(returned)));
        }
        let expected = brute_force(&steps, None);
        assert_eq!(is_linearizable(&steps), expected, "seed {seed}: {steps:#?}");
        *(if expected { &mut good } else { &mut bad }) += 1;
    }
    assert!(good > 300 && bad > 300, "{good} good and {bad} bad histories");
}

/// Generates a linearizable history: each call takes effect between its invocation and response.
fn history(seed: u64, calls: u64, clients: u64, unknown_ppm: u32) -> Vec<RegisterStep> {
    let mut rng = Xoshiro256::new(seed);
    let mut steps: Vec<(u64, RegisterStep)> = Vec::new();
    let mut idle_from = vec![0; usize::try_from(clients).expect("client count fits in usize")];
    for number in 0..calls {
        let client = usize::try_from(rng.below(clients)).expect("client count fits in usize");
        let invoked = idle_from[client] + 1 + rng.below(20);
        let effective = invoked + 1 + rng.below(50);
        let returned = effective + 1 + rng.below(50);
        let effect = if rng.below(2) == 0 { write(number + 1) } else { RegisterEffect::Read(None) };
        let is_unknown = matches!(effect, RegisterEffect::Write(_)) && rng.chance(unknown_ppm);
        idle_from[client] = returned;
        let returned = if is_unknown { NO_RESPONSE } else { returned * calls + number };
        let unique_time = |time: u64| time * calls + number;
        let client = client as ClientId;
        steps.push((unique_time(effective), step(client, effect, unique_time(invoked), returned)));
    }
    steps.sort_unstable_by_key(|(effective, _)| *effective);
    let mut register = None;
    for (_, step) in &mut steps {
        match &mut step.effect {
            RegisterEffect::Read(found) => *found = register,
            RegisterEffect::Write(value) => register = *value,
            _ => unreachable!("history has only reads and writes"),
        }
    }
    steps.into_iter().map(|(_, step)| step).collect()
}

#[test]
fn large_history_stays_within_visit_limit() {
    for seed in 0..5 {
        let steps = relevant_steps(&history(seed, 2000, 8, 5_000));
        assert_eq!(search(&steps, 200_000), SearchOutcome::Linearizable, "seed {seed}");
        let mut broken = steps.clone();
        let last =
            broken.iter().rposition(|step| matches!(step.effect, RegisterEffect::Read(Some(_))));
        broken[last.expect("there are reads")].effect = read(1);
        assert!(
            matches!(search(&broken, 20_000_000), SearchOutcome::Violation { .. }),
            "seed {seed}"
        );
    }
}
