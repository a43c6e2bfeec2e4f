//! The client API: starts and inspects sagas, and applies decisions.
//!
//! All operations go through the store, so the orchestrator can run in another process.

mod decisions;
mod list;
mod manifest_cache;
mod renewal;
mod restored;

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use serde_json::value::RawValue;
use synod_caller::TraceOrigin;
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

use crate::clock::SagaClock;
use crate::definition::{DefinitionCache, SagaDefinition};
use crate::end_event;
use crate::end_waiters::EndWaiters;
use crate::error::{SagaError, check_len};
use crate::id;
use crate::orchestrator::Orchestrator;
use crate::record::{SagaRecord, key};
use crate::start::{MAX_INPUT_BYTES, SagaRequestOutcome, StartParams, start_saga};
use crate::step_call::StepTransport;
use crate::trigger_consumer::TriggerConsumer;
use crate::view::SagaView;

pub use decisions::DecisionRequest;
pub use list::SagaFilter;
pub use list::pending::{RunningSaga, SagaCounts, TriggerBacklog};
pub use list::search::{EndedCounts, SagaSearch};
use manifest_cache::ManifestCache;
pub use restored::{RejectedSaga, RestoredDecision, RestoredReport};

#[derive(Debug)]
pub struct StartRequest {
    pub source: DefinitionSource,
    /// The idempotency key. Repeating a request with the same key starts no second saga.
    pub key: Option<String>,
    /// The input that every step receives.
    pub input: Box<RawValue>,
    /// The request's trace context, which the steps continue.
    pub trace: Option<TraceOrigin>,
}

/// The source of a new saga's definition.
#[derive(Debug)]
pub enum DefinitionSource {
    /// The request contains the definition.
    Inline {
        name: String,
        /// An object with the keys of `[saga.<name>]`.
        saga: Value,
    },
    /// The saga with this name in the app's manifest.
    Named(String),
}

/// A handle to the sagas of all apps. Clones share their state.
#[derive(Clone)]
pub struct Sagas {
    store: Arc<dyn Store>,
    clock: SagaClock,
    manifests: ManifestCache,
    end_waiters: EndWaiters,
}

impl Sagas {
    #[must_use]
    pub fn new(store: Arc<dyn Store>, now_ms: UnixClock) -> Self {
        let manifests = ManifestCache::new(Jobs::new(Arc::clone(&store)));
        Self { store, clock: SagaClock::new(now_ms), manifests, end_waiters: EndWaiters::default() }
    }

    /// Measures durations with `uptime_ms`, which counts from the start of `boot`, so that setting the wall
    /// clock changes none of them.
    #[must_use]
    pub fn with_uptime(self, boot: u32, uptime_ms: UnixClock) -> Self {
        Self { clock: SagaClock { boot, uptime_ms, ..self.clock }, ..self }
    }

    /// Returns a function that runs the orchestrator and the trigger consumer of an app on this
    /// node.
    #[must_use]
    pub fn app_extension(&self, transport: StepTransport) -> AppExtension {
        let (end_waiters, clock) = (self.end_waiters.clone(), self.clock.clone());
        Arc::new(move |local_app| {
            let trigger_consumer =
                TriggerConsumer::new(Arc::clone(&local_app.store), &local_app, clock.clone());
            let notifier = end_waiters.notifier(local_app.keyspace);
            let orchestrator =
                Orchestrator::new(Arc::clone(&transport), local_app, notifier, clock.clone());
            Box::pin(async move {
                tokio::join!(trigger_consumer.run(), orchestrator.run());
            })
        })
    }

    /// Starts a saga and returns its id.
    ///
    /// # Errors
    /// Fails if the definition is missing or invalid, the input is too large, the key was used for
    /// a different request, or the store fails.
    pub fn start<'a>(
        &'a self,
        app: &'a str,
        keyspace: KeyspaceId,
        StartRequest { source, key, input, trace }: StartRequest,
    ) -> BoxFuture<'a, Result<String, SagaError>> {
        Box::pin(async move {
            check_len("input", &input, MAX_INPUT_BYTES)?;
            // Only inline steps are compared, because the manifest may change between a request and
            // its retry.
            let is_inline = matches!(source, DefinitionSource::Inline { .. });
            let definition = self.definition(app, source).await?;
            let (name, now) = (&definition.spec.name, self.clock.now());
            let id = match &key {
                Some(key) => id::from_key(name, key),
                None => id::generate(name, now.ms),
            };
            let requested_input = input.get().to_owned();
            let subject = key.filter(|key| is_valid_subject(key));
            let trace = trace.map(|trace| Box::new(trace.with_time(now.ms)));
            let params = StartParams { input, parent_responses: None, subject, rerun: None, trace };
            let status =
                start_saga(&*self.store, keyspace, &id, Arc::clone(&definition), params, now);
            let existing = match status.await? {
                SagaRequestOutcome::Running { is_new: true } | SagaRequestOutcome::NotUndoable => {
                    return Ok(id);
                }
                SagaRequestOutcome::Running { is_new: false } => {
                    match self.read(keyspace, &id).await? {
                        Some((_, record)) => record,
                        // The saga has ended in the meantime.
                        None => match end_event::read(&*self.store, keyspace, &id).await? {
                            Some(ended) => ended.to_record(&id)?,
                            None => return Ok(id),
                        },
                    }
                }
                SagaRequestOutcome::Ended(ended) => ended.to_record(&id)?,
            };
            let input = existing.original_input.as_ref().unwrap_or(&existing.input).get();
            let is_same = same_json(input.as_bytes(), requested_input.as_bytes());
            if is_same && (!is_inline || existing.definition.has_same_spec(&definition)) {
                return Ok(id);
            }
            Err(SagaError::KeyReused { id })
        })
    }

    async fn definition(
        &self,
        app: &str,
        source: DefinitionSource,
    ) -> Result<Arc<SagaDefinition>, SagaError> {
        let app = self.manifests.get(app).await?;
        let (name, saga) = match source {
            DefinitionSource::Inline { name, saga } => (name, saga),
            DefinitionSource::Named(name) => {
                if let Some(existing) = app.sagas.get(&name) {
                    return Ok(Arc::clone(existing));
                }
                let hint = did_you_mean(&name, app.sagas.keys().map(String::as_str));
                return Err(SagaError::NotFound { id: name, hint });
            }
        };
        let saga: Result<SagaSpec, _> = parse_saga_json(&app.app, &name, &saga);
        saga.map(|saga| Arc::new(SagaDefinition::new(saga, &app.app.sagas))).map_err(|problems| {
            let messages = problems.iter().map(|problem| {
                let help =
                    problem.help.as_ref().map_or_else(String::new, |help| format!(" ({help})"));
                let key = if problem.key.is_empty() { "the saga" } else { &problem.key };
                format!("{key}: {}{help}", problem.message)
            });
            SagaError::Invalid { reason: messages.collect::<Vec<_>>().join("; ") }
        })
    }

    /// Returns the JSON view of a running or ended saga.
    ///
    /// # Errors
    /// Fails if the saga is not found or the store fails.
    pub fn show<'a>(
        &'a self,
        keyspace: KeyspaceId,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Box<RawValue>, SagaError>> {
        Box::pin(async move {
            // The two reads are not atomic, so a saga that changes between them needs a second
            // round.
            for _ in 0..2 {
                if let Some((_, record)) = self.read(keyspace, id).await? {
                    return Ok(SagaView::new(id, &record, None).to_json());
                }
                if let Some(ended) = end_event::read(&*self.store, keyspace, id).await? {
                    return Ok(ended.view);
                }
            }
            Err(SagaError::not_found(id))
        })
    }

    /// Waits up to `wait` for a saga to end, then returns its view.
    ///
    /// # Errors
    /// Fails like [`show`](Self::show).
    pub fn wait<'a>(
        &'a self,
        keyspace: KeyspaceId,
        id: &'a str,
        wait: Duration,
    ) -> BoxFuture<'a, Result<Box<RawValue>, SagaError>> {
        Box::pin(async move {
            let has_ended =
                !wait.is_zero() && timeout(wait, self.wait_for_end(keyspace, id)).await.is_ok();
            if has_ended && let Some(ended) = end_event::read(&*self.store, keyspace, id).await? {
                return Ok(ended.view);
            }
            self.show(keyspace, id).await
        })
    }

    /// Waits until a saga has ended. Store errors do not end the wait.
    async fn wait_for_end(&self, keyspace: KeyspaceId, id: &str) {
        while let Some(end) = self.end_waiters.subscribe(keyspace, id) {
            // The saga may have ended before the subscription.
            match self.read(keyspace, id).await {
                Ok(None) => return,
                Ok(Some(_)) if end.await.is_ok() => return,
                Ok(Some(_)) => {}
                Err(_) => break,
            }
        }
        let mut watch =
            RangeWatcher::new(Arc::clone(&self.store), keyspace, [KeyRange::key(key(id))]);
        loop {
            let update = watch.next().await;
            let last = update.changes().last().map(|(kind, _)| kind);
            if last == Some(EventKind::Delete) || (update.is_snapshot() && last.is_none()) {
                return;
            }
        }
    }

    async fn read(
        &self,
        keyspace: KeyspaceId,
        id: &str,
    ) -> Result<Option<(Arc<KeyValue>, SagaRecord)>, SagaError> {
        let request = RangeRequest::new(keyspace, KeyRange::key(key(id)));
        let found = self.store.range(request, Consistency::Linearizable).await?;
        let Some(kv) = found.kvs.into_iter().next() else { return Ok(None) };
        let record = SagaRecord::decode(&kv, &mut DefinitionCache::default())?;
        Ok(Some((kv, record)))
    }
}

fn is_valid_subject(key: &str) -> bool {
    CloudEvent::new("1", "/sagas", "key").and_then(|event| event.with("subject", key)).is_ok()
}
