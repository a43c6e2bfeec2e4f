//! What people and programs do with sagas: begin one, see how it stands, decide about it.
//!
//! All of that happens in the store, where the conductor sees it: it makes no difference where that is.

mod changes;
mod lists;
mod manifests;
mod renewal;
mod restored;

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use serde_json::value::RawValue;
use synod_controller::RangeWatcher;
use synod_events::{AppExtension, CloudEvent, UnixClock, same_json};
use synod_jobs::Jobs;
use synod_manifest::parse_saga_json;
use synod_spec::SagaSpec;
use synod_store::{
    BoxFuture, Consistency, EventKind, KeyRange, KeyValue, KeyspaceId, RangeRequest, Store,
};
use synod_text::did_you_mean;
use tokio::time::timeout;

use crate::ask::Post;
use crate::clock::SagaClock;
use crate::conductor::Conductor;
use crate::definition::{Definition, Definitions};
use crate::ended;
use crate::ends::Ends;
use crate::error::{SagaError, check_len};
use crate::herald::Herald;
use crate::id;
use crate::record::{Record, key};
use crate::start::{Found, Given, INPUT_BYTES, begin};
use crate::view::View;

pub use changes::Decision;
pub use lists::Which;
pub use lists::pending::{RunningSaga, SagaCounts, TriggerBacklog};
use manifests::Manifests;
pub use restored::{Rejected, RestoredDecision, RestoredReport};

#[derive(Debug)]
pub struct Begin {
    pub what: What,
    /// What tells this request from others: the same one again begins nothing.
    pub key: Option<String>,
    /// What its services are given.
    pub input: Box<RawValue>,
}

#[derive(Debug)]
pub enum What {
    /// What the request says: an object with the keys of `[saga.<name>]`.
    Given {
        name: String,
        /// The object.
        saga: Value,
    },
    /// What the app's manifest says under this name.
    Named(String),
}

/// The sagas of all apps. Clones are the same.
#[derive(Clone)]
pub struct Sagas {
    store: Arc<dyn Store>,
    clock: SagaClock,
    manifests: Manifests,
    ends: Ends,
}

impl Sagas {
    #[must_use]
    pub fn new(store: Arc<dyn Store>, now_ms: UnixClock) -> Self {
        let manifests = Manifests::new(Jobs::new(Arc::clone(&store)));
        Self { store, clock: SagaClock::new(now_ms), manifests, ends: Ends::default() }
    }

    /// Measures durations with `uptime_ms`, which counts from the start of `boot`, so that setting the wall
    /// clock changes none of them.
    #[must_use]
    pub fn with_uptime(self, boot: u32, uptime_ms: UnixClock) -> Self {
        Self { clock: SagaClock { boot, uptime_ms, ..self.clock }, ..self }
    }

    /// What drives the sagas of each app that lives here.
    #[must_use]
    pub fn conductor(&self, post: Post) -> AppExtension {
        let (store, ends) = (Arc::clone(&self.store), self.ends.clone());
        let clock = self.clock.clone();
        Arc::new(move |resident| {
            let herald = Herald::new(Arc::clone(&store), &resident, clock.clone());
            let teller = ends.teller(resident.keyspace);
            let conductor = Conductor::new(
                Arc::clone(&store),
                Arc::clone(&post),
                resident,
                teller,
                clock.clone(),
            );
            Box::pin(async move {
                tokio::join!(herald.run(), conductor.run());
            })
        })
    }

    /// Begins a saga, and says what it is called.
    ///
    /// # Errors
    /// When there is no such saga, its input does not fit, or the store fails.
    pub fn begin<'a>(
        &'a self,
        app: &'a str,
        keyspace: KeyspaceId,
        Begin { what, key, input }: Begin,
    ) -> BoxFuture<'a, Result<String, SagaError>> {
        Box::pin(async move {
            check_len("input", &input, INPUT_BYTES)?;
            // The steps of the manifest may change between a request and its repetition.
            let has_steps = matches!(what, What::Given { .. });
            let definition = self.definition(app, what).await?;
            let (name, now) = (&definition.spec.name, self.clock.now());
            let id = match &key {
                Some(key) => id::of_key(name, key),
                None => id::new(name, now.ms),
            };
            let text = input.get().to_owned();
            let subject = key.filter(|key| is_subject(key));
            let given = Given { input, above: None, subject, rerun: None };
            let found = begin(&*self.store, keyspace, &id, Arc::clone(&definition), given, now);
            let known = match found.await? {
                Found::Runs { is_new: true } | Found::Past => return Ok(id),
                Found::Runs { is_new: false } => match self.read(keyspace, &id).await? {
                    Some((_, record)) => record,
                    // It has ended meanwhile.
                    None => match ended::read(&*self.store, keyspace, &id).await? {
                        Some(ended) => ended.record(&id)?,
                        None => return Ok(id),
                    },
                },
                Found::Ended(ended) => ended.record(&id)?,
            };
            let input = known.given.as_ref().unwrap_or(&known.input).get();
            let is_same = same_json(input.as_bytes(), text.as_bytes());
            if is_same && (!has_steps || known.definition.is_like(&definition)) {
                return Ok(id);
            }
            Err(SagaError::Reused { id })
        })
    }

    async fn definition(&self, app: &str, what: What) -> Result<Arc<Definition>, SagaError> {
        let app = self.manifests.of(app).await?;
        let (name, saga) = match what {
            What::Given { name, saga } => (name, saga),
            What::Named(name) => {
                if let Some(known) = app.sagas.get(&name) {
                    return Ok(Arc::clone(known));
                }
                let near = did_you_mean(&name, app.sagas.keys().map(String::as_str));
                return Err(SagaError::NotFound { id: name, near });
            }
        };
        let saga: Result<SagaSpec, _> = parse_saga_json(&app.app, &name, &saga);
        saga.map(|saga| Arc::new(Definition::new(saga, &app.app.sagas))).map_err(|problems| {
            let told = problems.iter().map(|problem| {
                let help =
                    problem.help.as_ref().map_or_else(String::new, |help| format!(" ({help})"));
                let key = if problem.key.is_empty() { "the saga" } else { &problem.key };
                format!("{key}: {}{help}", problem.message)
            });
            SagaError::Invalid { reason: told.collect::<Vec<_>>().join("; ") }
        })
    }

    /// How a saga stands, or how it ended.
    ///
    /// # Errors
    /// When there is none, or the store fails.
    pub fn show<'a>(
        &'a self,
        keyspace: KeyspaceId,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Box<RawValue>, SagaError>> {
        Box::pin(async move {
            // One that ends between two looks is found by the third.
            for _ in 0..2 {
                if let Some((_, record)) = self.read(keyspace, id).await? {
                    return Ok(View::new(id, &record, None).to_json());
                }
                if let Some(ended) = ended::read(&*self.store, keyspace, id).await? {
                    return Ok(ended.view);
                }
            }
            Err(SagaError::no_saga(id))
        })
    }

    /// The same as soon as it has ended, or when that takes longer than `wait`.
    ///
    /// # Errors
    /// As [`show`](Self::show).
    pub fn wait<'a>(
        &'a self,
        keyspace: KeyspaceId,
        id: &'a str,
        wait: Duration,
    ) -> BoxFuture<'a, Result<Box<RawValue>, SagaError>> {
        Box::pin(async move {
            let has_ended = !wait.is_zero() && timeout(wait, self.end(keyspace, id)).await.is_ok();
            if has_ended && let Some(ended) = ended::read(&*self.store, keyspace, id).await? {
                return Ok(ended.view);
            }
            self.show(keyspace, id).await
        })
    }

    /// Waits until a saga has ended, also while the store fails.
    async fn end(&self, keyspace: KeyspaceId, id: &str) {
        while let Some(end) = self.ends.of(keyspace, id) {
            // It may have ended before.
            match self.read(keyspace, id).await {
                Ok(None) => return,
                Ok(Some(_)) if end.await.is_ok() => return,
                Ok(Some(_)) => {}
                Err(_) => break,
            }
        }
        let mut follow =
            RangeWatcher::new(Arc::clone(&self.store), keyspace, [KeyRange::key(key(id))]);
        loop {
            let news = follow.next().await;
            let last = news.changes().last().map(|(kind, _)| kind);
            if last == Some(EventKind::Delete) || (news.is_snapshot() && last.is_none()) {
                return;
            }
        }
    }

    async fn read(
        &self,
        keyspace: KeyspaceId,
        id: &str,
    ) -> Result<Option<(Arc<KeyValue>, Record)>, SagaError> {
        let request = RangeRequest::new(keyspace, KeyRange::key(key(id)));
        let found = self.store.range(request, Consistency::Linearizable).await?;
        let Some(kv) = found.kvs.into_iter().next() else { return Ok(None) };
        let record = Record::read(&kv, &mut Definitions::default())?;
        Ok(Some((kv, record)))
    }
}

/// Whether events can have a key as their subject.
fn is_subject(key: &str) -> bool {
    CloudEvent::new("1", "/sagas", "key").and_then(|event| event.with("subject", key)).is_ok()
}
