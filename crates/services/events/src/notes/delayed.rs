//! Finds the delayed events that lose their last consumer with a new manifest.

use std::collections::BTreeMap;

use synod_spec::App;
use synod_store::{Error, KeyspaceId, Store};

use super::pluralize;
use crate::type_filter::TypeFilter;
use crate::{CloudEvent, list_delayed};

const PAGE_LEN: usize = 1000;
const PAGES_MAX: usize = 10;

/// Returns a note for each pattern of `on` that is removed although delayed events match it.
pub(super) async fn lost_consumer_notes(
    store: &dyn Store,
    keyspace: KeyspaceId,
    before: &App,
    after: &App,
) -> Result<Vec<String>, Error> {
    let consumed = TypeFilter::new(&patterns(after));
    let mut removed: BTreeMap<String, (TypeFilter, u64)> = BTreeMap::new();
    for pattern in
        patterns(before).into_iter().filter(|pattern| !consumed.matches(pattern.as_bytes()))
    {
        removed.insert(pattern.clone(), (TypeFilter::new(&[pattern]), 0));
    }
    if removed.is_empty() {
        return Ok(Vec::new());
    }
    let (mut next, mut checked) = (None::<synod_store::Bytes>, 0);
    for _ in 0..PAGES_MAX {
        let page = list_delayed(store, keyspace, next.as_deref(), PAGE_LEN).await?;
        for event in page.events.iter().filter_map(|json| CloudEvent::from_json(json).ok()) {
            let kind = event.kind().as_bytes();
            for (types, count) in removed.values_mut() {
                *count += u64::from(types.matches(kind) && !consumed.matches(kind));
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
            pluralize(*count, "delayed event"),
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
