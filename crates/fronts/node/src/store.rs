//! The store as one connection of a worker sees it.

mod discovery_rights;
mod rights;

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use synod_base::ClientId;
use synod_keyspace::{Command, CommandOutcome, Error as KeyspaceError, RequestOrigin};
use synod_nodes::NodeRecord;
use synod_store::{
    AttachedKey, BoxFuture, Cluster, ClusterChangeError, Consistency, Error, KeyspaceId,
    KeyspaceStats, LeaseId, LeaseStatus, MemberId, MemberInfo, MemberStatus, NewMember,
    RangeRequest, RangeResponse, Revision, SnapshotStream, Store, StoreCapabilities, Txn,
    TxnResponse, Watch, WatchBatch, WatchRequest,
};
use synod_task::{TaskKind, Tasks};
use tokio::sync::mpsc;

use crate::{ServerDeps, redact};
use rights::{InstanceOwners, NodeRights};

const WATCH_TASK: TaskKind = TaskKind::transient("worker-watch");
/// Limits the time for which a node's records outlive it.
const LEASE_TTL_MAX: Duration = Duration::from_secs(300);
/// A client uses one session at a time.
const SESSIONS_MAX: usize = 8;

/// Serves [`NativeFront`](synod_native::NativeFront), which sends every write to
/// [`Store::apply_once`]. The other writing methods refuse.
pub(crate) struct WorkerStore {
    server: ServerDeps,
    rights: NodeRights,
    /// The sessions that this connection opened. Another session would reveal its client's cached
    /// responses, so it counts as expired, and a client that has reconnected opens a new one.
    sessions: Mutex<VecDeque<ClientId>>,
    tasks: Tasks,
}

impl WorkerStore {
    pub(crate) fn new(server: ServerDeps, node: &NodeRecord, tasks: Tasks) -> Self {
        let mut rights = NodeRights::new(&node.name, &node.id);
        rights.consul = server.consul;
        Self { server, rights, sessions: Mutex::default(), tasks }
    }

    async fn filter(&self, command: &mut Command) -> Result<(), Error> {
        match command {
            Command::Txn(txn) => {
                let mut owners = InstanceOwners::new();
                rights::collect_instances(txn, &mut owners);
                for ((app, id), owner) in &mut owners {
                    *owner = self.server.grants.owner(&self.rights.name, app, id).await?;
                }
                self.rights.filter(txn, &owners).map_err(|action| self.refusal(&action))
            }
            Command::LeaseGrant { id, ttl } if id.get() == 0 && *ttl <= LEASE_TTL_MAX => {
                let random = synod_crypto::random().map_err(|_| Error::Busy)?;
                *id = self.rights.lease(u64::from_le_bytes(random));
                Ok(())
            }
            Command::LeaseRevoke { id } => self.check_lease(*id),
            Command::SessionOpen => Ok(()),
            Command::SessionClose { client } => self.check_session(*client),
            _ => Err(self.refusal("use this command")),
        }
    }

    fn check_session(&self, client: ClientId) -> Result<(), Error> {
        match client == ClientId::default() || self.sessions.lock().contains(&client) {
            true => Ok(()),
            false => Err(Error::Rejected(KeyspaceError::SessionExpired { client })),
        }
    }

    fn check_lease(&self, lease: LeaseId) -> Result<(), Error> {
        match self.rights.owns_lease(lease) {
            true => Ok(()),
            false => Err(self.refusal("use another client's lease")),
        }
    }

    fn refusal(&self, action: &str) -> Error {
        Error::Denied { reason: format!("node {} may not {action}", self.rights.name) }
    }

    fn denied<T, E: From<Error>>(&self) -> BoxFuture<'_, Result<T, E>> {
        Box::pin(async { Err(self.refusal("make this call").into()) })
    }
}

impl Store for WorkerStore {
    fn capabilities(&self) -> StoreCapabilities {
        self.server.store.capabilities()
    }

    fn apply_once(
        &self,
        origin: RequestOrigin,
        mut command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        Box::pin(async move {
            self.check_session(origin.client)?;
            self.filter(&mut command).await?;
            let mut outcome = self.server.store.apply_once(origin, command).await?;
            match &mut outcome {
                CommandOutcome::Txn(response) => redact::txn_response(response),
                CommandOutcome::SessionOpened(client) => {
                    let mut sessions = self.sessions.lock();
                    sessions.push_front(*client);
                    sessions.truncate(SESSIONS_MAX);
                }
                _ => {}
            }
            Ok(outcome)
        })
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        if !self.rights.allows_range(&request) {
            return self.denied();
        }
        Box::pin(async move {
            let mut response = self.server.store.range(request, consistency).await?;
            response.kvs.iter_mut().for_each(redact::entry);
            Ok(response)
        })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        if !self.rights.allows_read(request.keyspace, &request.range) {
            return self.denied();
        }
        Box::pin(async move {
            let source = self.server.store.watch(request).await?;
            // The source does the buffering.
            let (sender, batches) = mpsc::channel(1);
            let watch = Watch::new(batches, source.start());
            self.tasks.spawn(WATCH_TASK, relay(source, sender));
            Ok(watch)
        })
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        if self.rights.owns_lease(id) {
            self.server.store.lease_keep_alive(id)
        } else {
            self.denied()
        }
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        if self.rights.owns_lease(id) { self.server.store.lease_status(id) } else { self.denied() }
    }

    fn txn(&self, _: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        self.denied()
    }

    fn create_keyspace<'a>(
        &'a self,
        _: &'a str,
        _: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        self.denied()
    }

    fn stats(&self, _: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        self.denied()
    }

    fn compact(&self, _: KeyspaceId, _: Revision) -> BoxFuture<'_, Result<(), Error>> {
        self.denied()
    }

    fn lease_grant(
        &self,
        _: Option<LeaseId>,
        _: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.denied()
    }

    fn lease_keys(&self, _: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        self.denied()
    }

    fn lease_revoke(&self, _: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.denied()
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        self.denied()
    }
}

impl Cluster for WorkerStore {
    /// A native client checks its connection with this call.
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>> {
        self.server.cluster.status()
    }

    fn runs_pbft(&self) -> bool {
        self.server.cluster.runs_pbft()
    }

    fn members(&self, _: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>> {
        self.denied()
    }

    fn add_member(&self, _: NewMember) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>> {
        self.denied()
    }

    fn remove_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        self.denied()
    }

    fn promote_member(&self, _: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        self.denied()
    }

    fn update_member(
        &self,
        _: MemberId,
        _: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        self.denied()
    }

    fn transfer_leadership(
        &self,
        _: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>> {
        self.denied()
    }

    fn invite(&self, _: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>> {
        self.denied()
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        self.denied()
    }
}

async fn relay(mut source: Watch, sender: mpsc::Sender<Result<WatchBatch, Error>>) {
    loop {
        let mut next = tokio::select! {
            biased;
            () = sender.closed() => return,
            next = source.next() => next,
        };
        next.iter_mut().for_each(redact::batch);
        let is_last = next.is_err();
        if sender.send(next).await.is_err() || is_last {
            return;
        }
    }
}
