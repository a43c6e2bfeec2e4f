use std::time::Duration;

use super::*;

fn params() -> NetworkParams {
    NetworkParams {
        delay_min_us: 100,
        delay_mean_us: 50,
        loss_ppm: 0,
        duplicate_ppm: 0,
        replay_ppm: 0,
        corrupt_ppm: 0,
        chunk_damage_ppm: 0,
        zones: Vec::new(),
        client_zones: Vec::new(),
        zone_delay_us: Vec::new(),
    }
}

fn network(params: NetworkParams, message_faults: &[ScriptedMessageFault]) -> SimNetwork {
    SimNetwork::new(KeyedRngs::new(1), params, message_faults, 5, 2)
}

fn us(us: u64) -> Time {
    Time::ZERO + Duration::from_micros(us)
}

fn arrivals(delivery: &DeliveryPlan) -> Vec<u64> {
    delivery.arrivals.iter().collect()
}

#[test]
fn delivery_depends_only_on_message_key() {
    let params = NetworkParams { loss_ppm: 300_000, duplicate_ppm: 300_000, ..params() };
    let mut alone = network(params.clone(), &[]);
    let alone: Vec<_> = (0..50).map(|_| arrivals(&alone.send(Time::ZERO, 1, 2, false))).collect();
    let mut busy = network(params, &[]);
    let busy: Vec<_> = (0..50)
        .map(|_| {
            busy.send(Time::ZERO, 1, 3, false);
            busy.send(Time::ZERO, 2, 1, false);
            arrivals(&busy.send(us(7), 1, 2, false))
        })
        .collect();
    assert_eq!(alone, busy);
    assert!(alone.iter().any(Vec::is_empty) && alone.iter().any(|all| all.len() == 2));
}

#[test]
fn streams_are_not_duplicated() {
    let params = NetworkParams { duplicate_ppm: 1_000_000, replay_ppm: 1_000_000, ..params() };
    let mut network = network(params, &[]);
    assert_eq!(arrivals(&network.send(Time::ZERO, FIRST_CLIENT, 1, true)).len(), 1);
    let repeated = arrivals(&network.send(Time::ZERO, FIRST_CLIENT, 1, false));
    assert_eq!(repeated.len(), 3);
    assert!(repeated[2] > repeated[0]);
}

#[test]
fn scripted_fault_overrides_loss_and_cuts() {
    let message = MessageKey { from: 1, to: 2, number: 1 };
    let fault = MessageFault::Arrives { after_us: vec![5, 6, 7, 8] };
    let params = NetworkParams { loss_ppm: 1_000_000, ..params() };
    let mut network = network(params, &[ScriptedMessageFault { message, fault }]);
    network.set_link(1, 2, LinkState::Cut, us(1000));
    assert!(arrivals(&network.send(Time::ZERO, 1, 2, false)).is_empty());
    assert_eq!(arrivals(&network.send(Time::ZERO, 1, 2, false)), [5, 6, 7, 8]);
    assert!(arrivals(&network.send(Time::ZERO, 1, 2, false)).is_empty());
}

#[test]
fn link_faults_are_directional_and_expire() {
    let mut network = network(NetworkParams { delay_mean_us: 0, ..params() }, &[]);
    network.set_link(1, 2, LinkState::Cut, us(1000));
    network.set_link(2, 3, LinkState::Clogged, us(1000));
    network.set_link(3, 1, LinkState::Slow { by_us: 33 }, us(1000));
    assert!(arrivals(&network.send(us(999), 1, 2, false)).is_empty());
    assert_eq!(arrivals(&network.send(us(999), 2, 1, false)), [100]);
    assert_eq!(arrivals(&network.send(us(1000), 1, 2, false)), [100]);
    assert_eq!(arrivals(&network.send(us(400), 2, 3, false)), [700]);
    assert_eq!(arrivals(&network.send(us(400), 3, 1, false)), [133]);
    network.heal();
    assert_eq!(arrivals(&network.send(us(400), 3, 1, false)), [100]);
    network.sever(3, 1);
    assert_eq!(arrivals(&network.send(us(400), 1, 3, false)), [100]);
    assert!(arrivals(&network.send(us(400), 3, 1, false)).is_empty());
}

#[test]
fn partition_separates_members_but_not_clients() {
    let mut network = network(params(), &[]);
    network.partition(&[vec![1, 2], vec![3]], us(50));
    let mut reaches =
        |from, to, at| !network.send(us(at), from, to, false).arrivals.inline.eq(&[0; 3]);
    assert!(reaches(1, 2, 0) && reaches(4, 5, 0));
    assert!(!reaches(1, 3, 0) && !reaches(3, 4, 0) && !reaches(5, 2, 49));
    assert!(reaches(1, 3, 50));
    assert!(reaches(FIRST_CLIENT, 1, 0) && reaches(3, FIRST_CLIENT + 1, 0));
}

#[test]
fn zones_add_latency() {
    let zones = NetworkParams {
        delay_mean_us: 0,
        zones: vec![0, 1, 1],
        client_zones: vec![1],
        zone_delay_us: vec![vec![0, 500], vec![700, 0]],
        ..params()
    };
    let mut network = network(zones, &[]);
    assert_eq!(arrivals(&network.send(Time::ZERO, 1, 2, false)), [600]);
    assert_eq!(arrivals(&network.send(Time::ZERO, 2, 1, false)), [800]);
    assert_eq!(arrivals(&network.send(Time::ZERO, 2, 3, false)), [100]);
    assert_eq!(arrivals(&network.send(Time::ZERO, 4, 1, false)), [100]);
    assert_eq!(arrivals(&network.send(Time::ZERO, FIRST_CLIENT, 1, false)), [800]);
    assert_eq!(arrivals(&network.send(Time::ZERO, FIRST_CLIENT + 1, 1, false)), [100]);
}
