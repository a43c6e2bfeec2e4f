//! A deterministic simulator of a cluster. It runs the real control loop on an in-memory store and
//! a paused clock, with nodes that are slow, lost and returning.

mod machine;
mod oracle;
mod scenarios;
mod seeds;

use std::collections::BTreeMap;
use std::time::Duration;

use synod_controller::{RangeWatcher, VersionedRecord};
use synod_jobs::keys;
use synod_nodes::NodeRecord;
use synod_placement::{Desired, JobSummary};
use synod_spec::Service;
use synod_store::{DeleteRange, KeyRange, Op, Put, SYNOD, Store, Txn};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{JobsCluster, app, literal, service};
use machine::Machine;
use oracle::Oracle;

const APP: &str = "shop";
const GIB: u64 = 1 << 30;
const TICK: Duration = Duration::from_millis(500);

struct Simulation {
    cluster: JobsCluster,
    machines: BTreeMap<String, Machine>,
    oracle: Oracle,
    watcher: RangeWatcher,
    leader: (oneshot::Sender<()>, JoinHandle<()>),
}

impl Simulation {
    /// Starts one node for each letter of `zones`. Their names are `n0`, `n1` and so on.
    async fn start(zones: &str) -> Self {
        let cluster = JobsCluster::new();
        let watcher = RangeWatcher::new(cluster.store.clone(), SYNOD, [KeyRange::all()]);
        let leader = cluster.start_loop("first");
        let mut this =
            Self { cluster, machines: BTreeMap::new(), oracle: Oracle::default(), watcher, leader };
        for (index, zone) in zones.chars().enumerate() {
            this.join(&format!("n{index}"), zone).await;
        }
        this.run(1).await;
        this
    }

    async fn join(&mut self, name: &str, zone: char) {
        self.machines.insert(name.to_owned(), Machine::new(name, zone));
        self.edit_node(name, |_| {}).await;
    }

    fn machine(&mut self, name: &str) -> &mut Machine {
        self.machines.get_mut(name).unwrap()
    }

    async fn edit_node(&mut self, name: &str, edit: impl FnOnce(&mut NodeRecord)) {
        let record = &mut self.machine(name).record;
        edit(record);
        let put = Put::new(SYNOD, NodeRecord::key(name), record.encode());
        self.write(vec![Op::Put(put)]).await;
    }

    /// Kills the control loop. Its successor waits for the lease to expire.
    fn kill_leader(&mut self) {
        self.leader.1.abort();
        self.leader = self.cluster.start_loop(&self.cluster.now_ms().to_string());
    }

    async fn apply(&mut self, services: &[Service]) {
        self.cluster.jobs.apply(&app(APP, services.to_vec())).await.unwrap();
        self.observe().await;
    }

    /// Advances the paused clock.
    async fn run(&mut self, seconds: u64) {
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            sleep(TICK).await;
            self.observe().await;
            for name in self.machines.keys().cloned().collect::<Vec<_>>() {
                let machine = self.machines.get_mut(&name).unwrap();
                let ops = machine.step(&mut self.oracle, self.cluster.now_ms());
                self.write(ops).await;
            }
        }
    }

    async fn write(&mut self, ops: Vec<Op>) {
        if !ops.is_empty() {
            self.cluster.store.txn(Txn::new(ops)).await.unwrap();
            self.observe().await;
        }
    }

    /// Checks each revision until the control loop is idle, which is when the paused clock moves.
    async fn observe(&mut self) {
        while let Ok(update) = timeout(Duration::from_millis(1), self.watcher.try_next()).await {
            self.oracle.apply(&update.unwrap());
        }
    }

    /// Returns the sorted nodes of the service's instances that should run.
    fn nodes_of(&self, service: &str) -> Vec<String> {
        let wanted = self.oracle.instances.values().filter(|i| i.desired == Desired::Run);
        let mut nodes: Vec<_> =
            wanted.filter(|i| i.service == service).filter_map(|i| i.node.clone()).collect();
        nodes.sort();
        nodes
    }

    async fn summary(&self, service: &str) -> JobSummary {
        let status = self.cluster.wait_until(APP, |_| true).await;
        status.services.into_iter().find(|status| status.name == service).unwrap().summary
    }

    async fn reason(&self, service: &str) -> String {
        self.summary(service).await.reason.unwrap_or_default()
    }
}

fn delete(key: String) -> Op {
    Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)))
}

fn put(key: String, value: &impl synod_jobs::format::StoredValue) -> Op {
    let value = keys::encode(&key, value).unwrap();
    Op::Put(Put::new(SYNOD, key, value))
}

fn sized(name: &str, instances: u32, gibibytes: u64) -> Service {
    let mut service = Service { instances, ..service(name) };
    service.resources.memory = Some(gibibytes * GIB);
    service
}

fn with_data(service: Service) -> Service {
    let mut path = literal("/data/");
    path.segments.push(synod_spec::TemplateSegment::InstanceSlot);
    Service { data: Some(path), ..service }
}

fn daemon(name: &str) -> Service {
    let mut service = service(name);
    service.place.per_node = true;
    service
}
