//! Decrypts the secrets that routes name, and publishes them to the gateway with the certificates.
//!
//! Routes reach the gateway through the store, and a route without its secret refuses all requests.
//! A secret therefore arrives before the route that names it, and leaves after it.

mod cluster;
mod mesh;
mod publication;

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use synod_certificates::{Certificates, ServedCertificates};
use synod_controller::{RangeWatcher, list};
use synod_http::GatewayControl;
use synod_jobs::{AppRecord, keys};
use synod_mesh_ca::MeshAuthority;
use synod_peers::Peers;
use synod_proxy::{DataPlaneView, GatewayCertificate, GatewayCredentials, GatewaySecret};
use synod_secrets::{SecretError, SecretStore};
use synod_spec::Route;
use synod_store::{BoxFuture, Error as StoreError, KeyRange, KeyValue, Revision, SYNOD, Store};
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use self::mesh::MeshSync;
use self::publication::CredentialPublication;
use crate::store_handle::StoreHandle;

/// The time between reads while a secret is unreadable or about to leave. The import of a root key
/// changes no key of the store.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The time between a worker's fetches, in case it has missed a server's notification.
const FETCH_INTERVAL: Duration = Duration::from_secs(5);
/// The longest wait for the gateway to confirm a change.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct CredentialSync {
    store: Arc<dyn Store>,
    peers: Option<Peers>,
    /// `None` on a worker, which cannot decrypt.
    source: Option<CredentialSource>,
    view: Arc<DataPlaneView>,
    publication: Arc<CredentialPublication>,
    /// `None` outside a cluster, and on the servers of an installation on Kubernetes.
    mesh: Option<Arc<MeshSync>>,
    /// Held during a refresh, so that an older read cannot replace a newer one.
    state: Mutex<SyncState>,
}

pub(crate) struct CredentialSource {
    pub(crate) secrets: SecretStore,
    pub(crate) certificates: Certificates,
    /// `None` on Kubernetes, where the cluster's own mesh issues the certificates.
    pub(crate) mesh: Option<MeshAuthority>,
}

#[derive(Default)]
struct SyncState {
    names: SecretNames,
    credentials: GatewayCredentials,
}

#[derive(Default)]
struct RefreshOutcome {
    /// The last change of an app that uses credentials, if there is such an app.
    routes_revision: Option<Revision>,
    served: ServedCertificates,
    needs_reload: bool,
}

impl CredentialSync {
    pub(crate) fn new(
        store_handle: &StoreHandle,
        source: Option<CredentialSource>,
        view: DataPlaneView,
    ) -> Arc<Self> {
        let (store, peers) = (Arc::clone(&store_handle.store), store_handle.peers.clone());
        let view = Arc::new(view);
        let publication = CredentialPublication::new(Arc::clone(&view));
        let authority = source.as_ref().and_then(|source| source.mesh.clone());
        let mesh = (peers.clone().filter(|_| source.is_none() || authority.is_some()))
            .map(|peers| MeshSync::new(store_handle, peers, authority, Arc::clone(&publication)));
        Arc::new(Self { store, peers, source, view, publication, mesh, state: Mutex::default() })
    }

    pub(crate) fn view(&self) -> &Arc<DataPlaneView> {
        &self.view
    }

    /// Publishes the credentials after each change. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        match &self.mesh {
            Some(mesh) => ((), ()) = tokio::join!(self.follow_routes(), Box::pin(mesh.run())),
            None => self.follow_routes().await,
        }
    }

    async fn follow_routes(&self) {
        let store = Arc::clone(&self.store);
        let mut apps = RangeWatcher::new(store, SYNOD, [KeyRange::prefix(keys::APPS)]);
        let mut served = self.source.as_ref().map(|source| source.certificates.served());
        let mut nodes = self.peers.as_ref().map(|peers| peers.directory().subscribe());
        let (mut secrets, mut acknowledged) = (None, ServedCertificates::default());
        let (mut unconfirmed, mut needs_reload) = (None, false);
        loop {
            tokio::select! {
                biased;
                () = self.acknowledge(unconfirmed.as_ref(), &acknowledged) => {
                    acknowledged = unconfirmed.take().unwrap_or_default();
                    continue;
                }
                update = apps.next() => {
                    if let Some(mesh) = &self.mesh {
                        mesh.start_if_meshed(&update);
                    }
                }
                () = next_value(&mut served) => {}
                () = next_value(&mut nodes) => {}
                () = next_change(&mut secrets) => {}
                () = sleep(RELOAD_INTERVAL), if needs_reload => {}
                () = sleep(FETCH_INTERVAL), if self.source.is_none() && self.is_gateway() => {}
            }
            needs_reload = true;
            // The watchers log the store's failures.
            let Ok(outcome) = self.refresh().await else { continue };
            if outcome.routes_revision.is_some()
                && secrets.is_none()
                && let Some(source) = &self.source
            {
                let Ok(watcher) = source.secrets.watch().await else { continue };
                secrets = Some(watcher);
            }
            (unconfirmed, needs_reload) = (Some(outcome.served), outcome.needs_reload);
        }
    }

    /// Tells the issuers once the gateways use `served`. Without it, never returns.
    async fn acknowledge(
        &self,
        served: Option<&ServedCertificates>,
        previous: &ServedCertificates,
    ) {
        let (Some(served), Some(source)) = (served, &self.source) else { return pending().await };
        self.view.credentials().wait_until_applied().await;
        if served != previous {
            self.sync_other_gateways().await;
        }
        source.certificates.acknowledge(served);
    }

    async fn sync_own_gateway(&self) -> bool {
        let confirmed = async {
            let Ok(revision) = self.push().await else { return false };
            let revision = revision.unwrap_or_default();
            self.view.routed().wait_for(|routed| *routed >= revision).await.is_ok()
        };
        timeout(CONFIRM_TIMEOUT, confirmed).await.unwrap_or(false)
    }

    /// Publishes the store's current credentials, and waits until every gateway process has them.
    /// Returns the last change of an app that uses them.
    pub(crate) async fn push(&self) -> Result<Option<Revision>, StoreError> {
        let revision = self.refresh().await?.routes_revision;
        if revision.is_some() {
            self.view.credentials().wait_until_applied().await;
        }
        Ok(revision)
    }

    fn refresh(&self) -> BoxFuture<'_, Result<RefreshOutcome, StoreError>> {
        Box::pin(async move {
            let mut state = self.state.lock().await;
            let is_gateway = self.is_gateway();
            if !is_gateway {
                self.publication.set_routes(GatewayCredentials::default());
                if self.source.is_none() {
                    *state = SyncState::default();
                    return Ok(RefreshOutcome::default());
                }
            }
            let outcome = self.load(&mut state).await?;
            if is_gateway {
                self.publication.set_routes(state.credentials.clone());
            }
            Ok(outcome)
        })
    }

    async fn load(&self, state: &mut SyncState) -> Result<RefreshOutcome, StoreError> {
        let SyncState { names, credentials } = state;
        let mut apps = list(&*self.store, SYNOD, &[KeyRange::prefix(keys::APPS)]).await?;
        let has_secrets = self.peers.is_some() || self.store.capabilities().keyspaces;
        apps.kvs.retain(|kv| has_secrets && may_use_credentials(kv));
        let named = apps.kvs.iter().flat_map(|kv| named_secrets(kv));
        let needs_reload = names.update(named, apps.revision, *self.view.applied().borrow());
        let routes_revision = apps.kvs.iter().map(|kv| kv.mod_revision).max();
        let mut outcome =
            RefreshOutcome { routes_revision, needs_reload, ..RefreshOutcome::default() };
        *credentials = match (&self.source, &self.peers) {
            (Some(source), _) => source.decrypt(names, &mut outcome).await?,
            (None, Some(peers)) if routes_revision.is_some() || needs_reload => {
                cluster::fetch(peers, names, credentials).await?
            }
            (None, _) => GatewayCredentials::default(),
        };
        Ok(outcome)
    }
}

impl CredentialSource {
    async fn decrypt(
        &self,
        names: &SecretNames,
        outcome: &mut RefreshOutcome,
    ) -> Result<GatewayCredentials, StoreError> {
        if outcome.routes_revision.is_some() {
            ignore_unreadable(self.certificates.reload().await)?;
            outcome.served = self.certificates.served().borrow().clone().unwrap_or_default();
        }
        let mut credentials = tls_credentials(outcome.served.clone());
        for (app, names) in names.by_app() {
            let values = ignore_unreadable(self.secrets.reveal_all(app, &names).await)?;
            outcome.needs_reload |= values.len() < names.len();
            for (name, current, previous) in values {
                let previous = previous.map(|value| value.as_bytes().to_vec());
                let secret = GatewaySecret { current: current.as_bytes().to_vec(), previous };
                credentials.insert_secret(app, &name, secret);
            }
        }
        Ok(credentials)
    }
}

impl GatewayControl for CredentialSync {
    fn sync(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            let (own, others) = tokio::join!(self.sync_own_gateway(), self.sync_other_gateways());
            own && others
        })
    }

    fn confinement_error(&self) -> Option<String> {
        self.view.confinement_error()
    }
}

/// Returns whether `kv` may be an app with `auth` or `tls`, without the cost of decoding it.
pub(crate) fn may_use_credentials(kv: &KeyValue) -> bool {
    let has_field = |json: &str| json.contains(r#""auth":"#) || json.contains(r#""tls":"#);
    kv.key.starts_with(keys::APPS.as_bytes()) && str::from_utf8(&kv.value).is_ok_and(has_field)
}

/// Returns the app and name of each secret that an app's routes authenticate with.
fn named_secrets(kv: &KeyValue) -> Vec<(String, String)> {
    let Ok(AppRecord { app, .. }) = keys::decode(kv) else { return Vec::new() };
    // Uploaded certificates arrive with the issued ones.
    let routes: Vec<_> =
        app.routes.into_values().map(|route| Route { tls: None, ..route }).collect();
    let names = routes.iter().flat_map(Route::secret_names);
    names.map(|name| (app.name.clone(), name.to_owned())).collect()
}

fn tls_credentials(served: ServedCertificates) -> GatewayCredentials {
    let certificates = served.certificates.into_iter().map(|site| GatewayCertificate {
        host: site.host,
        chain_pem: site.chain_pem,
        key_pem: site.key_pem,
    });
    let (secrets, challenges) = (BTreeMap::new(), served.challenges);
    let certificates = certificates.collect();
    GatewayCredentials { secrets, certificates, challenges, ..GatewayCredentials::default() }
}

/// A damaged record or key file must not stop the other routes. `synod doctor` reports it.
fn ignore_unreadable<T: Default>(result: Result<T, SecretError>) -> Result<T, StoreError> {
    match result {
        Err(SecretError::Store(error)) => Err(error),
        result => Ok(result.unwrap_or_default()),
    }
}

async fn next_value<T>(receiver: &mut Option<watch::Receiver<T>>) {
    let Some(receiver) = receiver else { return pending().await };
    if receiver.changed().await.is_err() {
        pending::<()>().await;
    }
}

async fn next_change(watcher: &mut Option<RangeWatcher>) {
    let Some(watcher) = watcher else { return pending().await };
    watcher.next().await;
}

/// The secrets to publish, by app and name, each with the revision since which no route names it.
#[derive(Default)]
struct SecretNames(BTreeMap<(String, String), Option<Revision>>);

impl SecretNames {
    /// Takes the secrets that are `named` at `revision`, and keeps the others until the gateway has
    /// `applied` their removal. Returns whether it kept any.
    fn update(
        &mut self,
        named: impl Iterator<Item = (String, String)>,
        revision: Revision,
        applied: Revision,
    ) -> bool {
        self.0.retain(|_, unused_since| *unused_since.get_or_insert(revision) > applied);
        self.0.extend(named.map(|key| (key, None)));
        self.0.values().any(Option::is_some)
    }

    fn by_app(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut apps = BTreeMap::<_, BTreeSet<_>>::new();
        for (app, name) in self.0.keys() {
            apps.entry(app.as_str()).or_default().insert(name.as_str());
        }
        apps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_leaves_after_its_route() {
        let mut names = SecretNames::default();
        // The named secrets, the store's and the gateway's revision, and the published secrets.
        for (named, revision, applied, expected) in [
            ("ab", 1, 0, "ab"),
            ("a", 2, 1, "ab"),
            ("ac", 3, 1, "abc"),
            ("a", 4, 2, "ac"),
            ("a", 5, 5, "a"),
        ] {
            let keys = named.chars().map(|name| ("shop".to_owned(), name.to_string()));
            let kept_any = names.update(keys, Revision::new(revision), Revision::new(applied));
            assert_eq!(names.by_app()["shop"].iter().copied().collect::<String>(), expected);
            assert_eq!(kept_any, named != expected);
        }
    }
}
