//! The loop that orders the certificates of one source.
//!
//! Each source has its own epoch, because only a daemon with a public HTTP listener can use ACME.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use synod_controller::{Epoch, LoopCandidate, RoundError, StoreBackoff};
use synod_crypto::SiteCertificate;
use synod_secrets::SecretError;
use synod_sys::clock::now_ms;
use synod_task::Tasks;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::{RELOAD_INTERVAL, SharedState};
use crate::CertificateError;
use crate::acme::{self, AcmeOrder};
use crate::hosts::{CertificateSource, TlsHost};
use crate::record::{CertificateRecord, OrderFailure};
use crate::schedule::{DAY_MS, HostState, MINUTE_MS, renewal_ms};
use crate::store::digest;

const LEASE_TTL: Duration = Duration::from_secs(30);
const CONCURRENT_ORDERS_MAX: usize = 16;
/// The wait for the local gateway to answer a challenge. Validation starts afterwards in any case,
/// since the CA may reach another gateway.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(5);
const MESSAGE_LEN_MAX: usize = 600;

/// Competes for the loop once a host needs it. Returns when `tasks` is cancelled.
pub(super) async fn run(
    shared: &SharedState,
    source: CertificateSource,
    holder: &str,
    tasks: &Tasks,
) {
    let mut hosts = shared.hosts.subscribe();
    let needed = hosts.wait_for(|hosts| hosts.iter().flatten().any(|host| host.source() == source));
    tokio::select! {
        biased;
        () = tasks.cancelled() => return,
        _ = needed, if shared.can_order(source) => {}
    }
    let candidate = LoopCandidate {
        store: shared.store.control.store().clone(),
        name: if source == CertificateSource::Auto { "acme" } else { "development-ca" },
        holder: holder.to_owned(),
        lease_ttl: LEASE_TTL,
    };
    let round = |epoch| Issuer { shared, source, epoch, registration: Mutex::new(()) }.run();
    // The daemon itself reports a stopped store.
    let _ = candidate.run(tasks.cancelled(), round).await;
    tasks.cancelled().await;
}

struct Issuer<'a> {
    shared: &'a SharedState,
    source: CertificateSource,
    epoch: Epoch,
    /// Keeps concurrent orders from registering one account key twice.
    registration: Mutex<()>,
}

/// A new certificate with its key.
struct IssuedBundle {
    pem: String,
    issuer: String,
}

impl Issuer<'_> {
    async fn run(self) -> RoundError {
        let SharedState { store, acme, .. } = self.shared;
        let mut watcher = match store.watch().await {
            Ok(watcher) => watcher,
            Err(error) => return error.into(),
        };
        let mut hosts = self.shared.hosts.subscribe();
        let (mut orders, mut ordering) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let mut own = hosts.borrow_and_update().clone().unwrap_or_default();
            own.retain(|host| host.source() == self.source && !ordering.contains(&host.name));
            // The loop that serves the certificates logs a failure.
            let states = store.load(&own, &acme.directory).await;
            // Timers miss a jump of the clock or a suspend, so check it every minute.
            let mut delay =
                states.as_ref().map_or(RELOAD_INTERVAL, |_| Duration::from_millis(MINUTE_MS));
            let now_ms = now_ms();
            for state in states.unwrap_or_default() {
                let wait_ms = state.next_order_ms(now_ms) - now_ms;
                if wait_ms > 0 {
                    delay = delay.min(Duration::from_millis(wait_ms));
                } else if orders.len() < CONCURRENT_ORDERS_MAX {
                    ordering.insert(state.host.name.clone());
                    orders.push(self.attempt(state));
                }
            }
            // Orders come first, so that a stream of changes cannot starve them.
            tokio::select! {
                biased;
                Some(finished) = orders.next() => match finished {
                    Ok(host) => _ = ordering.remove(&host),
                    Err(error) => return error,
                },
                _ = watcher.next() => {}
                _ = hosts.changed() => {}
                () = sleep(delay) => {}
            }
        }
    }

    /// Orders a certificate, and stores it or the failure. Returns the host's name.
    async fn attempt(&self, state: HostState) -> Result<String, RoundError> {
        let host = &state.host;
        let (bundle, error) = match self.issue(host).await {
            Err(error) => (None, Some(error)),
            Ok(bundle) => {
                let pem = bundle.pem.as_bytes();
                match SiteCertificate::parse(&host.name, pem, pem) {
                    Ok(leaf) if now_ms() < renewal_ms(&leaf) => (Some(bundle), None),
                    Ok(_) => (Some(bundle), Some(CertificateError::ClockAhead)),
                    Err(error) => (None, Some(error.into())),
                }
            }
        };
        let failure = error.map(|error| next_failure(&state, &error));
        let finish = |record: &mut CertificateRecord| {
            (record.challenge, record.failure) = (None, failure.clone());
            if let Some(bundle) = &bundle {
                (record.issuer, record.renewal_requested) = (bundle.issuer.clone(), false);
            }
        };
        self.commit(host, bundle.as_ref(), &finish).await?;
        match failure {
            Some(failure) => {
                tracing::warn!(
                    host = host.name,
                    error = failure.message,
                    "certificate order failed"
                );
            }
            None => tracing::info!(host = host.name, "certificate issued"),
        }
        Ok(state.host.name)
    }

    async fn issue(&self, host: &TlsHost) -> Result<IssuedBundle, CertificateError> {
        let SharedState { store, acme, acknowledged, .. } = self.shared;
        if self.source == CertificateSource::Local {
            let (ca, issuer) = store.ca().await?;
            return Ok(IssuedBundle { pem: ca.issue(&host.name)?, issuer });
        }
        let name = format!("account/{}", digest(acme.directory.as_bytes()));
        let registration = self.registration.lock().await;
        let key = store.secret_or_insert(&name, &acme::generate_account_key()?).await?;
        let mut order = AcmeOrder::start(acme, key.as_bytes(), &host.name).await?;
        drop(registration);
        if let Some(challenge) = order.challenge().await? {
            let offer = |record: &mut CertificateRecord| record.challenge = Some(challenge.clone());
            let offered = self.commit(host, None, &offer).await;
            offered.map_err(|_| acme::failure("another daemon has taken over the order"))?;
            let mut acknowledged = acknowledged.subscribe();
            let is_served = acknowledged.wait_for(|served| served.contains_key(&challenge.token));
            drop(timeout(GATEWAY_TIMEOUT, is_served).await);
        }
        Ok(IssuedBundle { pem: order.finish().await?, issuer: acme.directory.clone() })
    }

    /// Retries until the epoch is lost, because repeating the order would count against the CA's
    /// rate limits.
    async fn commit(
        &self,
        host: &TlsHost,
        bundle: Option<&IssuedBundle>,
        change: &(dyn Fn(&mut CertificateRecord) + Sync),
    ) -> Result<(), RoundError> {
        let mut backoff = StoreBackoff::default();
        loop {
            let prepare = async {
                let store = &self.shared.store;
                let mut txn = store.prepare_record(host, change).await?;
                if let Some(bundle) = bundle {
                    let secret = store.prepare_secret(&host.id(), bundle.pem.as_bytes()).await?;
                    txn.compares.extend(secret.compares);
                    txn.then.extend(secret.then);
                }
                Ok::<_, SecretError>(txn)
            };
            match prepare.await {
                Ok(txn) => match self.epoch.write(txn.compares, txn.then).await {
                    Ok(_) => return Ok(()),
                    Err(RoundError::EpochLost) => return Err(RoundError::EpochLost),
                    Err(RoundError::Stale | RoundError::Store(_)) => backoff.wait().await,
                },
                Err(error) => {
                    tracing::warn!(host = host.name, %error, "cannot store the order's result");
                    sleep(RELOAD_INTERVAL).await;
                }
            }
        }
    }
}

fn next_failure(state: &HostState, error: &CertificateError) -> OrderFailure {
    OrderFailure {
        issuer: state.issuer.clone(),
        count: state.failure().map_or(0, |failure| failure.count).saturating_add(1),
        at_ms: now_ms(),
        retry_after_ms: match error {
            CertificateError::Acme { retry_after_ms, .. } => *retry_after_ms,
            // Each such order succeeds, and so uses up the CA's weekly limit.
            CertificateError::ClockAhead => 2 * DAY_MS,
            _ => 0,
        },
        message: synod_text::truncate(&error.to_string(), MESSAGE_LEN_MAX),
    }
}
