//! Keeps other nodes' instances out of a node's mirror, without the cost of decoding them.

use synod_controller::RangeUpdate;
use synod_store::{EventKind, KeyValue};

use crate::keys::ObjectKey;
use crate::mirror::JobsMirror;

/// Applies the part of `update` that concerns `node`. Returns whether there was any.
pub(crate) fn apply(mirror: &mut JobsMirror, node: &str, update: &RangeUpdate) -> bool {
    if update.is_snapshot() {
        *mirror = JobsMirror::default();
    }
    update.changes().fold(update.is_snapshot(), |has_changed, (kind, kv)| {
        apply_change(mirror, node, kind, kv) | has_changed
    })
}

fn apply_change(mirror: &mut JobsMirror, node: &str, kind: EventKind, kv: &KeyValue) -> bool {
    let may_be_mirrored = |app: &str, id: &str| {
        mirror.apps.get(app).is_some_and(|state| {
            state.instances.contains_key(id)
                || state.statuses.contains_key(id)
                || !state.corrupt.is_empty()
        })
    };
    match ObjectKey::parse(&kv.key) {
        Some(ObjectKey::Instance { app, id })
            if kind == EventKind::Delete || placed_on(&kv.value).is_some_and(|on| on != node) =>
        {
            may_be_mirrored(app, id) && mirror.on_change(EventKind::Delete, kv)
        }
        // An instance precedes its status, both in time and in key order.
        Some(ObjectKey::Status { app, id }) => {
            may_be_mirrored(app, id) && mirror.on_change(kind, kv)
        }
        Some(ObjectKey::App { .. } | ObjectKey::Instance { .. } | ObjectKey::Job { .. }) => {
            mirror.on_change(kind, kv)
        }
        _ => false,
    }
}

/// Returns the node in an encoded instance. The pattern cannot occur inside a JSON string, where
/// quotes are escaped.
fn placed_on(value: &[u8]) -> Option<&str> {
    let (_, rest) = str::from_utf8(value).ok()?.split_once(r#""node":""#)?;
    Some(rest.split_once('"')?.0).filter(|name| !name.contains('\\'))
}
