//! Finds the hosts that need a certificate.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synod_controller::RangeWatcher;
use synod_jobs::{AppRecord, keys};
use synod_spec::RouteTls;
use synod_store::{Error, EventKind, KeyRange, KeyValue, SYNOD, Store};
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum CertificateSource {
    /// An ACME directory.
    Auto,
    /// The development CA.
    Local,
    /// The app's secrets.
    Secret,
}

impl CertificateSource {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Local => "local",
            Self::Secret => "secret",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TlsHost {
    pub(crate) name: String,
    pub(crate) app: String,
    pub(crate) tls: RouteTls,
}

impl TlsHost {
    pub(crate) fn source(&self) -> CertificateSource {
        match self.tls {
            RouteTls::Acme => CertificateSource::Auto,
            RouteTls::Local => CertificateSource::Local,
            RouteTls::Secrets { .. } => CertificateSource::Secret,
        }
    }

    /// Names the host's record and secret. Each source has its own, so that a switch to another
    /// source and back needs no order.
    pub(crate) fn id(&self) -> String {
        format!("{}/{}", self.source().as_str(), self.name)
    }
}

/// Returns the hosts of one app or of all, by name.
pub(crate) async fn read(store: &dyn Store, app: Option<&str>) -> Result<Vec<TlsHost>, Error> {
    let range = app.map_or(KeyRange::prefix(keys::APPS), |app| KeyRange::key(keys::app(app)));
    let listing = synod_controller::list(store, SYNOD, &[range]).await?;
    Ok(distinct(listing.kvs.iter().filter_map(|kv| decode(kv)).flatten().collect()))
}

/// Publishes the hosts of all apps after each change. Never returns.
pub(crate) async fn publish(store: Arc<dyn Store>, sender: &watch::Sender<Option<Vec<TlsHost>>>) {
    let mut watcher = RangeWatcher::new(store, SYNOD, [KeyRange::prefix(keys::APPS)]);
    let mut apps = BTreeMap::new();
    loop {
        let update = watcher.next().await;
        if update.is_snapshot() {
            apps.clear();
        }
        for (kind, kv) in update.changes() {
            if kind == EventKind::Delete {
                apps.remove(&kv.key);
            } else if let Some(hosts) = decode(kv) {
                apps.insert(kv.key.clone(), hosts);
            }
        }
        let hosts = Some(distinct(apps.values().flatten().cloned().collect()));
        if *sender.borrow() != hosts {
            sender.send_replace(hosts);
        }
    }
}

/// Returns `None` if the app's record is unreadable.
fn decode(kv: &KeyValue) -> Option<Vec<TlsHost>> {
    // Spare the other apps the cost of decoding.
    if memchr::memmem::find(&kv.value, br#""tls""#).is_none() {
        return Some(Vec::new());
    }
    let app = keys::decode::<AppRecord>(kv).ok()?.app;
    let hosts = app.routes.into_values().filter_map(|route| {
        Some(TlsHost { tls: route.tls?, name: route.host, app: app.name.clone() })
    });
    Some(hosts.collect())
}

/// Keeps the first entry of each host.
fn distinct(mut hosts: Vec<TlsHost>) -> Vec<TlsHost> {
    hosts.sort_by(|a, b| a.name.cmp(&b.name));
    hosts.dedup_by(|a, b| a.name == b.name);
    hosts
}
