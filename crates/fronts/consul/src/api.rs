//! Starts the services behind the API on a server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use synod_catalog::{Caller, Catalog, SERF_HEALTH};
use synod_checks::{AgentInfo, Checks};
use synod_consul_acl::{AclConfig, AclStore};
use synod_consul_kv::KvStore;
use synod_controller::StoreBackoff;
use synod_serve::ResponseBody;
use synod_store::{BoxFuture, Cluster, Error, KeyspaceId, Store};
use synod_task::{TaskKind, Tasks};

use crate::front::ConsulBackend;
use crate::leader::LeaderContact;
use crate::request::ConsulRequest;
use crate::response::ConsulResponse;
use crate::router;
use crate::state::{ConsulState, InFlight};

/// The name of the keyspace that holds all of the API's data.
pub const KEYSPACE: &str = "consul";

const READY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone, Debug)]
pub struct ConsulOptions {
    pub datacenter: String,
    /// `None` allows every request.
    pub acl: Option<AclConfig>,
    /// The agent that this process registers and runs checks as, if any.
    pub agent: Option<AgentInfo>,
}

/// A handle to the running API. A [`ConsulFront`](crate::ConsulFront) serves it on a listener.
#[derive(Clone)]
pub struct ConsulApi {
    state: Arc<ConsulState>,
    keyspace: KeyspaceId,
}

impl ConsulApi {
    /// Waits for a quorum, creates the keyspace if needed, and spawns the services under `tasks`.
    ///
    /// # Errors
    /// Fails if the store is etcd, runs PBFT or has stopped.
    #[must_use]
    pub fn start(
        store: Arc<dyn Store>,
        cluster: Arc<dyn Cluster>,
        options: ConsulOptions,
        tasks: &Tasks,
    ) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            if !store.capabilities().keyspaces || cluster.runs_pbft() {
                let feature = "Consul's API and DNS; use Synod's own store with Raft";
                return Err(Error::Unsupported { feature: feature.into() });
            }
            let keyspace = create_keyspace(&*store).await?;
            let catalog = Catalog::new(store.clone(), keyspace);
            let state = Arc::new(ConsulState {
                kv: KvStore::new(store.clone(), keyspace),
                checks: Checks::new(store.clone(), keyspace, catalog.clone()),
                acl: options.acl.map_or_else(AclStore::disabled, |config| {
                    AclStore::new(store, keyspace, config)
                }),
                catalog,
                cluster,
                leader: LeaderContact::default(),
                datacenter: options.datacenter,
                requests: InFlight::default(),
                blocked_queries: InFlight::default(),
                tasks: tasks.clone(),
            });
            spawn_services(&state);
            if let Some(agent) = options.agent {
                tasks.spawn_boxed(service("consul-checks"), state.checks.run(agent.clone()));
                wait_for_node(&state.catalog, &agent.node).await;
            }
            Ok(Self { state, keyspace })
        })
    }

    #[must_use]
    pub fn keyspace(&self) -> KeyspaceId {
        self.keyspace
    }

    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.state.catalog
    }

    #[must_use]
    pub fn datacenter(&self) -> &str {
        &self.state.datacenter
    }

    #[must_use]
    pub fn checks(&self) -> &Checks {
        &self.state.checks
    }

    #[must_use]
    pub fn acl(&self) -> &AclStore {
        &self.state.acl
    }

    /// Returns the number of queries that are waiting for a change.
    #[must_use]
    pub fn blocked_queries(&self) -> usize {
        self.state.blocked_queries.count()
    }
}

impl ConsulBackend for ConsulApi {
    fn handle(
        &self,
        request: Request<Bytes>,
        agent: Arc<AgentInfo>,
        caller: Caller,
    ) -> BoxFuture<'_, Response<ResponseBody>> {
        let mut parsed = ConsulRequest::parse(request, agent, caller);
        Box::pin(async move {
            let response = match &mut parsed {
                Ok(request) => router::handle(&self.state, request).await,
                Err(error) => Err(error.clone()),
            };
            response.unwrap_or_else(ConsulResponse::from).into_http()
        })
    }
}

/// The keyspace has no quota, because a full one could not record that an instance is failing.
async fn create_keyspace(store: &dyn Store) -> Result<KeyspaceId, Error> {
    let mut backoff = StoreBackoff::default();
    loop {
        match store.create_keyspace(KEYSPACE, 0).await {
            Err(Error::Busy | Error::Unknown { .. } | Error::Unreachable { .. }) => {
                backoff.wait().await;
            }
            result => return result,
        }
    }
}

/// A failed service stops the process, which would otherwise serve an outdated view.
const fn service(name: &'static str) -> TaskKind {
    TaskKind::long_running(name).critical()
}

fn spawn_services(state: &Arc<ConsulState>) {
    let (tasks, acl) = (&state.tasks, state.acl.clone());
    spawn_view(state, "consul-catalog", state.catalog.run());
    spawn_view(state, "consul-kv", state.kv.run());
    spawn_view(state, "consul-acl", Box::pin(async move { acl.run().await }));
    tasks.spawn_boxed(service("consul-catalog-maintenance"), state.catalog.run_maintenance());
    tasks.spawn_boxed(service("consul-kv-maintenance"), state.kv.run_maintenance(&state.catalog));
    tasks.spawn(service("consul-leader"), state.leader.clone().run(state.cluster.clone()));
}

/// Spawns a loop that requests wait for. During a shutdown, it runs until they have finished.
fn spawn_view(state: &Arc<ConsulState>, name: &'static str, run: BoxFuture<'static, ()>) {
    let draining = state.clone();
    let drained = async move {
        draining.tasks.cancelled().await;
        while draining.requests.count() > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    state.tasks.spawn(service(name).graceful(), async move {
        tokio::select! {
            () = run => {}
            () = drained => {}
        }
    });
}

/// Waits for the agent's registration, so that the first client can create a session.
async fn wait_for_node(catalog: &Catalog, node: &str) {
    let registered = async {
        while catalog.view().check(node, SERF_HEALTH).is_none() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(READY_TIMEOUT, registered).await.is_err() {
        tracing::warn!(node, "serving Consul's API before this node is in the catalog");
    }
}
