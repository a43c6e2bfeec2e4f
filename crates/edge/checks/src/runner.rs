//! Keeps an agent registered, and starts a monitor for each check that it is responsible for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_catalog::{CatalogQuery, SERF_HEALTH};
use synod_controller::{RangeUpdate, RangeWatcher, StoreBackoff, renew};
use synod_store::{BoxFuture, Bytes, Error, EventKind, KeyRange, KeyValue, Op, Put, Revision, Txn};
use synod_task::{TaskKind, Tasks};
use tokio::sync::watch;

use crate::monitor::Monitor;
use crate::{AgentInfo, Checks, keys};

/// An agent is lost once it has not reached the store for this long.
const LEASE_TTL: Duration = Duration::from_secs(10);
const MONITOR_TASK: TaskKind = TaskKind::transient("consul-check");

impl Checks {
    /// Registers `agent` and runs its checks until the future is dropped.
    #[must_use]
    pub fn run(&self, agent: AgentInfo) -> BoxFuture<'static, ()> {
        let checks = self.clone();
        Box::pin(async move {
            let runner = Runner {
                checks: &checks,
                agent: &agent,
                tasks: Tasks::new(),
                agents: BTreeMap::new(),
                entries: BTreeMap::new(),
            };
            let stay_registered = async {
                let mut backoff = StoreBackoff::default();
                loop {
                    if let Err(error) = checks.hold_lease(&agent).await {
                        tracing::warn!(%error, "failed to register the Consul agent");
                    }
                    backoff.wait().await;
                }
            };
            tokio::join!(stay_registered, runner.run());
        })
    }

    /// Returns when the lease is lost.
    async fn hold_lease(&self, agent: &AgentInfo) -> Result<(), Error> {
        let lease = self.store.lease_grant(None, LEASE_TTL).await?.id;
        let put = Put::new(self.keyspace, keys::agent(&agent.node), keys::encode(agent));
        self.store.txn(Txn::new(vec![Op::Put(put.with_lease(lease))])).await?;
        tokio::select! {
            () = renew(&*self.store, lease, LEASE_TTL) => {}
            () = self.keep_node(agent) => {}
        }
        Ok(())
    }

    /// Registers the agent's node, and again whenever a client deregisters it.
    async fn keep_node(&self, agent: &AgentInfo) {
        let mut watch = self.catalog.watch(CatalogQuery::NodeChecks(agent.node.clone()));
        let mut backoff = StoreBackoff::default();
        loop {
            while let Err(error) =
                self.catalog.apply(&agent.node, &agent.registration().into()).await
            {
                tracing::warn!(%error, "failed to register the node in the catalog");
                backoff.wait().await;
            }
            while self.catalog.view().check(&agent.node, SERF_HEALTH).is_some() {
                watch.changed().await;
            }
        }
    }
}

struct Runner<'a> {
    checks: &'a Checks,
    agent: &'a AgentInfo,
    tasks: Tasks,
    /// The live agents by key.
    agents: BTreeMap<String, AgentInfo>,
    entries: BTreeMap<Bytes, CheckEntry>,
}

struct CheckEntry {
    definition: Arc<KeyValue>,
    /// Sends the definition's revision to the monitor, which stops when this is dropped.
    monitor: Option<watch::Sender<Revision>>,
}

impl Runner<'_> {
    async fn run(mut self) {
        let Checks { store, keyspace, .. } = self.checks;
        let watch =
            |prefix: &str| RangeWatcher::new(store.clone(), *keyspace, [KeyRange::prefix(prefix)]);
        let own = keys::definition(&self.agent.node, "");
        let mut definitions = watch(if self.agent.is_server { keys::DEFINITIONS } else { &own });
        let mut agents = watch(keys::AGENTS);
        loop {
            tokio::select! {
                update = agents.next(), if self.agent.is_server => self.update_agents(&update),
                update = definitions.next() => self.update_definitions(&update),
            }
        }
    }

    fn update_agents(&mut self, update: &RangeUpdate) {
        if update.is_empty() && !update.is_snapshot() {
            return;
        }
        if update.is_snapshot() {
            self.agents.clear();
        }
        for (kind, kv) in update.changes() {
            self.agents.remove(&kv.key.to_text_lossy());
            if kind == EventKind::Put {
                self.agents.extend(keys::decode(kv).map(|agent| (kv.key.to_text_lossy(), agent)));
            }
        }
        for entry in std::mem::take(&mut self.entries).into_values() {
            self.insert(entry);
        }
    }

    fn update_definitions(&mut self, update: &RangeUpdate) {
        let mut replaced = update.is_snapshot().then(|| std::mem::take(&mut self.entries));
        for (kind, kv) in update.changes() {
            let old = replaced.as_mut().unwrap_or(&mut self.entries).remove(&kv.key);
            if kind == EventKind::Put {
                let monitor =
                    old.filter(|old| old.definition.value == kv.value).and_then(|old| old.monitor);
                self.insert(CheckEntry { definition: kv.clone(), monitor });
            }
        }
    }

    /// Stores an entry, and starts, notifies or stops its monitor.
    fn insert(&mut self, mut entry: CheckEntry) {
        let kv = &entry.definition;
        let Some((node, id)) = keys::parse_definition(&kv.key) else { return };
        if !is_responsible(self.agent, &self.agents, node, id) {
            entry.monitor = None;
        } else if let Some(monitor) = &entry.monitor {
            monitor.send_if_modified(|known| {
                std::mem::replace(known, kv.mod_revision) != kv.mod_revision
            });
        } else if let Some(definition) = keys::decode(kv) {
            let (sender, revision) = watch::channel(kv.mod_revision);
            let (checks, agent) = (self.checks.clone(), self.agent.clone());
            let monitor =
                Monitor { checks, agent, node: node.into(), id: id.into(), definition, revision };
            self.tasks.spawn(MONITOR_TASK, monitor.run());
            entry.monitor = Some(sender);
        }
        self.entries.insert(kv.key.clone(), entry);
    }
}

/// Returns whether `agent` runs a check. Rendezvous hashing spreads those of a lost agent.
fn is_responsible(
    agent: &AgentInfo,
    live: &BTreeMap<String, AgentInfo>,
    node: &str,
    id: &str,
) -> bool {
    let rank = |server: &&AgentInfo| {
        synod_crypto::sha256(format!("{}/{node}/{id}", server.node).as_bytes())
    };
    agent.node.eq_ignore_ascii_case(node)
        || !live.contains_key(&keys::agent(node))
            && live.values().filter(|other| other.is_server).max_by_key(rank) == Some(agent)
}

#[cfg(test)]
mod tests;
