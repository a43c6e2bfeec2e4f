//! Begins the sagas that events begin.
//!
//! How far the events were heard is stored after what they have begun. After a crash between both they are heard again, and
//! begin nothing twice: the id of a saga comes from its event.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use synod_events::{Clock, Event, Resident, json_of, last_position};
use synod_layer::{Backoff, Corrupt, FIRST, decode, encode};
use synod_manifest::App;
use synod_store::{Appended, DeleteRange, KeyRange, KeyspaceId, Op, Position, Put, Store, Txn};
use synod_task::Tasks;
use tokio::sync::watch;

use crate::definition::Definition;
use crate::record::{HEARD, Record};
use crate::sagas::{INPUT_BYTES, SagaError, begin_from};
use crate::{ear, id};

/// So many events are heard again at most when nothing has begun for long.
const AGAIN_MAX: u64 = 1000;

/// How far the events of an app were heard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Heard {
    /// Up to here they have begun what they begin.
    to: u64,
    /// What was the last one when each of these sagas was declared: it begins with later ones.
    from: BTreeMap<String, u64>,
    /// The type of events that each was declared with. With another type it is declared anew.
    #[serde(default)]
    on: BTreeMap<String, String>,
}

/// Begins the sagas of one app that events begin.
pub(crate) struct Herald {
    store: Arc<dyn Store>,
    app: watch::Receiver<Arc<App>>,
    keyspace: KeyspaceId,
    now_ms: Clock,
    ends: Tasks,
}

impl Herald {
    pub(crate) fn new(store: Arc<dyn Store>, resident: &Resident) -> Self {
        let (app, now_ms) = (resident.app.clone(), Arc::clone(&resident.now_ms));
        Self { store, app, keyspace: resident.keyspace, now_ms, ends: resident.ends.child() }
    }

    /// Begins them until the app or the daemon ends.
    pub(crate) async fn run(self) {
        let mut apps = self.app.clone();
        loop {
            let app = Arc::clone(&apps.borrow_and_update());
            let begun = app.sagas.values().filter(|saga| saga.on.is_some());
            let begun = begun.map(|saga| Definition::new(saga.clone(), &app.sagas));
            let sagas: Vec<_> = begun.map(Arc::new).collect();
            tokio::select! {
                biased;
                () = self.ends.cancelled() => return,
                // What was under way is begun again.
                changed = apps.changed() => if changed.is_err() { return },
                never = self.serve(&sagas) => match never {},
            }
        }
    }

    async fn serve(&self, sagas: &[Arc<Definition>]) -> Infallible {
        let mut backoff = Backoff::default();
        loop {
            let Err(error) = self.hear(sagas).await;
            tracing::warn!(%error, "the events that begin sagas can't be heard yet");
            backoff.rest().await;
        }
    }

    async fn hear(&self, sagas: &[Arc<Definition>]) -> Result<Infallible, SagaError> {
        let mut stored = self.heard().await?;
        let mut heard = self.meet(sagas, stored.clone()).await?;
        loop {
            if heard.from != stored.from
                || heard.on != stored.on
                || heard.to > stored.to + AGAIN_MAX
            {
                self.store(&heard).await?;
                stored = heard.clone();
            }
            if sagas.is_empty() {
                return future::pending().await;
            }
            let after = Position::new(heard.to);
            let found = ear::read(Arc::clone(&self.store), self.keyspace, after).await;
            let mut has_begun = false;
            for record in &found.records {
                for saga in sagas.iter().filter(|saga| begins(saga, &heard, record)) {
                    self.begin(saga, record).await?;
                    has_begun = true;
                }
            }
            heard.to = found.next.get();
            if has_begun {
                self.store(&heard).await?;
                stored = heard.clone();
            }
        }
    }

    /// Sagas that are new here, or have another type, begin with events that are yet to come.
    async fn meet(&self, sagas: &[Arc<Definition>], mut heard: Heard) -> Result<Heard, SagaError> {
        let on =
            sagas.iter().filter_map(|saga| Some((saga.spec.name.clone(), saga.spec.on.clone()?)));
        let before = std::mem::replace(&mut heard.on, on.collect());
        heard.from.retain(|name, _| {
            heard.on.get(name).is_some_and(|on| before.get(name).is_none_or(|before| before == on))
        });
        if sagas.iter().all(|saga| heard.from.contains_key(&saga.spec.name)) {
            return Ok(heard);
        }
        let last = last_position(&*self.store, self.keyspace).await?.get();
        if heard.from.is_empty() {
            heard.to = last;
        }
        for saga in sagas {
            heard.from.entry(saga.spec.name.clone()).or_insert(last);
        }
        Ok(heard)
    }

    async fn heard(&self) -> Result<Heard, SagaError> {
        let found = synod_layer::list(&*self.store, self.keyspace, &[KeyRange::key(HEARD)]).await?;
        let Some(kv) = found.kvs.first() else { return Ok(Heard::default()) };
        Ok(decode(FIRST, &kv.value).map_err(|error| Corrupt::new(HEARD, &error))?)
    }

    async fn store(&self, heard: &Heard) -> Result<(), SagaError> {
        let op = if heard.from.is_empty() {
            Op::Delete(DeleteRange::new(self.keyspace, KeyRange::key(HEARD)))
        } else {
            let value = encode(FIRST, heard).expect("text and numbers have a JSON form");
            Op::Put(Put::new(self.keyspace, HEARD, value))
        };
        self.store.txn(Txn::new(vec![op])).await?;
        Ok(())
    }

    async fn begin(&self, saga: &Arc<Definition>, record: &Appended) -> Result<(), SagaError> {
        let Ok(event) = Event::from_record(record) else { return Ok(()) };
        let name = &saga.spec.name;
        let id = if saga.expects() {
            let Some(correlation) = ear::correlation(&event) else {
                tracing::warn!(
                    saga = name,
                    event = event.id(),
                    "it has neither a subject nor a `correlationid`, so nothing can follow it"
                );
                return Ok(());
            };
            id::of_key(name, &correlation)
        } else {
            id::of_event(name, event.subject(), record.position)
        };
        let (input, now_ms) = (input(record), (self.now_ms)());
        let record = Record::new(Arc::clone(saga), input, record.position, now_ms);
        let record = record.about(&id, event.subject());
        match begin_from(&*self.store, self.keyspace, &id, record).await {
            // It has begun before, and is forgotten.
            Ok(_) | Err(SagaError::Gone { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// Whether an event begins a saga. Its own ones don't.
fn begins(saga: &Definition, heard: &Heard, record: &Appended) -> bool {
    let name = &saga.spec.name;
    let is_new = heard.from.get(name).is_some_and(|from| *from < record.position.get());
    is_new
        && saga.spec.on.as_ref().is_some_and(|on| *on.as_bytes() == *record.record.kind)
        && Event::from_record(record).is_ok_and(|event| event.source() != id::source(name))
}

/// What a saga is given that an event begins: the event, or where it is when it is too long.
fn input(record: &Appended) -> Box<RawValue> {
    let mut json = Vec::new();
    json_of(record, &mut json);
    if json.len() > INPUT_BYTES {
        let position = record.position.to_string();
        json = json!({ "position": position, "type": record.record.kind.to_text_lossy() })
            .to_string()
            .into_bytes();
    }
    serde_json::from_slice(&json).expect("events are JSON")
}
