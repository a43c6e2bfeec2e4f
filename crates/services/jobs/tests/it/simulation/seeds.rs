//! Random faults and operations, after which the cluster must converge.
//!
//! `SYNOD_PLACEMENT_SEEDS=100..5000` selects other seeds.

use std::collections::BTreeSet;

use synod_base::Xoshiro256;
use synod_nodes::Scheduling;
use synod_placement::ServiceState;
use synod_spec::{NeedCondition, Service};

use super::{GIB, Simulation, daemon, sized, with_data};
use crate::cluster::{literal, needs, task};

const ZONES: &str = "aabbcc";

#[test]
fn invariants_hold_under_random_faults() {
    let seeds = std::env::var("SYNOD_PLACEMENT_SEEDS").unwrap_or_else(|_| "0..15".into());
    let (first, end) = seeds.split_once("..").expect("a range of seeds");
    let mut moves = 0;
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        let result = runtime.block_on(runtime.spawn(run(seed)));
        moves += result.unwrap_or_else(|_| panic!("seed {seed} failed"));
    }
    assert!(moves > 0, "no seed moved an instance");
}

/// The services fit on six nodes, but not on three.
fn services() -> Vec<Service> {
    let mut edge = sized("edge", 3, 1);
    edge.ports[0].number = Some(443);
    let mut worker = Service { ports: Vec::new(), ..sized("worker", 4, 1) };
    worker.resources.cpu_millis = Some(1_500);
    let db = needs(with_data(sized("db", 2, 3)), &[("migrate", NeedCondition::Done)]);
    let api = needs(sized("api", 5, 2), &[("db", NeedCondition::Ready)]);
    vec![api, edge, worker, db, daemon("shipper"), with_data(task("migrate"))]
}

/// Returns the number of moves.
async fn run(seed: u64) -> u32 {
    let (mut rng, mut services) = (Xoshiro256::new(seed), services());
    let mut sim = Simulation::start(ZONES).await;
    sim.apply(&services).await;
    sim.run(5).await;
    for _ in 0..40 {
        disturb(&mut sim, &mut services, &mut rng).await;
        let longest = if rng.below(3) == 0 { 40 } else { 4 };
        sim.run(rng.below(longest)).await;
    }
    for name in sim.machines.keys().cloned().collect::<Vec<_>>() {
        let machine = sim.machine(&name);
        (machine.is_connected, machine.delay_ms) = (true, 0);
        sim.edit_node(&name, |node| node.scheduling = Scheduling::Active).await;
    }
    sim.run(150).await;
    check_converged(&mut sim, &services).await;
    sim.oracle.moves
}

async fn disturb(sim: &mut Simulation, services: &mut [Service], rng: &mut Xoshiro256) {
    let name = &format!("n{}", rng.below(ZONES.len() as u64));
    match rng.below(18) {
        0 => sim.machine(name).kill(),
        1 => sim.machine(name).is_connected = false,
        2..=5 => sim.machine(name).is_connected = true,
        6 => sim.machine(name).delay_ms = rng.below(8_000),
        7 => sim.machine(name).clock_skew_ms = rng.below(200_000) as i64 - 100_000,
        8 => sim.machine(name).processes.retain(|_| rng.below(2) == 0),
        9 => sim.edit_node(name, |node| node.scheduling = Scheduling::Cordoned).await,
        10 | 11 => sim.edit_node(name, |node| node.scheduling = Scheduling::Draining).await,
        12..=14 => sim.edit_node(name, |node| node.scheduling = Scheduling::Active).await,
        15 => sim.kill_leader(),
        16 => {
            services[0].instances = 2 + rng.below(5) as u32;
            services[0].resources.memory = Some((1 + rng.below(2)) * GIB);
            sim.apply(services).await;
        }
        _ => {
            services[rng.below(6) as usize].run.push(literal("--next"));
            sim.apply(services).await;
        }
    }
}

async fn check_converged(sim: &mut Simulation, services: &[Service]) {
    for service in services {
        let summary = sim.summary(&service.name).await;
        assert!(matches!(summary.state, ServiceState::Ready | ServiceState::Done), "{summary:?}");
        assert_eq!(sim.nodes_of(&service.name).len(), summary.desired as usize, "{summary:?}");
    }
    assert!(sim.nodes_of("shipper").iter().eq(sim.machines.keys()), "one daemon per node");
    for (name, machine) in &sim.machines {
        let assigned: BTreeSet<_> = sim.oracle.occupants(name).map(|i| i.id.clone()).collect();
        assert_eq!(machine.processes, assigned);
    }
    let revision = sim.oracle.revision;
    sim.run(70).await;
    assert_eq!(sim.oracle.revision, revision, "the control loop keeps writing");
}
