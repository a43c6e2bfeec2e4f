//! A node that loads the servers like a worker, but starts no process and compiles no routes.
//!
//! It has its own certificate, TLS connection, lease and watch on the keyspace `synod`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use synod_controller::RangeWatcher;
use synod_datadir::DataDir;
use synod_enroll::NodeStore;
use synod_jobs::{StatusUpdate, StatusWriter, keys};
use synod_nodes::{NodeAddress, NodeRole};
use synod_peers::{NodeIdentity, NodeSettings};
use synod_placement::{Bindings, Desired, Instance, InstanceStatus, Node, Phase};
use synod_registry::{
    InstanceHealth, NODE_LEASE_TTL, NodeLease, RegisteredPort, Registration, Registry,
};
use synod_spec::Protocol;
use synod_store::{KeyRange, KeyValue, LeaseId, SYNOD, Store};
use synod_sys::clock::now_ms;
use synod_task::{TaskKind, Tasks};
use tokio::net::TcpSocket;
use tokio::sync::watch;

const TASK: TaskKind = TaskKind::transient("hollow-node");

#[derive(Default)]
pub(crate) struct Observations {
    pub(crate) last_placement: Option<Instant>,
    /// The times from the start of a registration until the last node had it.
    pub(crate) delays: Vec<Duration>,
    /// The start of each registration, and the number of nodes that lack it, by instance.
    in_flight: BTreeMap<Vec<u8>, (Instant, usize)>,
}

impl Observations {
    /// Returns whether the registration has now reached every node.
    fn on_arrival(&mut self, registration: &KeyValue) -> bool {
        let id = registration.key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let Some((started, missing @ 1..)) = self.in_flight.get_mut(id) else { return false };
        *missing -= 1;
        self.delays.extend((*missing == 0).then(|| started.elapsed()));
        *missing == 0
    }
}

pub(crate) struct HollowNode {
    name: String,
    store: Arc<dyn Store>,
    lease: NodeLease,
    first_lease: LeaseId,
    first_instance: OnceLock<Instance>,
    node_count: usize,
    observations: watch::Sender<Observations>,
    /// Reserves the node's ports, which refuse connections.
    _sockets: [TcpSocket; 2],
    port: u16,
}

impl HollowNode {
    pub(crate) async fn join(
        name: &str,
        token: &str,
        node_count: usize,
        observations: &watch::Sender<Observations>,
        tasks: &Tasks,
    ) -> Result<Arc<Self>> {
        let ((api, api_port), (tunnel, tunnel_port)) = (reserve_port()?, reserve_port()?);
        let address =
            NodeAddress { host: "127.0.0.1".into(), api_port, tunnel_port, peer_port: None };
        let store = connect(name, address, token, tasks).await?;
        let lease = NodeLease::grant(store.clone(), NODE_LEASE_TTL).await?;
        // Report the same release and architecture as the first server.
        let server =
            synod_controller::list(&*store, SYNOD, &[KeyRange::key(keys::node("s1"))]).await?;
        let server: Node = keys::decode(server.kvs.first().context("s1 is not live")?)?;
        let record = Node { name: name.into(), ..server };
        StatusWriter::new(store.clone()).write_node(lease.id(), &record).await?;
        let node = Arc::new(Self {
            name: name.into(),
            store,
            first_lease: lease.id(),
            lease,
            first_instance: OnceLock::new(),
            node_count,
            observations: observations.clone(),
            _sockets: [api, tunnel],
            port: api_port,
        });
        let renewed = Arc::clone(&node);
        tasks.spawn(TASK, async move { renewed.lease.keep_alive().await });
        tasks.spawn(TASK, Arc::clone(&node).follow(tasks.clone()));
        Ok(node)
    }

    pub(crate) fn has_lost_lease(&self) -> bool {
        self.lease.id() != self.first_lease
    }

    pub(crate) fn has_instance(&self) -> bool {
        self.first_instance.get().is_some()
    }

    pub(crate) async fn register_again(&self) -> Result<()> {
        self.register(self.first_instance.get().context("the node has no instance")?).await
    }

    async fn follow(self: Arc<Self>, tasks: Tasks) {
        let mut watcher = RangeWatcher::new(self.store.clone(), SYNOD, [KeyRange::all()]);
        let (own, mut started) = (format!(r#""node":"{}""#, self.name), BTreeSet::new());
        loop {
            let update = watcher.next().await;
            let under = |prefix: &'static str| {
                update
                    .changes()
                    .map(|(_, kv)| kv)
                    .filter(move |kv| kv.key.starts_with(prefix.as_bytes()))
            };
            let placed: Vec<_> = under(keys::INSTANCES)
                .filter(|kv| str::from_utf8(&kv.value).is_ok_and(|json| json.contains(&own)))
                .filter_map(|kv| keys::decode::<Instance>(kv).ok())
                .filter(|new| new.desired == Desired::Run && started.insert(new.id.clone()))
                .collect();
            self.observations.send_if_modified(|seen| {
                under("registry/").fold(false, |any, kv| seen.on_arrival(kv) | any)
            });
            if let Some(first) = placed.first() {
                self.first_instance.get_or_init(|| first.clone());
                self.observations.send_modify(|seen| seen.last_placement = Some(Instant::now()));
                let node = Arc::clone(&self);
                tasks.spawn(TASK, async move {
                    if let Err(error) = node.start(&placed).await {
                        eprintln!("{} failed to report its instances: {error:#}", node.name);
                    }
                });
            }
        }
    }

    async fn start(&self, instances: &[Instance]) -> Result<()> {
        try_join_all(instances.iter().map(|instance| self.register(instance))).await?;
        let statuses: Vec<_> =
            instances.iter().map(|instance| ready(instance, self.port)).collect();
        Ok(StatusWriter::new(self.store.clone()).write(&statuses).await?)
    }

    async fn register(&self, instance: &Instance) -> Result<()> {
        let port = RegisteredPort { number: self.port, protocol: Protocol::Http };
        let registration = Registration {
            app: instance.app.clone(),
            service: instance.service.clone(),
            instance: instance.id.clone(),
            node: self.name.clone(),
            version: instance.version.clone(),
            address: Ipv4Addr::LOCALHOST.into(),
            ports: [("http".into(), port)].into(),
            health: InstanceHealth::Passing,
            since_ms: now_ms(),
        };
        self.observations.send_modify(|seen| {
            seen.in_flight.insert(instance.id.clone().into(), (Instant::now(), self.node_count));
        });
        Registry::new(self.store.clone()).register(self.lease.id(), &registration).await?;
        Ok(())
    }
}

fn reserve_port() -> Result<(TcpSocket, u16)> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let port = socket.local_addr()?.port();
    Ok((socket, port))
}

async fn connect(
    name: &str,
    address: NodeAddress,
    token: &str,
    tasks: &Tasks,
) -> Result<Arc<dyn Store>> {
    let data_dir = DataDir::resolve(Some(std::path::absolute(name)?))?;
    data_dir.create()?;
    let settings = NodeSettings {
        name: name.into(),
        id: String::new(),
        role: NodeRole::Worker,
        address,
        listen: Ipv4Addr::LOCALHOST.into(),
        servers: Vec::new(),
    };
    let token = token.parse().map_err(anyhow::Error::msg)?;
    synod_enroll::join::enroll(&data_dir, &token, settings, false).await?;
    let identity = NodeIdentity::load(data_dir.path())?.context("the join saved no identity")?;
    Ok(Arc::new(NodeStore::open(&data_dir, identity, tasks).await?.store))
}

fn ready(instance: &Instance, port: u16) -> StatusUpdate {
    let status = InstanceStatus {
        id: instance.id.clone(),
        phase: Phase::Running,
        ready: true,
        address: None,
        standby_address: None,
        reason: None,
        pid: None,
        pod: None,
        ports: [("http".into(), port)].into(),
        started_ms: Some(now_ms()),
        ready_ms: Some(now_ms()),
        files_unchanged: false,
        bindings: Bindings::default(),
        reload_error: None,
        failed_bindings: Bindings::default(),
        has_private_ports: false,
        unenforced_limits: Vec::new(),
        exit: None,
    };
    StatusUpdate { app: instance.app.clone(), status }
}
