//! Decides which sagas an event starts.
//!
//! A trigger is a saga with `on`. It applies to the events published while the manifest had it, so a trigger that leaves
//! the manifest is kept, with its definition, until those events are processed.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use synod_events::CloudEvent;
use synod_spec::SagaSpec;
use synod_store::StoredRecord;

use crate::definition::{DefinitionCache, SagaDefinition};
use crate::id;

/// The stored triggers of an app, and their progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TriggerSet {
    /// All events up to this position have started their sagas.
    #[serde(rename = "to")]
    pub(super) processed_through: u64,
    /// The last position before each current trigger was declared, by saga name.
    from: BTreeMap<String, u64>,
    /// The event type of each current trigger.
    #[serde(default)]
    on: BTreeMap<String, String>,
    /// The definition of each current trigger. They have their own key, which 0.2.0 did not write.
    #[serde(skip)]
    pub(super) definitions: BTreeMap<String, Box<RawValue>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retired: Vec<RetiredTrigger>,
    /// Whether the next start waits for space.
    #[serde(default, rename = "paused", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_paused: bool,
}

/// A trigger that has left the manifest. It applies to the positions after `from`, up to `until`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct RetiredTrigger {
    from: u64,
    until: u64,
    definition: Box<RawValue>,
}

/// A current or retired trigger with its parsed definition.
pub(super) struct SagaTrigger {
    after_position: u64,
    last_position: u64,
    pub(super) definition: Arc<SagaDefinition>,
}

impl TriggerSet {
    pub(super) fn is_empty(&self) -> bool {
        self.from.is_empty() && self.retired.is_empty()
    }

    /// Activates a manifest's triggers for the events after position `last`. Returns the names of
    /// the triggers that had to be dropped with unprocessed events, because their definitions were
    /// not stored.
    pub(super) fn declare(&mut self, sagas: &BTreeMap<String, SagaSpec>, last: u64) -> Vec<String> {
        let mut old = std::mem::take(self);
        self.processed_through = if old.is_empty() { last } else { old.processed_through };
        (self.retired, self.is_paused) = (old.retired, old.is_paused);
        for (name, saga) in sagas {
            let Some(on) = &saga.on else { continue };
            let is_same = old.on.get(name).is_none_or(|old| old == on);
            let from = if is_same { old.from.remove(name) } else { None };
            self.from.insert(name.clone(), from.unwrap_or(last));
            self.on.insert(name.clone(), on.clone());
            self.definitions.insert(name.clone(), SagaDefinition::new(saga.clone(), sagas).json);
        }
        let mut dropped = Vec::new();
        for (name, from) in
            old.from.into_iter().filter(|(_, from)| old.processed_through.max(*from) < last)
        {
            match old.definitions.remove(&name) {
                Some(definition) => {
                    self.retired.push(RetiredTrigger { from, until: last, definition });
                }
                None => dropped.push(name),
            }
        }
        dropped
    }

    /// Whether a retired trigger has no events after position `to`.
    pub(super) fn has_expired_trigger(&self, to: u64) -> bool {
        self.retired.iter().any(|retired| retired.until <= to)
    }

    /// Records that all events up to position `to` have started their sagas.
    pub(super) fn advance(&mut self, to: u64) {
        self.processed_through = to;
        self.retired.retain(|retired| retired.until > to);
    }

    pub(super) fn parse(&self) -> serde_json::Result<Vec<SagaTrigger>> {
        let retired =
            self.retired.iter().map(|trigger| (trigger.from, trigger.until, &trigger.definition));
        let current = self
            .from
            .iter()
            .filter_map(|(name, from)| Some((*from, u64::MAX, self.definitions.get(name)?)));
        let mut definitions = DefinitionCache::default();
        let parsed = retired.chain(current).map(|(from, until, text)| {
            Ok(SagaTrigger {
                after_position: from,
                last_position: until,
                definition: definitions.get_or_decode(text.clone())?,
            })
        });
        parsed.collect()
    }
}

impl SagaTrigger {
    /// Returns the record's event if it starts this saga. The saga's own events do not.
    pub(super) fn matches(&self, record: &StoredRecord) -> Option<CloudEvent> {
        let SagaSpec { name, on, .. } = &self.definition.spec;
        let position = record.position.get();
        let applies = self.after_position < position && position <= self.last_position;
        if !applies || *on.as_ref()?.as_bytes() != *record.record.kind {
            return None;
        }
        CloudEvent::from_record(record).ok().filter(|event| event.source() != id::source(name))
    }
}
