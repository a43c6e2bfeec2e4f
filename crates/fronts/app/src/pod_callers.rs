//! Identifies the Pods that call `$SYNOD_URL` on Kubernetes.
//!
//! The Pods of a service share a token. The connection's source address tells them apart, but grants
//! no rights.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::RwLock;
use synod_agent::{TokenOwner, TokenRegistry};
use synod_controller::{RangeUpdate, RangeWatcher};
use synod_jobs::keys::{self, ObjectKey};
use synod_placement::{Instance, InstanceStatus};
use synod_secrets::ServiceTokenKey;
use synod_store::{Error, KeyRange, KeyValue, SYNOD, Store};
use synod_task::{TaskKind, Tasks};

/// The addresses of running Pods, by app and instance id. Clones share their state.
#[derive(Clone, Default)]
pub struct PodCallers(Arc<RwLock<BTreeMap<(String, String), IpAddr>>>);

impl PodCallers {
    /// Loads the Pods, and puts the services' tokens into `registry`. Keeps both current in `tasks`.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn start(
        store: Arc<dyn Store>,
        key: ServiceTokenKey,
        registry: TokenRegistry,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        let ranges = [keys::JOBS, keys::STATUS].map(KeyRange::prefix);
        let mut watcher = RangeWatcher::new(store, SYNOD, ranges);
        let pods = Self::default();
        let mut sync = CallerSync { key, registry, tokens: BTreeMap::new(), pods: pods.clone() };
        sync.apply(&watcher.try_next().await?);
        tasks.spawn(TaskKind::long_running("pod-callers"), sync.run(watcher));
        Ok(pods)
    }

    fn instance_at(&self, app: &str, service: &str, address: IpAddr) -> Option<String> {
        // An id starts with the service's name and a hyphen, which a dot follows in ASCII.
        let bound = |separator| (app.to_owned(), format!("{service}{separator}"));
        let is_own = |id| Instance::parse_id(id).is_some_and(|(name, ..)| name == service);
        let pods = self.0.read();
        let mut candidates = pods.range(bound('-')..bound('.'));
        let ((_, id), _) = candidates.find(|((_, id), ip)| **ip == address && is_own(id))?;
        Some(id.clone())
    }
}

/// The source of a request, as its extension.
#[derive(Clone)]
pub(crate) struct CallingPod {
    pub(crate) pods: PodCallers,
    pub(crate) address: IpAddr,
}

impl CallingPod {
    /// Returns the id of the caller's instance, if it is one of `service`.
    pub(crate) fn instance(&self, app: &str, service: &str) -> Option<String> {
        self.pods.instance_at(app, service, self.address)
    }
}

struct CallerSync {
    key: ServiceTokenKey,
    registry: TokenRegistry,
    /// By app and service.
    tokens: BTreeMap<(String, String), String>,
    pods: PodCallers,
}

impl CallerSync {
    async fn run(mut self, mut watcher: RangeWatcher) {
        loop {
            self.apply(&watcher.next().await);
        }
    }

    fn apply(&mut self, update: &RangeUpdate) {
        let mut pods = self.pods.0.write();
        let mut has_new_tokens = update.is_snapshot();
        if update.is_snapshot() {
            pods.clear();
            self.tokens.clear();
        }
        for (_, kv) in update.changes() {
            match ObjectKey::parse(&kv.key) {
                Some(ObjectKey::Job { app, service }) => {
                    let token = self.key.token(app, service, kv.create_revision);
                    set(&mut self.tokens, app, service, (!kv.is_tombstone()).then_some(token));
                    has_new_tokens = true;
                }
                Some(ObjectKey::Status { app, id }) => set(&mut pods, app, id, pod_address(kv)),
                _ => {}
            }
        }
        if has_new_tokens {
            let owners = self.tokens.clone().into_iter().map(|((app, service), token)| {
                (token, TokenOwner { app, service, instance: String::new() })
            });
            self.registry.replace_all(owners);
        }
    }
}

fn set<V>(map: &mut BTreeMap<(String, String), V>, app: &str, name: &str, value: Option<V>) {
    let key = (app.to_owned(), name.to_owned());
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

fn pod_address(kv: &KeyValue) -> Option<IpAddr> {
    let status: InstanceStatus = keys::decode(kv).ok()?;
    status.address.filter(|_| status.exit.is_none())
}
