//! Finds the delayed events that lose their last consumer with a new manifest.

use std::collections::BTreeMap;

use synod_spec::App;
use synod_store::{Error, KeyspaceId, Store};

use super::counted;
use crate::types::Types;
use crate::{Event, later};

const PAGE_LEN: usize = 1000;
const PAGES_MAX: usize = 10;

/// Returns a note for each pattern of `on` that is removed although delayed events match it.
pub(super) async fn notes(
    store: &dyn Store,
    keyspace: KeyspaceId,
    before: &App,
    now: &App,
) -> Result<Vec<String>, Error> {
    let consumed = Types::new(&patterns(now));
    let mut removed: BTreeMap<String, (Types, u64)> = BTreeMap::new();
    for pattern in patterns(before).into_iter().filter(|one| !consumed.contain(one.as_bytes())) {
        removed.insert(pattern.clone(), (Types::new(&[pattern]), 0));
    }
    if removed.is_empty() {
        return Ok(Vec::new());
    }
    let (mut next, mut checked) = (None::<synod_store::Bytes>, 0);
    for _ in 0..PAGES_MAX {
        let page = later(store, keyspace, next.as_deref(), PAGE_LEN).await?;
        for event in page.events.iter().filter_map(|json| Event::from_json(json).ok()) {
            let kind = event.kind().as_bytes();
            for (types, count) in removed.values_mut() {
                *count += u64::from(types.contain(kind) && !consumed.contain(kind));
            }
        }
        checked += page.events.len();
        next = page.next;
        if next.is_none() {
            break;
        }
    }
    let partial = next.map(|_| format!(" (only the next {checked} were checked)"));
    let affected = removed.iter().filter(|(_, (_, count))| *count > 0 || partial.is_some());
    let notes = affected.map(|(pattern, (_, count))| {
        format!(
            "{} of type {pattern} will match no `on` when due{}: see `synod event ls --later`",
            counted(*count, "delayed event"),
            partial.as_deref().unwrap_or_default()
        )
    });
    Ok(notes.collect())
}

/// Returns the `on` patterns of all subscriptions and sagas.
fn patterns(app: &App) -> Vec<String> {
    let subscribed = app.subscriptions.values().flat_map(|spec| &spec.on);
    subscribed.chain(app.sagas.values().filter_map(|saga| saga.on.as_ref())).cloned().collect()
}
