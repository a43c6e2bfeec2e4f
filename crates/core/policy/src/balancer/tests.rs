use proptest::prelude::*;

use super::AttemptOutcome::{Failure, Success, Unknown};
use super::*;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn addresses(count: u16) -> Vec<SocketAddr> {
    (0..count).map(|port| SocketAddr::from(([127, 0, 0, 1], port))).collect()
}

fn breaker(failures: u32, max_ejected_percent: u32, all: &[SocketAddr]) -> HealthBalancer {
    let breaker = Some(Breaker { failures, eject: ms(10), max_ejected_percent });
    let mut balancer = HealthBalancer::new(&Resilience { breaker, ..Resilience::default() });
    balancer.set_endpoints(all, ms(0));
    balancer
}

#[derive(Clone, Default)]
struct ModelEndpoint {
    outcomes: Vec<AttemptOutcome>,
    ejections: usize,
    ejected_until: Option<u64>,
    healthy_since: u64,
}

proptest! {
    #[test]
    fn ejection_matches_a_model(
        (percent, cap) in prop::sample::select(vec![(0, 0), (10, 1), (70, 2), (100, 3)]),
        steps in prop::collection::vec(
            (0_u64..12, 0_usize..3, prop::sample::select(vec![Failure, Failure, Success, Unknown])),
            0..300,
        ),
    ) {
        let (all, mut now) = (addresses(3), 0);
        let mut balancer = breaker(2, percent, &all);
        let mut model = vec![ModelEndpoint::default(); 3];
        for (delay, index, outcome) in steps {
            now += delay;
            // An endpoint that comes and goes must not affect the others.
            balancer.set_endpoints(&addresses(4), ms(now));
            balancer.set_endpoints(&all, ms(now));
            let ejected = model.iter().filter(|it| it.ejected_until.is_some()).count();
            let it = &mut model[index];
            let ticket = balancer.pick(&all[index..=index], &[], ms(now), 0);
            prop_assert_eq!(ticket.is_some(), it.ejected_until <= Some(now));
            let Some(ticket) = ticket else { continue };
            it.outcomes.extend((outcome != Unknown).then_some(outcome));
            let is_probe = it.ejected_until.is_some();
            let ejects = outcome == Failure
                && it.outcomes.ends_with(&[Failure; 2])
                && (is_probe || ejected < cap);
            prop_assert_eq!(balancer.finish(&ticket, outcome, ms(1), ms(now)), ejects);
            if ejects {
                if !is_probe && now - it.healthy_since >= 80 {
                    it.ejections = 0;
                }
                it.ejected_until = Some(now + [10, 20, 40, 80][it.ejections.min(3)]);
                it.ejections += 1;
            } else if is_probe && outcome == Success {
                (it.ejected_until, it.healthy_since) = (None, now);
            }
        }
    }
}

#[test]
fn only_a_single_probe_readmits() {
    let all = addresses(1);
    let mut balancer = breaker(1, 100, &all);
    let [first, late] = [0, 0].map(|_| balancer.pick(&all, &[], ms(0), 0).unwrap());
    assert!(balancer.finish(&first, Failure, ms(0), ms(0)));
    balancer.finish(&late, Success, ms(1), ms(1));
    let picks = [9, 10, 19, 20].map(|now| balancer.pick(&all, &[], ms(now), 0).is_some());
    assert_eq!(picks, [false, true, false, true]);
}

#[test]
fn cap_holds_when_healthy_endpoints_leave() {
    let all = addresses(2);
    let mut balancer = breaker(1, 50, &all);
    let ticket = balancer.pick(&all[..1], &[], ms(0), 0).unwrap();
    assert!(balancer.finish(&ticket, Failure, ms(0), ms(0)));
    balancer.set_endpoints(&all[..1], ms(0));
    assert!(balancer.pick(&all[..1], &[], ms(0), 0).is_some());
}

#[test]
fn retries_visit_each_endpoint_before_any_twice() {
    let all = addresses(3);
    let (mut balancer, mut tried) = (breaker(1, 50, &all), Vec::new());
    for _ in 0..6 {
        tried.push(all[balancer.pick(&all, &tried, ms(0), 0).unwrap().index]);
    }
    assert!(tried.chunks(3).all(|round| all.iter().all(|address| round.contains(address))));
}

/// Simulates a request every `interval` ms to a healthy endpoint that takes 100 ms and to another
/// one. Returns the other's percentage of the second half of the requests.
fn share(interval: u64, other: impl Fn(u64) -> (u64, AttemptOutcome)) -> usize {
    let settings = Resilience { balance: Some(Balance::Latency), ..Resilience::default() };
    let (all, mut balancer) = (addresses(2), HealthBalancer::new(&settings));
    let (mut pending, mut count) = (Vec::<(u64, _, _, _)>::new(), 0);
    for n in 0..4000_u64 {
        let now = n * interval;
        balancer.set_endpoints(&all, ms(now));
        for (end, ticket, outcome, latency) in pending.extract_if(.., |(end, ..)| *end <= now) {
            balancer.finish(&ticket, outcome, ms(latency), ms(end));
        }
        let ticket =
            balancer.pick(&all, &[], ms(now), n.wrapping_mul(0x9e37_79b9_7f4a_7c15)).unwrap();
        let (latency, outcome) = if ticket.index == 0 { (100, Success) } else { other(n) };
        count += usize::from(n >= 2000) * ticket.index;
        pending.push((now + latency, ticket, outcome, latency));
    }
    count / 20
}

#[test]
fn traffic_avoids_slow_and_failing_endpoints_until_they_recover() {
    for interval in [1, 50, 1500] {
        assert!((40..=60).contains(&share(interval, |_| (100, Success))), "equal, {interval}");
        assert!(share(interval, |_| (1000, Success)) <= 15, "slow, {interval}");
        assert!(share(interval, |_| (1, Failure)) <= 20, "failing, {interval}");
        assert_eq!(share(interval, |_| (1 << 40, Success)), 0, "hanging, {interval}");
    }
    assert!(share(50, |n| if n < 500 { (1, Failure) } else { (100, Success) }) >= 40);
}

#[test]
fn higher_rank_is_used_only_after_a_failure() {
    let (all, now) = (addresses(2), Duration::ZERO);
    let mut balancer = breaker(1, 50, &all);
    let mut pick = |tried| balancer.pick_ranked(&all, &[1, 0], tried, now, 0).unwrap();
    let first = pick(&[]);
    assert_eq!([first.index, pick(&[]).index, pick(&all[1..]).index], [1, 1, 0]);
    assert!(balancer.finish(&first, AttemptOutcome::Failure, now, now));
    assert_eq!(balancer.pick_ranked(&all, &[1, 0], &[], now, 0).unwrap().index, 0);
}
