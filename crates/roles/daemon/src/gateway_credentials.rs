//! Decrypts the secrets that routes name, and publishes them to the gateway with the certificates.
//!
//! Routes reach the gateway through the store, and a route without its secret refuses all requests.
//! A secret therefore arrives before the route that names it, and leaves after it.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use synod_certificates::{Certificates, ServedCertificates};
use synod_controller::{ControlKeyspace, RangeWatcher, list};
use synod_http::GatewayControl;
use synod_jobs::{AppRecord, keys};
use synod_proxy::{DataPlaneView, GatewayCertificate, GatewayCredentials, GatewaySecret};
use synod_secrets::{SecretError, SecretStore};
use synod_spec::Route;
use synod_store::{BoxFuture, Error as StoreError, KeyRange, KeyValue, Revision, SYNOD};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// The time between reads while a secret is unreadable or about to leave. The import of a root key
/// changes no key of the store.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait for the gateway to confirm a change.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct CredentialSync {
    control: ControlKeyspace,
    secrets: SecretStore,
    certificates: Certificates,
    view: Arc<DataPlaneView>,
    /// Held during a refresh, so that an older read cannot replace a newer one.
    names: Mutex<SecretNames>,
}

struct RefreshOutcome {
    /// The last change of an app that uses credentials, if there is such an app.
    routes_revision: Option<Revision>,
    served: ServedCertificates,
    needs_reload: bool,
}

impl CredentialSync {
    pub(crate) fn new(
        control: ControlKeyspace,
        secrets: SecretStore,
        certificates: Certificates,
        view: DataPlaneView,
    ) -> Arc<Self> {
        let (view, names) = (Arc::new(view), Mutex::default());
        Arc::new(Self { control, secrets, certificates, view, names })
    }

    pub(crate) fn view(&self) -> &Arc<DataPlaneView> {
        &self.view
    }

    /// Publishes the credentials after each change. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        let store = self.control.store().clone();
        let mut apps = RangeWatcher::new(store, SYNOD, [KeyRange::prefix(keys::APPS)]);
        let (mut served, mut secrets) = (self.certificates.served(), None);
        let (mut unconfirmed, mut needs_reload) = (None, false);
        loop {
            tokio::select! {
                biased;
                () = self.view.credentials().wait_until_applied(), if unconfirmed.is_some() => {
                    self.certificates.acknowledge(&unconfirmed.take().unwrap_or_default());
                    continue;
                }
                _ = apps.next() => {}
                _ = served.changed() => {}
                () = next_change(&mut secrets) => {}
                () = sleep(RELOAD_INTERVAL), if needs_reload => {}
            }
            needs_reload = true;
            // The watchers log the store's failures.
            let Ok(outcome) = self.refresh().await else { continue };
            if outcome.routes_revision.is_some() && secrets.is_none() {
                let Ok(watcher) = self.secrets.watch().await else { continue };
                secrets = Some(watcher);
            }
            (unconfirmed, needs_reload) = (Some(outcome.served), outcome.needs_reload);
        }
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
            let mut names = self.names.lock().await;
            let mut apps =
                list(&**self.control.store(), SYNOD, &[KeyRange::prefix(keys::APPS)]).await?;
            apps.kvs.retain(|kv| self.control.is_supported() && may_use_credentials(kv));
            let named = apps.kvs.iter().flat_map(|kv| named_secrets(kv));
            let mut needs_reload =
                names.update(named, apps.revision, *self.view.applied().borrow());
            let mut served = ServedCertificates::default();
            if !apps.kvs.is_empty() {
                ignore_unreadable(self.certificates.reload().await)?;
                served = self.certificates.served().borrow().clone().unwrap_or_default();
            }
            let mut credentials = tls_credentials(served.clone());
            for (app, names) in names.by_app() {
                let values = ignore_unreadable(self.secrets.reveal_all(app, &names).await)?;
                needs_reload |= values.len() < names.len();
                for (name, current, previous) in values {
                    let previous = previous.map(|value| value.as_bytes().to_vec());
                    let secret = GatewaySecret { current: current.as_bytes().to_vec(), previous };
                    credentials.insert_secret(app, &name, secret);
                }
            }
            self.view.credentials().publish(credentials);
            let routes_revision = apps.kvs.iter().map(|kv| kv.mod_revision).max();
            Ok(RefreshOutcome { routes_revision, served, needs_reload })
        })
    }
}

impl GatewayControl for CredentialSync {
    fn sync(&self) -> BoxFuture<'_, bool> {
        let confirmed = async {
            let Ok(revision) = self.push().await else { return false };
            let revision = revision.unwrap_or_default();
            self.view.routed().wait_for(|routed| *routed >= revision).await.is_ok()
        };
        Box::pin(async { timeout(CONFIRM_TIMEOUT, confirmed).await.unwrap_or(false) })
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
    GatewayCredentials { secrets, certificates: certificates.collect(), challenges }
}

/// A damaged record or key file must not stop the other routes. `synod doctor` reports it.
fn ignore_unreadable<T: Default>(result: Result<T, SecretError>) -> Result<T, StoreError> {
    match result {
        Err(SecretError::Store(error)) => Err(error),
        result => Ok(result.unwrap_or_default()),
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
