//! The daemon's handle to the certificates.

mod issuer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_controller::{ControlKeyspace, StoreBackoff};
use synod_crypto::SiteCertificate;
use synod_secrets::{SecretError, SecretStore};
use synod_store::BoxFuture;
use synod_sys::clock::now_ms;
use synod_task::Tasks;
use tokio::sync::{Mutex, watch};

use crate::hosts::{self, CertificateSource, TlsHost};
use crate::record::CertificateRecord;
use crate::schedule::HostState;
use crate::store::CertificateStore;
use crate::{AcmeSettings, CertificateError, CertificateStatus};

/// The time between reads while a certificate is unusable. The import of a root key changes no key
/// of the store.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The certificates of all hosts. Clones share state.
#[derive(Clone)]
pub struct Certificates(Arc<SharedState>);

/// The certificates and challenges that a gateway serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServedCertificates {
    pub certificates: Vec<SiteCertificate>,
    /// The responses to HTTP-01 challenges, by token.
    pub challenges: BTreeMap<String, String>,
}

struct SharedState {
    store: CertificateStore,
    acme: AcmeSettings,
    /// `None` until the apps have been read.
    hosts: watch::Sender<Option<Vec<TlsHost>>>,
    served: watch::Sender<Option<ServedCertificates>>,
    /// The challenges that this daemon's gateway answers.
    acknowledged: watch::Sender<BTreeMap<String, String>>,
    /// Keeps an older read from replacing a newer one in `served`.
    reloading: Mutex<()>,
}

impl Certificates {
    /// Creates a handle, without touching the store.
    #[must_use]
    pub fn new(control: ControlKeyspace, secrets: SecretStore, acme: AcmeSettings) -> Self {
        let (hosts, served, acknowledged, reloading) = Default::default();
        let store = CertificateStore { control, secrets };
        Self(Arc::new(SharedState { store, acme, hosts, served, acknowledged, reloading }))
    }

    /// Issues certificates and updates [`served`](Self::served) until `tasks` is cancelled.
    /// `holder` is unique among the store's daemons.
    #[must_use]
    pub fn run(&self, holder: &str, tasks: Tasks) -> BoxFuture<'static, ()> {
        let (state, holder) = (self.0.clone(), holder.to_owned());
        Box::pin(async move {
            if !state.store.control.is_supported() {
                state.served.send_replace(Some(ServedCertificates::default()));
                return tasks.cancelled().await;
            }
            let issue = |source| Box::pin(issuer::run(&state, source, &holder, &tasks));
            let (auto, local) = (issue(CertificateSource::Auto), issue(CertificateSource::Local));
            // Only the issuers return, once they have released their epochs.
            tokio::select! {
                biased;
                () = hosts::publish(state.store.control.store().clone(), &state.hosts) => {}
                () = state.publish() => {}
                _ = futures_util::future::join(auto, local) => {}
            }
        })
    }

    /// Returns what the gateway should serve, which is `None` until the store has been read.
    #[must_use]
    pub fn served(&self) -> watch::Receiver<Option<ServedCertificates>> {
        self.0.served.subscribe()
    }

    /// Updates [`served`](Self::served) now, without waiting for a watch.
    pub fn reload(&self) -> BoxFuture<'_, Result<(), SecretError>> {
        Box::pin(async { self.0.reload().await.map(drop) })
    }

    /// Reports that the gateway has applied `served`, so that the CA may validate its challenges.
    pub fn acknowledge(&self, served: &ServedCertificates) {
        self.0.acknowledged.send_replace(served.challenges.clone());
    }

    /// Returns the certificates for the hosts of one app or of all, ordered by host.
    pub fn list<'a>(
        &'a self,
        app: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<CertificateStatus>, CertificateError>> {
        Box::pin(async move {
            let SharedState { store, acme, .. } = &*self.0;
            let mut hosts = hosts::read(&**store.control.store(), app).await?;
            // Another app may decide the source of a shared host.
            if app.is_some() && !hosts.is_empty() {
                let all = hosts::read(&**store.control.store(), None).await?.into_iter();
                hosts = all.filter(|host| hosts.iter().any(|own| own.name == host.name)).collect();
            }
            let states = store.load(&hosts, &acme.directory).await?;
            let status = |state: &HostState| {
                CertificateStatus::new(state, self.0.can_order(state.host.source()), now_ms())
            };
            Ok(states.iter().map(status).collect())
        })
    }

    /// Makes the order for the host `name` due, and ends its backoff.
    pub fn renew<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), CertificateError>> {
        Box::pin(async move {
            let store = self.0.store.control.store();
            let hosts = hosts::read(&**store, None).await?;
            let host = hosts.iter().find(|host| host.name == name);
            let host = host.ok_or_else(|| CertificateError::NotFound(name.into()))?;
            match host.source() {
                CertificateSource::Secret => return Err(CertificateError::Uploaded(name.into())),
                source if self.0.can_order(source) => {}
                _ => return Err(CertificateError::NoHttpListener(name.into())),
            }
            let request = |record: &mut CertificateRecord| {
                (record.renewal_requested, record.failure) = (true, None);
            };
            while !store.txn(self.0.store.prepare_record(host, &request).await?).await?.succeeded {}
            Ok(())
        })
    }

    /// Returns the development CA's certificate as PEM. Creates the CA if needed.
    pub fn development_ca(&self) -> BoxFuture<'_, Result<String, CertificateError>> {
        Box::pin(async { Ok(self.0.store.ca().await?.0.certificate_pem()) })
    }
}

impl SharedState {
    fn can_order(&self, source: CertificateSource) -> bool {
        match source {
            CertificateSource::Auto => self.acme.has_http_listener,
            CertificateSource::Local => true,
            CertificateSource::Secret => false,
        }
    }

    /// Keeps `served` current. Never returns.
    async fn publish(&self) {
        let mut hosts = self.hosts.subscribe();
        while hosts.borrow_and_update().as_ref().is_none_or(Vec::is_empty) {
            if hosts.borrow().is_some() {
                self.serve(&[]);
            }
            let _ = hosts.changed().await;
        }
        let mut backoff = StoreBackoff::default();
        let mut watcher = loop {
            match self.store.watch().await {
                Ok(watcher) => break watcher,
                Err(_) => backoff.wait().await,
            }
        };
        let mut is_complete = true;
        loop {
            tokio::select! {
                biased;
                _ = watcher.next() => {}
                _ = hosts.changed() => {}
                () = tokio::time::sleep(RELOAD_INTERVAL), if !is_complete => {}
            }
            let states = self.reload().await;
            if let Err(error) = &states {
                tracing::warn!(%error, "cannot read the certificates");
            }
            is_complete =
                states.is_ok_and(|states| states.iter().all(|state| state.certificate.is_ok()));
        }
    }

    async fn reload(&self) -> Result<Vec<HostState>, SecretError> {
        let _guard = self.reloading.lock().await;
        let hosts = hosts::read(&**self.store.control.store(), None).await?;
        let states = self.store.load(&hosts, &self.acme.directory).await?;
        self.serve(&states);
        Ok(states)
    }

    fn serve(&self, states: &[HostState]) {
        self.served.send_if_modified(|served| {
            // A host keeps its certificate until there is a usable new one, such as between the
            // changes of its two secrets.
            let certificates = states.iter().filter_map(|state| {
                let mut old = served.iter().flat_map(|served| &served.certificates);
                let new = state.certificate.as_ref().ok();
                new.or_else(|| old.find(|old| old.host == state.host.name)).cloned()
            });
            let challenges = states.iter().filter_map(|state| state.record.challenge.clone());
            let next = Some(ServedCertificates {
                certificates: certificates.collect(),
                challenges: challenges.map(|next| (next.token, next.response)).collect(),
            });
            std::mem::replace(served, next) != *served
        });
    }
}
