//! A watch event with a lazily cached encoding.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use prost::Message;
use synod_etcd_proto::mvccpb;
use synod_store::{Event, EventKind};

use crate::convert::key_value;

/// An event shared by all watchers of its key.
#[derive(Debug)]
pub(crate) struct SharedEvent {
    pub(crate) event: Arc<Event>,
    plain: OnceLock<Bytes>,
    with_prev: OnceLock<Bytes>,
}

impl SharedEvent {
    pub(super) fn new(event: Arc<Event>) -> Self {
        Self { event, plain: OnceLock::new(), with_prev: OnceLock::new() }
    }

    /// Returns the encoded event, optionally with the key's previous version.
    pub(crate) fn encoded(&self, with_prev: bool) -> Bytes {
        let with_prev = with_prev && self.event.prev.is_some();
        let slot = if with_prev { &self.with_prev } else { &self.plain };
        slot.get_or_init(|| encode(&self.event, with_prev)).clone()
    }

    /// Returns the approximate size in memory, in bytes.
    pub(super) fn weight(&self) -> usize {
        let prev = self.event.prev.as_ref().map_or(0, |prev| prev.weight());
        usize::try_from(self.event.kv.weight() + prev).unwrap_or(usize::MAX)
    }
}

fn encode(event: &Event, with_prev: bool) -> Bytes {
    let kind = match event.kind() {
        EventKind::Delete => mvccpb::event::EventType::Delete,
        EventKind::Put => mvccpb::event::EventType::Put,
    };
    let prev = event.prev.as_ref().filter(|_| with_prev);
    let event = mvccpb::Event {
        r#type: kind.into(),
        kv: Some(key_value(&event.kv)),
        prev_kv: prev.map(|prev| key_value(prev)),
    };
    event.encode_to_vec().into()
}
