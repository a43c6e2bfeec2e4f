//! Records one event for each release, including changes of configurations and secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use synod_controller::{ControlKeyspace, RangeWatcher, VersionedRecord};
use synod_jobs::{PlanChange, PlanTarget, ValueKind, ValueVersion, keys};
use synod_placement::Bindings;
use synod_releases::{Release, ReleaseCause, ReleaseStore, ReleaseSummary, SUMMARIES};
use synod_store::{EventKind, KeyRange, KeyspaceId, SYNOD};
use synod_telemetry::{Telemetry, TimelineEvent};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Records the releases made since `started_ms`. Never returns.
pub(super) async fn run(control: ControlKeyspace, telemetry: Telemetry, started_ms: u64) {
    let keyspace = wait_for_keyspace(&control).await;
    let mut watcher =
        RangeWatcher::new(control.store().clone(), keyspace, [KeyRange::prefix(SUMMARIES)]);
    let store = ReleaseStore::new(control);
    let mut newest = BTreeMap::<String, (u64, Bindings)>::new();
    loop {
        let update = watcher.next().await;
        let puts = update.changes().filter(|(kind, _)| *kind == EventKind::Put);
        for kv in puts.map(|(_, kv)| kv).collect::<Vec<_>>() {
            let Ok((number, summary)) = ReleaseSummary::from_key_value(kv) else { continue };
            let key = kv.key.to_text_lossy();
            let app = key.split('/').nth(1).unwrap_or_default();
            let (seen, bindings) = newest.entry(app.to_owned()).or_default();
            // The watcher lists all releases again after a compaction.
            if number <= *seen {
                continue;
            }
            if summary.note.at_ms >= started_ms
                && summary.cause != ReleaseCause::Existing
                && let Ok(release) = store.get(app, Some(number)).await
            {
                telemetry.record_event(to_event(&release, bindings));
            }
            (*seen, *bindings) = (number, summary.bindings);
        }
    }
}

/// Opening the keyspace is a write, so this waits until there is an app.
async fn wait_for_keyspace(control: &ControlKeyspace) -> KeyspaceId {
    let mut apps =
        RangeWatcher::new(control.store().clone(), SYNOD, [KeyRange::prefix(keys::APPS)]);
    while apps.next().await.changes().next().is_none() {}
    loop {
        if let Ok(keyspace) = control.id().await {
            return keyspace;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The text starts with the release's number, which the console reads, and ends with the list that
/// [`TimelineEvent::is_about`] reads.
fn to_event(release: &Release, before: &Bindings) -> TimelineEvent {
    let ReleaseSummary { number, note, cause, bindings, .. } = &release.summary;
    let kind = match cause {
        ReleaseCause::Config { .. } => "config",
        ReleaseCause::Secret { .. } => "secret",
        ReleaseCause::Apply | ReleaseCause::Existing | ReleaseCause::Rollback { .. } => "release",
    };
    let values: Vec<_> = ValueVersion::difference(bindings, before).collect();
    let mut parts: Vec<_> = values.iter().map(ValueVersion::to_string).collect();
    if kind == "release" || parts.is_empty() {
        parts.insert(0, cause.to_string());
    }
    if !note.message.is_empty() {
        parts.push(format!("\"{}\"", note.message));
    }
    let author =
        if note.author.is_empty() { String::new() } else { format!(" by {}", note.author) };
    let changed = changed_objects(release, &values);
    TimelineEvent {
        at_us: note.at_ms.saturating_mul(1000),
        app: Some(release.manifest.app.name.clone()),
        kind: kind.to_owned(),
        text: format!("release {number}{author}: {}; changed: {changed}", parts.join(", ")),
        ..TimelineEvent::default()
    }
}

/// Lists the services and routes that the release changed, or that use one of `values`.
fn changed_objects(release: &Release, values: &[ValueVersion<'_>]) -> String {
    let rows = release.summary.changes.iter().filter_map(|row| {
        let suffix = if row.change == PlanChange::Remove { " (removed)" } else { "" };
        match row.target {
            PlanTarget::Route => Some(format!("route {}{suffix}", row.name)),
            PlanTarget::Service => Some(format!("{}{suffix}", row.name)),
            _ => None,
        }
    });
    let users = release.manifest.app.services.values().filter(|service| {
        values.iter().any(|value| match value.kind {
            ValueKind::Config => service.config_names().contains(value.name),
            ValueKind::Secret => service.secret_names().contains(value.name),
        })
    });
    let names: BTreeSet<_> = rows.chain(users.map(|service| service.name.clone())).collect();
    if names.is_empty() { "no service".to_owned() } else { Vec::from_iter(names).join(", ") }
}
