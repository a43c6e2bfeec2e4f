//! Random sagas, with a crash at any moment, and requests that are lost, late, doubled and refused.

use synod_saga::{Ask, Decision, Input, Outcome, Stage, State, Step, Way};

use crate::world::{World, pivot, step};

/// SplitMix64: the same numbers for a seed, for ever.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % sides
    }

    fn pick(&mut self, len: usize) -> usize {
        usize::try_from(self.roll(len as u64)).expect("less than a length")
    }
}

fn steps(dice: &mut Dice) -> Vec<Step> {
    let (count, pivot_at) = (1 + dice.pick(5), dice.pick(8));
    let one = |number: usize| {
        let all: Vec<_> = (0..number).collect();
        if number == pivot_at {
            return pivot(&all);
        }
        let after = all.into_iter().filter(|before| *before == pivot_at || dice.roll(2) == 0);
        let mut step = step(&after.collect::<Vec<_>>());
        if number > pivot_at {
            step.after.push(pivot_at);
            step.can_undo = false;
        }
        step
    };
    (0..count).map(one).collect()
}

/// What services answer, and what they are still to hear.
fn run(seed: u64) {
    let mut dice = Dice(seed);
    let mut world = World::new(steps(&mut dice));
    // Requests whose sender waits no longer. They may arrive at any time.
    let mut late: Vec<Ask> = Vec::new();
    let mut refuses = dice.roll(3) == 0;
    for turn in 0..2000 {
        let is_calm = turn > 200;
        if matches!(world.saga.state(), State::Done | State::Undone) {
            break;
        }
        match dice.roll(10) {
            0 if !is_calm => {
                late.append(&mut world.asked.clone());
                let input = world.asked.first().map(|ask| {
                    let Ask { step, way, .. } = *ask;
                    let outcome = world.accounts[step].take(way);
                    Input::Answered { step, way, outcome }
                });
                world.crash(input.filter(|_| dice.roll(2) == 0));
            }
            1 if !late.is_empty() => {
                let Ask { step, way, .. } = late.swap_remove(dice.pick(late.len()));
                serve(&mut world, step, way);
            }
            2 if !is_calm && !world.asked.is_empty() => {
                let ask = world.asked[dice.pick(world.asked.len())];
                late.push(ask);
                world.answer(ask, Outcome::Unknown { retry_after: None });
            }
            3 if !is_calm && !world.asked.is_empty() => {
                let ask = world.asked[dice.pick(world.asked.len())];
                world.answer(ask, Outcome::Away);
            }
            // The operator checks that the service did not do the pivot.
            _ if world.saga.unconfirmed_refusal().is_some() => world.decide(Decision::Undo),
            _ if world.asked.is_empty() => world.sleep(),
            _ => {
                let Ask { step, way, .. } = world.asked[dice.pick(world.asked.len())];
                let is_past = world.plan.pivot().is_some_and(|pivot| pivot < step);
                let is_fresh = world.accounts[step] == Default::default();
                if refuses && way == Way::Do && is_fresh && !is_past && dice.roll(4) == 0 {
                    refuses = false;
                    let refused = world.asked.iter().copied().find(|ask| ask.step == step);
                    world.accounts[step].is_undone = true;
                    world.answer(refused.expect("it was asked"), Outcome::Refused);
                    continue;
                }
                let outcome = serve(&mut world, step, way);
                if dice.roll(4) == 0 {
                    serve(&mut world, step, way);
                }
                let ask = world.asked.iter().copied().find(|ask| ask.step == step);
                world.answer(ask.expect("it was asked"), outcome);
            }
        }
    }
    for Ask { step, way, .. } in late {
        serve(&mut world, step, way);
    }
    let state = world.saga.state();
    assert!(matches!(state, State::Done | State::Undone), "seed {seed}: {:?}", world.saga);
    assert!(world.is_balanced(), "seed {seed}: {:?} {:?}", world.accounts, world.saga);
    assert!(world.accounts.iter().all(|account| account.changes <= 2), "seed {seed}");
}

/// A service takes a request, and what it stands upon is there.
fn serve(world: &mut World, step: usize, way: Way) -> Outcome {
    let before = world.accounts[step];
    let outcome = world.accounts[step].take(way);
    if before.is_done && way == Way::Undo {
        let users =
            world.plan.steps.iter().enumerate().filter(|(_, one)| one.after.contains(&step));
        let mut in_use = users.filter(|(user, _)| world.accounts[*user].is_done);
        assert_eq!(in_use.next(), None, "step {step} is undone below another one");
    }
    outcome
}

#[test]
fn all_steps_take_effect_or_none_whatever_happens() {
    (0..30_000).for_each(run);
}

#[test]
fn the_dice_reach_every_stage() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..300 {
        let mut dice = Dice(seed);
        let mut world = World::new(steps(&mut dice));
        for _ in 0..40 {
            seen.extend(world.stages().into_iter().map(|stage| format!("{stage:?}")));
            let Some(ask) = world.asked.first().copied() else { break };
            let outcomes = [Outcome::Away, Outcome::Done, Outcome::Refused, Outcome::Done];
            world.answer(ask, outcomes[dice.pick(4)]);
            seen.extend(world.stages().into_iter().map(|stage| format!("{stage:?}")));
            if world.asked.is_empty() && world.saga.next_timeout().is_some() {
                world.sleep();
            }
        }
    }
    assert!(seen.len() >= 6, "{seen:?}");
    assert!(seen.contains(&format!("{:?}", Stage::Ready)));
}
