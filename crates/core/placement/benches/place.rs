//! Placements per second on one core, in a cluster of 5,000 nodes.

use std::collections::BTreeMap;

use divan::Bencher;
use divan::counter::ItemsCount;
use synod_placement::{Capacity, Cluster, ClusterNode, Demand, Placer, Reservation};
use synod_spec::Placement;

const NODES: usize = 5_000;
const PLACEMENTS: usize = 10_000;

fn main() {
    divan::main();
}

fn node(index: usize) -> ClusterNode {
    let labels = [("zone", index % 5), ("rack", index % 50), ("pool", index % 2)];
    ClusterNode {
        name: format!("node-{index}"),
        is_cordoned: index % 100 == 1,
        labels: BTreeMap::from(labels.map(|(name, value)| (name.into(), value.to_string()))),
        architecture: Some(if index % 10 == 3 { "arm64" } else { "amd64" }.into()),
        capacity: Capacity { instances: 1_000, cpu_millis: 8_000, memory: 32 << 30 },
        ..ClusterNode::default()
    }
}

/// Places services of `instances` each. Every placement considers all nodes.
#[divan::bench(args = [1, 10, 1000], sample_count = 5, sample_size = 1)]
fn place(bencher: Bencher<'_, '_>, instances: usize) {
    let demand = Demand {
        place: Placement {
            require: vec!["pool=1".into()],
            architecture: Some("amd64".into()),
            ..Placement::default()
        },
        reservation: Reservation { cpu_millis: 500, memory: 1 << 30, ports: Vec::new() },
        is_meshed: false,
    };
    let empty = || Cluster::new((0..NODES).map(node).collect());
    bencher.counter(ItemsCount::new(PLACEMENTS)).with_inputs(empty).bench_local_refs(|cluster| {
        for _ in 0..PLACEMENTS / instances {
            let mut placer = Placer::new(cluster, &demand, &[]);
            let place = |_| placer.place(&demand).expect("the cluster has room").to_owned();
            for node in (0..instances).map(place).collect::<Vec<_>>() {
                cluster.reserve(&node, &demand.reservation, true);
            }
        }
    });
}
