//! Tracks the apps' owners and the servers that respond.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use parking_lot::Mutex;
use synod_controller::RangeWatcher;
use synod_events::APP_OWNERS;
use synod_nodes::NodeRecord;
use synod_peers::Peers;
use synod_store::{EventKind, KeyRange, SYNOD, Store};
use tokio::time::{Instant, sleep, timeout};

pub(crate) const PROBE_PATH: &str = "/v1/worker/app-probe";
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The end and the success of a server's last probe. Locked during a probe, which callers share.
type LastProbe = Arc<tokio::sync::Mutex<Option<(Instant, bool)>>>;

pub(super) struct ServerSet {
    pub(super) peers: Peers,
    /// Server names, by app.
    owners: Mutex<BTreeMap<String, String>>,
    /// The servers whose last call failed, with its time.
    failures: Mutex<BTreeMap<String, Instant>>,
    probes: Mutex<BTreeMap<String, LastProbe>>,
}

impl ServerSet {
    pub(super) fn new(peers: Peers) -> Self {
        let (owners, failures, probes) = Default::default();
        Self { peers, owners, failures, probes }
    }

    pub(super) async fn watch_owners(self: Arc<Self>, store: Arc<dyn Store>) {
        let mut watcher = RangeWatcher::new(store, SYNOD, [KeyRange::prefix(APP_OWNERS)]);
        loop {
            let update = watcher.next().await;
            let mut owners = self.owners.lock();
            if update.is_snapshot() {
                owners.clear();
            }
            for (kind, kv) in update.changes() {
                let app = String::from_utf8_lossy(&kv.key[APP_OWNERS.len()..]).into_owned();
                match kind {
                    EventKind::Put => owners.insert(app, String::from_utf8_lossy(&kv.value).into()),
                    EventKind::Delete => owners.remove(&app),
                };
            }
        }
    }

    pub(super) fn owner(&self, app: &str) -> Option<NodeRecord> {
        self.peers.directory().by_name(self.owners.lock().get(app)?)
    }

    /// Prefers servers that have not failed, and among them the owner. If all have failed, they
    /// take turns.
    pub(super) fn choose(&self, app: &str, needs_owner: bool) -> Option<NodeRecord> {
        let (owner, failures) = (self.owner(app), self.failures.lock());
        owner.filter(|owner| needs_owner || !failures.contains_key(&owner.name)).or_else(|| {
            let servers = self.peers.directory().servers().into_iter();
            servers.min_by_key(|server| failures.get(&server.name).copied())
        })
    }

    pub(super) fn report(&self, server: &NodeRecord, has_responded: bool) {
        match has_responded {
            true => self.failures.lock().remove(&server.name),
            false => self.failures.lock().insert(server.name.clone(), Instant::now()),
        };
    }

    /// Returns once `server` fails a probe.
    pub(super) async fn wait_until_silent(&self, server: &NodeRecord) {
        loop {
            // Only a probe distinguishes a long poll from a server that is cut off.
            sleep(PROBE_INTERVAL).await;
            if !self.probe(server).await {
                return self.report(server, false);
            }
        }
    }

    async fn probe(&self, server: &NodeRecord) -> bool {
        let last = self.probes.lock().entry(server.name.clone()).or_default().clone();
        let mut last = last.lock().await;
        if let Some((_, is_up)) = last.filter(|(at, _)| at.elapsed() < PROBE_INTERVAL) {
            return is_up;
        }
        let call = self.peers.call(server, Method::GET, PROBE_PATH, Bytes::new());
        let is_up = matches!(timeout(PROBE_TIMEOUT, call).await, Ok(Ok(_)));
        *last = Some((Instant::now(), is_up));
        is_up
    }
}
