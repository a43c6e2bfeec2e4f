//! Reads and writes the records and the private keys.

use std::collections::{BTreeMap, BTreeSet};

use synod_controller::{ChangeNote, ControlKeyspace, RangeWatcher, VersionedRecord, list};
use synod_crypto::{DevelopmentCa, SiteCertificate, sha256};
use synod_secrets::{SECRETS_PREFIX, SecretChange, SecretError, SecretStore, SecretValue, TLS_APP};
use synod_spec::RouteTls;
use synod_store::{Compare, CompareOp, Error, KeyCheck, KeyRange, Op, Put, Revision, Txn};
use synod_sys::clock::now_ms;

use crate::CertificateError;
use crate::hosts::{CertificateSource, TlsHost};
use crate::record::{CertificateRecord, RECORDS_PREFIX};
use crate::schedule::HostState;

const CA_SECRET: &str = "ca";

/// Values by app and name. A value that cannot be decrypted is `None`.
type SecretValues<'a> = BTreeMap<&'a str, BTreeMap<String, Option<SecretValue>>>;

pub(crate) struct CertificateStore {
    pub(crate) control: ControlKeyspace,
    pub(crate) secrets: SecretStore,
}

impl CertificateStore {
    /// Returns a watcher of the keys that [`load`](Self::load) reads.
    pub(crate) async fn watch(&self) -> Result<RangeWatcher, Error> {
        let ranges = [RECORDS_PREFIX, SECRETS_PREFIX].map(KeyRange::prefix);
        Ok(RangeWatcher::new(self.control.store().clone(), self.control.id().await?, ranges))
    }

    /// Reads the state of `hosts`. `directory` is the daemon's ACME directory.
    pub(crate) async fn load(
        &self,
        hosts: &[TlsHost],
        directory: &str,
    ) -> Result<Vec<HostState>, SecretError> {
        if hosts.is_empty() {
            return Ok(Vec::new());
        }
        let range = [KeyRange::prefix(RECORDS_PREFIX)];
        let listing = list(&**self.control.store(), self.control.id().await?, &range).await?;
        let records = listing.kvs.iter().map(|kv| CertificateRecord::from_key_value(kv));
        let mut records = records.collect::<Result<BTreeMap<_, _>, _>>()?;
        let uploaded = hosts.iter().filter(|host| host.source() == CertificateSource::Secret);
        let mut values = SecretValues::new();
        for app in BTreeSet::from_iter(uploaded.map(|host| host.app.as_str()).chain([TLS_APP])) {
            values.insert(app, self.secrets.current_values(app).await?);
        }
        let ca = find_value(&values, TLS_APP, CA_SECRET).map(digest).unwrap_or_default();
        let states = hosts.iter().map(|host| HostState {
            host: host.clone(),
            issuer: if host.tls == RouteTls::Acme { directory.to_owned() } else { ca.clone() },
            record: records.remove(&host.id()).unwrap_or_default(),
            certificate: find_certificate(&values, host),
        });
        Ok(states.collect())
    }

    /// Returns the development CA and its digest. Creates it if needed.
    pub(crate) async fn ca(&self) -> Result<(DevelopmentCa, String), CertificateError> {
        let bundle =
            self.secret_or_insert(CA_SECRET, DevelopmentCa::generate()?.as_bytes()).await?;
        Ok((DevelopmentCa::parse(bundle.as_bytes())?, digest(bundle.as_bytes())))
    }

    /// Returns a secret, after setting it to `new` if it is missing or its root key is lost. Fails
    /// whenever the daemon cannot encrypt, so that no certificate is ordered that it cannot store.
    pub(crate) async fn secret_or_insert(
        &self,
        name: &str,
        new: &[u8],
    ) -> Result<SecretValue, SecretError> {
        loop {
            // Prepare before reading, so that the transaction fails after any later change.
            let txn = self.prepare_secret(name, new).await?;
            if let Some(Some(value)) = self.secrets.current_values(TLS_APP).await?.remove(name) {
                return Ok(value);
            }
            self.control.store().txn(txn).await?;
        }
    }

    pub(crate) async fn prepare_secret(
        &self,
        name: &str,
        value: &[u8],
    ) -> Result<Txn, SecretError> {
        let (change, note) =
            (SecretChange::Set(SecretValue::new(value)), ChangeNote::new(None, None, now_ms()));
        Ok(self.secrets.prepare(TLS_APP, name, &change, &note).await?.txn)
    }

    /// Returns a transaction that applies `change`, unless the record is modified first.
    pub(crate) async fn prepare_record(
        &self,
        host: &TlsHost,
        change: &(dyn Fn(&mut CertificateRecord) + Sync),
    ) -> Result<Txn, SecretError> {
        let (keyspace, key) = (self.control.id().await?, format!("{RECORDS_PREFIX}{}", host.id()));
        let range = KeyRange::key(key.clone());
        let listing = list(&**self.control.store(), keyspace, std::slice::from_ref(&range)).await?;
        let (mut record, revision) = match listing.kvs.first() {
            Some(kv) => (CertificateRecord::from_key_value(kv)?.1, kv.mod_revision),
            None => (CertificateRecord::default(), Revision::ZERO),
        };
        change(&mut record);
        let check = KeyCheck::ModRevision(CompareOp::Equal, revision);
        let put = Op::Put(Put::new(keyspace, key, record.encode()));
        Ok(Txn::new(vec![put]).when(Compare { keyspace, range, check }))
    }
}

pub(crate) fn digest(bytes: &[u8]) -> String {
    synod_base::hex(&sha256(bytes)[..8])
}

fn find_certificate(values: &SecretValues, host: &TlsHost) -> Result<SiteCertificate, String> {
    let id = host.id();
    let (app, cert, key) = match &host.tls {
        RouteTls::Secrets { cert, key } => (host.app.as_str(), cert, key),
        RouteTls::Acme | RouteTls::Local => (TLS_APP, &id, &id),
    };
    // Each file in a bundle may start with a byte order mark.
    let text = |pem: &[u8]| String::from_utf8_lossy(pem).replace('\u{feff}', "");
    SiteCertificate::parse(
        &host.name,
        text(find_value(values, app, cert)?).as_bytes(),
        text(find_value(values, app, key)?).as_bytes(),
    )
    .map_err(|error| format!("in the secrets {cert} and {key}, {error}"))
}

fn find_value<'a>(values: &'a SecretValues, app: &str, name: &str) -> Result<&'a [u8], String> {
    match values.get(app).and_then(|values| values.get(name)) {
        Some(Some(value)) => Ok(value.as_bytes()),
        Some(None) => Err(format!("the daemon cannot decrypt secret {name}")),
        None => Err(format!("secret {name} has no value")),
    }
}
