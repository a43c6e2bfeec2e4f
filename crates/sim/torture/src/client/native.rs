//! A native-protocol client, which fails over and retries on its own. Under PBFT it signs requests
//! and sends them to all members.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use synod_pbft_client::PbftClient;
use synod_remote::{RemoteOptions, RemoteStore};
use synod_store::{
    Compare, CompareOp, Consistency, DeleteRange, Error, Event, KeyCheck, KeyRange, KeyValue,
    KeyspaceId, Op, OpResponse, Put, RangeRequest, RangeResponse, Revision, Store, Txn,
    TxnResponse,
};

use crate::client::{decode_serial, encode_value};
use crate::history::{KeyVersion, KvCall, KvOutcome};
use crate::pbft_setup::PbftSetup;

/// Maximum time that a call waits for a reachable member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The keyspace behind the etcd API, so that both kinds of client use the same keys.
const KEYSPACE: &str = "etcd";

pub(crate) struct NativeLoadClient {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
}

/// Creates and tracks a round's PBFT clients. Clones share the list.
#[derive(Clone)]
pub(crate) struct PbftClients {
    options: synod_pbft_client::PbftClientOptions,
    clients: Rc<RefCell<Vec<PbftClient>>>,
}

impl PbftClients {
    pub(crate) fn new(setup: &PbftSetup) -> Self {
        let options = synod_pbft_client::PbftClientOptions {
            timeout: CONNECT_TIMEOUT,
            ..setup.client_options()
        };
        Self { options, clients: Rc::default() }
    }

    /// Reports members whose signed result differed from the others'. No member is Byzantine in
    /// this test, so each report is a bug.
    pub(crate) fn faulty_member_violations(&self) -> Vec<String> {
        let faulty_members: BTreeSet<_> =
            self.clients.borrow().iter().flat_map(PbftClient::faulty_members).collect();
        faulty_members
            .iter()
            .map(|name| format!("{name} signed a different result than the other members"))
            .collect()
    }

    async fn connect(&self) -> Result<Arc<dyn Store>, Error> {
        let client = PbftClient::connect(self.options.clone()).await?;
        self.clients.borrow_mut().push(client.clone());
        Ok(Arc::new(client))
    }
}

impl NativeLoadClient {
    /// Connects, retrying until it succeeds.
    pub(crate) async fn connect(members: &[String], pbft: Option<&PbftClients>) -> Self {
        loop {
            let options = RemoteOptions { timeout: CONNECT_TIMEOUT, ..RemoteOptions::new(members) };
            let store = match pbft {
                Some(pbft) => pbft.connect().await,
                None => {
                    RemoteStore::connect(options).await.map(|it| Arc::new(it) as Arc<dyn Store>)
                }
            };
            if let Ok(store) = store
                // The keyspace already exists, so this does not change its quota.
                && let Ok(keyspace) = store.create_keyspace(KEYSPACE, 0).await
            {
                return Self { store, keyspace };
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(crate) async fn call(&self, call: &KvCall) -> KvOutcome {
        self.try_call(call).await.unwrap_or_else(|error| error_outcome(&error))
    }

    async fn try_call(&self, call: &KvCall) -> Result<KvOutcome, Error> {
        let keyspace = self.keyspace;
        match call {
            KvCall::Get { key, may_be_stale } => {
                let consistency = match may_be_stale {
                    true => Consistency::Serializable,
                    false => Consistency::Linearizable,
                };
                Ok(read_outcome(&self.store.range(self.get(key), consistency).await?))
            }
            KvCall::GetAll { prefix } => {
                let all = RangeRequest::new(keyspace, KeyRange::prefix(prefix.as_str()));
                Ok(read_outcome(&self.store.range(all, Consistency::Linearizable).await?))
            }
            KvCall::Delete { key } => {
                let delete = DeleteRange::new(keyspace, KeyRange::key(key.as_str()));
                let response = self.store.txn(Txn::new(vec![Op::Delete(delete)])).await?;
                let is_applied = !response.changed.is_empty();
                Ok(write_outcome(&response, is_applied))
            }
            KvCall::Put { keys, serial, len } => {
                let puts = keys.iter().map(|key| self.put(key, &encode_value(*serial, *len)));
                Ok(write_outcome(&self.store.txn(Txn::new(puts.collect())).await?, true))
            }
            KvCall::Swap { key, expected, serial } => {
                let check = KeyCheck::ModRevision(CompareOp::Equal, Revision::new(*expected));
                let mut txn = Txn::new(vec![self.put(key, &encode_value(*serial, 0))]);
                txn = txn.when(self.compare(key, check));
                txn.otherwise = vec![Op::Range(self.get(key))];
                let response = self.store.txn(txn).await?;
                Ok(write_outcome(&response, response.succeeded))
            }
            KvCall::Guarded { lock, token, key, serial } => {
                let check = KeyCheck::CreateRevision(CompareOp::Equal, Revision::new(*token));
                let txn = Txn::new(vec![self.put(key, &encode_value(*serial, 0))]);
                let response = self.store.txn(txn.when(self.compare(lock, check))).await?;
                Ok(write_outcome(&response, response.succeeded))
            }
        }
    }

    pub(crate) fn compare(&self, key: &str, check: KeyCheck) -> Compare {
        Compare { keyspace: self.keyspace, range: KeyRange::key(key), check }
    }

    fn get(&self, key: &str) -> RangeRequest {
        RangeRequest::new(self.keyspace, KeyRange::key(key))
    }

    fn put(&self, key: &str, value: &str) -> Op {
        Op::Put(Put::new(self.keyspace, key, value))
    }
}

fn read_outcome(response: &RangeResponse) -> KvOutcome {
    let found = response.kvs.iter().map(|kv| key_version(kv)).collect();
    KvOutcome::Read { revision: response.revision.get(), found }
}

fn write_outcome(response: &TxnResponse, is_applied: bool) -> KvOutcome {
    let mut revision = response.changed.first().map(|(_, revision)| revision.get());
    let mut found = Vec::new();
    if let Some(OpResponse::Range(range)) = response.responses.first() {
        revision = Some(range.revision.get());
        found = range.kvs.iter().map(|kv| key_version(kv)).collect();
    }
    KvOutcome::Written { revision, is_applied, found }
}

pub(crate) fn event_version(event: &Arc<Event>) -> KeyVersion {
    key_version(&event.kv)
}

fn key_version(kv: &KeyValue) -> KeyVersion {
    KeyVersion {
        key: String::from_utf8_lossy(&kv.key).into_owned(),
        serial: (!kv.is_tombstone()).then(|| decode_serial(&kv.value)),
        created: kv.create_revision.get(),
        modified: kv.mod_revision.get(),
        version: kv.version,
    }
}

/// Classifies an error. The `Store` trait guarantees that every error but `Unknown` had no effect.
fn error_outcome(error: &Error) -> KvOutcome {
    match error {
        Error::Unknown { .. } => KvOutcome::Unknown(error.to_string()),
        _ => KvOutcome::Refused(error.to_string()),
    }
}
