//! Alarms: what needs somebody. One is told when it begins, and when it is over.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use synod_diagnose::disks;
use synod_diagnosis::DiskFacts;
use synod_events::AppKeyspaces;
use synod_jobs::Jobs;
use synod_proxy::DataPlaneView;
use synod_sagas::{SagaFilter, Sagas};
use synod_telemetry::{Telemetry, TimelineEvent};

/// Disks, and how full apps are, tell nobody when they change.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// A disk with less free is nearly full: telemetry begins to go then.
const FREE_BYTES_MIN: u64 = 512 << 20;

/// An app with so many stuck sagas has an alarm for each of these alone.
const SAGAS_MAX: usize = 100;

/// What may need somebody.
pub(super) struct AlarmMonitor {
    pub(super) data_dir: PathBuf,
    pub(super) jobs: Jobs,
    pub(super) keyspaces: AppKeyspaces,
    pub(super) sagas: Sagas,
    pub(super) view: Arc<DataPlaneView>,
}

/// What is wrong, by the app and the thing.
type Alarms = BTreeMap<(Option<String>, String), String>;

/// Looks for ever. An alarm that goes on when the daemon starts is told again.
pub(super) async fn run(monitor: AlarmMonitor, telemetry: Telemetry, now_ms: fn() -> u64) {
    let mut known = Alarms::new();
    loop {
        // A store that does not answer says nothing about what it holds.
        if let Ok(active) = monitor.poll().await {
            for event in changes(&known, &active, now_ms() * 1000) {
                telemetry.record_event(event);
            }
            known = active;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl AlarmMonitor {
    async fn poll(&self) -> Result<Alarms> {
        let apps = self.jobs.apps().await?.into_iter().map(|overview| overview.app);
        let apps: BTreeSet<String> = apps.collect();
        let mut alarms = self.full_disks(&apps).await?;
        for rejected in self.view.rejected() {
            let reason = format!("is not applied: {}", rejected.reason);
            alarms.insert((None, rejected.object), reason);
        }
        let keyspaces = self.keyspaces.opened().into_iter();
        for (app, keyspace) in keyspaces.filter(|(app, _)| apps.contains(app)) {
            if self.keyspaces.is_nearly_full(keyspace).await? {
                let text = "are nearly as many as fit; new ones will be refused".to_owned();
                alarms.insert((Some(app.clone()), format!("the keys of {app}")), text);
            }
            let filter = SagaFilter { state: Some("stuck".into()), saga: None, limit: SAGAS_MAX };
            for saga in self.sagas.list(keyspace, &filter).await? {
                let synod_sagas::SagaView { id, why: reason, .. } =
                    synod_client::decode_saga(&saga)?;
                let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
                alarms
                    .insert((Some(app.clone()), format!("saga {id}")), format!("is stuck{reason}"));
            }
        }
        Ok(alarms)
    }

    async fn full_disks(&self, apps: &BTreeSet<String>) -> Result<Alarms> {
        let mut writes = vec![(self.data_dir.clone(), "the daemon".to_owned())];
        for name in apps {
            // One that was just taken down, or can't be read, writes nothing that is known.
            let Ok(app) = self.jobs.app(name).await else { continue };
            writes.extend(app.services.values().map(|service| disks::write_dir(name, service)));
        }
        // A disk that is reached by the network may take its time.
        let disks = tokio::task::spawn_blocking(|| disks::group_by_disk(writes)).await?;
        let alarm = |disk: DiskFacts| {
            let [free, size] = [disk.free, disk.size].map(|bytes| bytes >> 20);
            let writers = disk.services.join(", ");
            let text = format!("has {free} MiB free of {size}, and is written by {writers}");
            ((None, format!("the disk at {}", disk.path)), text)
        };
        Ok(disks.into_iter().filter(is_nearly_full).map(alarm).collect())
    }
}

fn is_nearly_full(disk: &DiskFacts) -> bool {
    disk.free < FREE_BYTES_MIN && disk.free < disk.size / 10
}

fn changes(before: &Alarms, after: &Alarms, at_us: u64) -> Vec<TimelineEvent> {
    let event = |app: &Option<String>, kind: &str, text: String| {
        let (app, kind) = (app.clone(), kind.to_owned());
        TimelineEvent { at_us, app, kind, text, ..TimelineEvent::default() }
    };
    let raised = after.iter().filter(|(key, _)| !before.contains_key(*key));
    let raised =
        raised.map(|((app, subject), text)| event(app, "alarm", format!("{subject} {text}")));
    let resolved = before.iter().filter(|(key, _)| !after.contains_key(*key));
    let resolved = resolved.map(|((app, subject), text)| {
        event(app, "alarm-over", format!("it is over that {subject} {text}"))
    });
    raised.chain(resolved).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_alarm_start_and_end() {
        let alarms = |free: u64| {
            let key = (None, "the disk with /srv".to_owned());
            Alarms::from([(key, format!("has {free} MiB free of 9000"))])
        };
        let recorded = |before: &Alarms, after: &Alarms| -> Vec<_> {
            changes(before, after, 7).into_iter().map(|event| (event.kind, event.text)).collect()
        };
        let none = Alarms::new();
        let text = "the disk with /srv has 20 MiB free of 9000";
        assert_eq!(recorded(&none, &alarms(20)), [("alarm".to_owned(), text.to_owned())]);
        assert_eq!(recorded(&alarms(20), &alarms(19)), []);
        let resolved = format!("it is over that {text}");
        assert_eq!(recorded(&alarms(20), &none), [("alarm-over".to_owned(), resolved)]);
    }

    #[test]
    fn threshold_scales_down_for_small_disks() {
        let disk = |free: u64, size: u64| {
            let (path, services) = ("/srv".to_owned(), Vec::new());
            DiskFacts { path, free: free << 20, size: size << 20, services }
        };
        assert!(is_nearly_full(&disk(300, 9000)));
        assert!(!is_nearly_full(&disk(600, 9000)));
        assert!(!is_nearly_full(&disk(300, 400)));
    }
}
