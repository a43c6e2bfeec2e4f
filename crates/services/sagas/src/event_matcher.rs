//! Reads an app's events and matches them to the sagas that wait for them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use synod_controller::StoreBackoff;
use synod_events::CloudEvent;
use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Consistency, Error, KeyspaceId, Position, RecordSelector, RecordsRequest, RecordsResponse,
    Store, StoredRecord,
};

use crate::id;
use crate::record::SagaRecord;

const PAGE_BYTES: usize = 256 << 10;
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// Long-polls for the events after a position. Retries on store errors.
pub(crate) async fn read_events(
    store: Arc<dyn Store>,
    keyspace: KeyspaceId,
    mut after: Position,
) -> RecordsResponse {
    let mut backoff = StoreBackoff::default();
    loop {
        let (selector, bytes_max) = (RecordSelector::After(after), PAGE_BYTES);
        let request = RecordsRequest { keyspace, selector, bytes_max, wait: LONG_POLL_TIMEOUT };
        match store.records(request, Consistency::Linearizable).await {
            Ok(response) => return response,
            Err(Error::Rejected(KeyspaceError::RecordsDropped { oldest })) => {
                after = Position::new(oldest.get() - 1);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to read events for waiting sagas; retrying");
                backoff.wait().await;
            }
        }
    }
}

/// Finds the running sagas that an event may belong to.
#[derive(Debug, Default)]
pub(crate) struct EventMatcher {
    /// Every type that a saga has waited for. Events of other types are not decoded.
    awaited_types: BTreeSet<Vec<u8>>,
    /// The names of expect-only sagas, by event type.
    expect_only_sagas: BTreeMap<String, BTreeSet<String>>,
    /// Pairs of (id derived from the subject, real id). They let an event match by subject an
    /// expect-only saga whose real id comes from a correlation id.
    aliases: BTreeSet<(String, Arc<str>)>,
}

impl EventMatcher {
    pub(crate) fn add(&mut self, id: &Arc<str>, record: &SagaRecord) {
        let definition = &record.definition;
        self.awaited_types
            .extend(definition.awaited_events().map(|(_, kind)| kind.as_bytes().to_vec()));
        for (_, kind) in definition.awaited_events().filter(|_| definition.is_expect_only()) {
            self.expect_only_sagas
                .entry(kind.to_owned())
                .or_default()
                .insert(definition.spec.name.clone());
        }
        self.aliases.extend(alias(id, record));
    }

    pub(crate) fn remove(&mut self, id: &Arc<str>, record: &SagaRecord) {
        if let Some(alias) = alias(id, record) {
            self.aliases.remove(&alias);
        }
    }

    /// Returns `id` and the ids for which it is an alias.
    fn with_aliased(&self, id: String) -> Vec<String> {
        let from = self.aliases.range((id.clone(), Arc::<str>::from(""))..);
        let aliased = from.take_while(|(alias, _)| *alias == id);
        let mut ids: Vec<_> = aliased.map(|(_, id)| id.to_string()).collect();
        ids.push(id);
        ids
    }

    /// Returns the sagas that an event may belong to: the one named by its `correlationid`, and the
    /// expect-only sagas with the same correlation id or subject.
    pub(crate) fn candidates(&self, record: &StoredRecord) -> Vec<(String, CloudEvent)> {
        const ATTRIBUTE: &[u8] = b"correlationid";
        if !self.awaited_types.contains(&*record.record.kind) {
            return Vec::new();
        }
        let names = self.expect_only_sagas.get(&*record.record.kind.to_text_lossy());
        // Most events belong to no saga, so avoid decoding them.
        if names.is_none()
            && !record.record.body.windows(ATTRIBUTE.len()).any(|part| part == ATTRIBUTE)
        {
            return Vec::new();
        }
        let Ok(event) = CloudEvent::from_record(record) else { return Vec::new() };
        let correlation = event.attribute("correlationid").map(Cow::into_owned);
        let keys = BTreeSet::from_iter(correlation.as_deref().into_iter().chain(event.subject()));
        let names = names.into_iter().flatten();
        let expecting = names.flat_map(|name| keys.iter().map(|key| id::from_key(name, key)));
        let expecting = expecting.flat_map(|id| self.with_aliased(id));
        let ids: Vec<_> = correlation.iter().cloned().chain(expecting).collect();
        ids.into_iter().map(|id| (id, event.clone())).collect()
    }
}

fn alias(id: &Arc<str>, record: &SagaRecord) -> Option<(String, Arc<str>)> {
    let subject = record.subject.as_deref().filter(|_| record.definition.is_expect_only())?;
    Some((id::from_key(&record.definition.spec.name, subject), Arc::clone(id)))
}

/// Returns the key that related events share: the `correlationid`, or else the subject.
pub(crate) fn correlation_key(event: &CloudEvent) -> Option<String> {
    let correlation_id = event.attribute("correlationid").map(Cow::into_owned);
    correlation_id.or_else(|| event.subject().map(str::to_owned))
}
