//! A client of the native protocol. It finds another member by itself, and repeats what it may.
//! Under PBFT it signs, and asks all members.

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

use crate::client::{serial, value};
use crate::history::{Call, Outcome, Version};
use crate::parties::Parties;

/// How long a call waits while no member can be reached.
const PATIENCE: Duration = Duration::from_secs(5);

/// The keyspace that the etcd API shows, so that both kinds of clients meet.
const KEYSPACE: &str = "etcd";

/// A connection, and the keyspace it works on.
pub(crate) struct Client {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
}

/// The verifying clients of a round. Clones are the same.
#[derive(Clone)]
pub(crate) struct Signers {
    options: synod_pbft_client::PbftClientOptions,
    clients: Rc<RefCell<Vec<PbftClient>>>,
}

impl Signers {
    pub(crate) fn new(parties: &Parties) -> Self {
        let options =
            synod_pbft_client::PbftClientOptions { timeout: PATIENCE, ..parties.client() };
        Self { options, clients: Rc::default() }
    }

    /// No member lies here, so a client that names one has found a bug.
    pub(crate) fn accusations(&self) -> Vec<String> {
        let liars: BTreeSet<_> =
            self.clients.borrow().iter().flat_map(PbftClient::faulty_members).collect();
        liars.iter().map(|name| format!("{name} has signed another result than others")).collect()
    }

    async fn connect(&self) -> Result<Arc<dyn Store>, Error> {
        let client = PbftClient::connect(self.options.clone()).await?;
        self.clients.borrow_mut().push(client.clone());
        Ok(Arc::new(client))
    }
}

impl Client {
    /// Connects, as often as it takes.
    pub(crate) async fn connect(members: &[String], signers: Option<&Signers>) -> Self {
        loop {
            let options = RemoteOptions { timeout: PATIENCE, ..RemoteOptions::new(members) };
            let store = match signers {
                Some(signers) => signers.connect().await,
                None => {
                    RemoteStore::connect(options).await.map(|it| Arc::new(it) as Arc<dyn Store>)
                }
            };
            if let Ok(store) = store
                // It exists already; its quota stays.
                && let Ok(keyspace) = store.create_keyspace(KEYSPACE, 0).await
            {
                return Self { store, keyspace };
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(crate) async fn call(&self, call: &Call) -> Outcome {
        self.ask(call).await.unwrap_or_else(|error| outcome(&error))
    }

    async fn ask(&self, call: &Call) -> Result<Outcome, Error> {
        let keyspace = self.keyspace;
        match call {
            Call::Get { key, may_be_stale } => {
                let consistency = match may_be_stale {
                    true => Consistency::Serializable,
                    false => Consistency::Linearizable,
                };
                Ok(seen(&self.store.range(self.get(key), consistency).await?))
            }
            Call::GetAll { prefix } => {
                let all = RangeRequest::new(keyspace, KeyRange::prefix(prefix.as_str()));
                Ok(seen(&self.store.range(all, Consistency::Linearizable).await?))
            }
            Call::Delete { key } => {
                let delete = DeleteRange::new(keyspace, KeyRange::key(key.as_str()));
                let done = self.store.txn(Txn::new(vec![Op::Delete(delete)])).await?;
                let is_done = !done.changed.is_empty();
                Ok(written(&done, is_done))
            }
            Call::Put { keys, serial, len } => {
                let puts = keys.iter().map(|key| self.put(key, &value(*serial, *len)));
                Ok(written(&self.store.txn(Txn::new(puts.collect())).await?, true))
            }
            Call::Swap { key, expected, serial } => {
                let check = KeyCheck::ModRevision(CompareOp::Equal, Revision::new(*expected));
                let mut txn = Txn::new(vec![self.put(key, &value(*serial, 0))]);
                txn = txn.when(self.compare(key, check));
                txn.otherwise = vec![Op::Range(self.get(key))];
                let done = self.store.txn(txn).await?;
                Ok(written(&done, done.succeeded))
            }
            Call::Guarded { lock, token, key, serial } => {
                let check = KeyCheck::CreateRevision(CompareOp::Equal, Revision::new(*token));
                let txn = Txn::new(vec![self.put(key, &value(*serial, 0))]);
                let done = self.store.txn(txn.when(self.compare(lock, check))).await?;
                Ok(written(&done, done.succeeded))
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

fn seen(answer: &RangeResponse) -> Outcome {
    let found = answer.kvs.iter().map(|kv| version(kv)).collect();
    Outcome::Seen { revision: answer.revision.get(), found }
}

fn written(done: &TxnResponse, is_done: bool) -> Outcome {
    let mut revision = done.changed.first().map(|(_, revision)| revision.get());
    let mut found = Vec::new();
    if let Some(OpResponse::Range(range)) = done.responses.first() {
        revision = Some(range.revision.get());
        found = range.kvs.iter().map(|kv| version(kv)).collect();
    }
    Outcome::Written { revision, is_done, found }
}

/// The new version that an event brings.
pub(crate) fn of_event(event: &Arc<Event>) -> Version {
    version(&event.kv)
}

fn version(kv: &KeyValue) -> Version {
    Version {
        key: String::from_utf8_lossy(&kv.key).into_owned(),
        serial: (!kv.is_tombstone()).then(|| serial(&kv.value)),
        created: kv.create_revision.get(),
        modified: kv.mod_revision.get(),
        version: kv.version,
    }
}

/// Only one error leaves open what happened; the port promises that nothing did otherwise.
fn outcome(error: &Error) -> Outcome {
    match error {
        Error::Unknown { .. } => Outcome::Unknown(error.to_string()),
        _ => Outcome::Refused(error.to_string()),
    }
}
