//! Records deployments and instance readiness and exits on the timeline.
//!
//! Events come from comparing an app's status with the previous one. If an instance disappears
//! between two reads, its successor reports how it exited. Submodules cover store members,
//! releases, alarms, rollouts, scaling and runs.

mod alarms;
mod automation;
mod cluster;
pub(crate) mod nodes;
mod releases;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_controller::{ControlKeyspace, RangeWatcher};
use synod_events::AppKeyspaces;
use synod_jobs::{AppReadError, AppStatus, Jobs, ServiceStatus};
use synod_placement::{Exit, JobState};
use synod_proxy::DataPlaneView;
use synod_sagas::Sagas;
use synod_store::{Cluster, KeyRange, SYNOD, Store};
use synod_task::{TaskKind, Tasks};
use synod_telemetry::{Telemetry, TimelineEvent};

/// Changes within this interval are coalesced.
const COALESCE_INTERVAL: Duration = Duration::from_secs(1);

/// The longest that an unresponsive store may delay the daemon's shutdown.
const FINAL_REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct TimelineSources {
    pub(crate) control: ControlKeyspace,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) data_dir: PathBuf,
    pub(crate) keyspaces: AppKeyspaces,
    pub(crate) sagas: Sagas,
    pub(crate) view: Arc<DataPlaneView>,
    pub(crate) gateway_port: u16,
}

/// Records the daemon's start, and spawns the tasks that record later events.
pub(crate) fn start(
    sources: TimelineSources,
    telemetry: &Telemetry,
    now_ms: fn() -> u64,
    tasks: &Tasks,
) {
    let TimelineSources { control, store, cluster, data_dir, keyspaces, sagas, view, gateway_port } =
        sources;
    let version = env!("CARGO_PKG_VERSION");
    let text = format!("synod {version} started, with the gateway on port {gateway_port}");
    let (at_us, kind) = (now_ms() * 1000, "started".to_owned());
    telemetry.record_event(TimelineEvent { at_us, kind, text, ..TimelineEvent::default() });
    let jobs = Jobs::new(Arc::clone(&store));
    let monitor = alarms::AlarmMonitor { data_dir, jobs, keyspaces, sagas, view };
    let apps = run(store, telemetry.clone(), now_ms, tasks.clone());
    tasks.spawn(TaskKind::long_running("timeline").graceful(), apps);
    let members = cluster::run(cluster, telemetry.clone(), now_ms);
    tasks.spawn(TaskKind::long_running("timeline-of-members"), members);
    let alarms = alarms::run(monitor, telemetry.clone(), now_ms);
    tasks.spawn(TaskKind::long_running("alarms"), alarms);
    if control.is_supported() {
        let releases = releases::run(control, telemetry.clone(), at_us / 1000);
        tasks.spawn(TaskKind::long_running("timeline-of-releases"), releases);
    }
}

/// Watches the apps until `tasks` is cancelled. Events from before the start are not recorded
/// again.
async fn run(store: Arc<dyn Store>, telemetry: Telemetry, now_ms: fn() -> u64, tasks: Tasks) {
    let jobs = Jobs::new(Arc::clone(&store));
    let mut apps = AppTracker {
        jobs,
        telemetry,
        now_ms,
        last_statuses: BTreeMap::new(),
        is_first_refresh: true,
    };
    tokio::select! {
        biased;
        () = tasks.cancelled() => {}
        () = apps.follow(store) => {}
    }
    // The daemon may exit with its last app before the next refresh.
    let _ = tokio::time::timeout(FINAL_REFRESH_TIMEOUT, apps.refresh_all()).await;
}

/// Holds the last seen status of each app.
struct AppTracker {
    jobs: Jobs,
    telemetry: Telemetry,
    now_ms: fn() -> u64,
    last_statuses: BTreeMap<String, AppStatus>,
    is_first_refresh: bool,
}

impl AppTracker {
    /// Records events whenever an app changes.
    ///
    /// Cancel safety: an app's events are recorded and `last_statuses` is updated without an await
    /// in between.
    async fn follow(&mut self, store: Arc<dyn Store>) {
        let ranges = ["apps/", "instances/", "jobs/", "status/"].map(KeyRange::prefix);
        let mut follow = RangeWatcher::new(store, SYNOD, ranges);
        loop {
            let updates = follow.next().await;
            let names = updates.changes().filter_map(|(_, kv)| {
                let key = kv.key.to_text_lossy();
                key.split('/').nth(1).map(str::to_owned)
            });
            let changed = names.collect();
            self.refresh(changed).await;
            self.is_first_refresh = false;
            tokio::time::sleep(COALESCE_INTERVAL).await;
        }
    }

    async fn refresh_all(&mut self) {
        let existing = self.jobs.apps().await.unwrap_or_default().into_iter().map(|app| app.app);
        let all = existing.chain(self.last_statuses.keys().cloned()).collect();
        self.refresh(all).await;
    }

    async fn refresh(&mut self, apps: BTreeSet<String>) {
        for app in apps {
            let after = match self.jobs.status(&app).await {
                Ok(status) => Some(status),
                Err(AppReadError::NotFound(_)) => None,
                // The next refresh catches up.
                Err(_) => continue,
            };
            if !self.is_first_refresh {
                let now_us = (self.now_ms)() * 1000;
                let events = changes(&app, self.last_statuses.get(&app), after.as_ref(), now_us);
                events.into_iter().for_each(|event| self.telemetry.record_event(event));
            }
            match after {
                Some(after) => self.last_statuses.insert(app, after),
                None => self.last_statuses.remove(&app),
            };
        }
    }
}

/// Returns the events between two statuses of an app.
fn changes(
    app: &str,
    before: Option<&AppStatus>,
    after: Option<&AppStatus>,
    now_us: u64,
) -> Vec<TimelineEvent> {
    let event = |at_us, service: Option<&str>, instance: Option<&str>, kind: &str, text: String| {
        TimelineEvent {
            at_us,
            app: Some(app.to_owned()),
            service: service.map(str::to_owned),
            instance: instance.map(str::to_owned),
            kind: kind.to_owned(),
            text,
        }
    };
    let Some(after) = after else {
        let text = format!("{app} was taken down");
        return before.map(|_| event(now_us, None, None, "removed", text)).into_iter().collect();
    };
    let (old, new) = (before.map(instance_events).unwrap_or_default(), instance_events(after));
    let updates: Vec<_> = new.iter().filter(|(key, _)| !old.contains_key(*key)).collect();
    // Instance events have exact timestamps. Date the request that caused them no later than the
    // first one.
    let first_us = updates.iter().map(|((.., at_ms, _), _)| at_ms * 1000).min();
    let requested_us = first_us.map_or(now_us, |first_us| first_us.min(now_us));
    let mut events = Vec::new();
    if before.is_none_or(|before| before.generation != after.generation) {
        let versions = |status: &AppStatus| -> BTreeMap<String, String> {
            status
                .services
                .iter()
                .map(|service| (service.name.clone(), service.version.clone()))
                .collect()
        };
        let (old, new) = (before.map(versions).unwrap_or_default(), versions(after));
        // Changed files or variables replace instances without changing the version.
        let is_replaced = |name: &str| {
            let nonce = |status: &AppStatus| {
                status
                    .services
                    .iter()
                    .find(|service| service.name == name)
                    .map(|service| service.restart_nonce)
            };
            before.and_then(nonce) != nonce(after)
        };
        let removed = old
            .keys()
            .filter(|name| !new.contains_key(*name))
            .map(|name| format!("{name} (removed)"));
        let changed = new
            .iter()
            .filter(|(name, version)| old.get(*name) != Some(*version) || is_replaced(name))
            .map(|(name, _)| name.clone());
        let summary: Vec<String> =
            changed.chain(removed).chain(changed_routes(before, after)).collect();
        let summary = if summary.is_empty() { "no service".to_owned() } else { summary.join(", ") };
        events.push(event(
            requested_us,
            None,
            None,
            "deployed",
            format!("{app} was applied; changed: {summary}"),
        ));
    }
    for service in &after.services {
        let mut previous = before.iter().flat_map(|before| &before.services);
        let previous = previous.find(|previous| previous.name == service.name);
        for (at_us, kind, text) in automation::events(previous, service, now_us) {
            events.push(event(at_us, Some(&service.name), None, kind, text));
        }
        if let Some(kind) = previous.and_then(|previous| requested_action(previous, service)) {
            let text = format!("{} was {kind}", service.name);
            events.push(event(requested_us, Some(&service.name), None, kind, text));
        }
    }
    for (key, text) in updates {
        let (service, slot, at_ms, kind) = key;
        let text = format!("{service}/{slot} {text}");
        events.push(event(at_ms * 1000, Some(service.as_str()), None, kind, text));
    }
    events
}

/// Lists the added, changed and removed routes of an existing app.
fn changed_routes(before: Option<&AppStatus>, after: &AppStatus) -> Vec<String> {
    let Some(before) = before else { return Vec::new() };
    let (old, new) = (&before.routes, &after.routes);
    let changed = new.iter().filter(|(name, route)| old.get(*name) != Some(*route));
    let removed = old.keys().filter(|name| !new.contains_key(*name));
    let changed = changed.map(|(name, _)| format!("route {name}"));
    changed.chain(removed.map(|name| format!("route {name} (removed)"))).collect()
}

/// Returns the event kind if the service was stopped or restarted.
fn requested_action(before: &ServiceStatus, after: &ServiceStatus) -> Option<&'static str> {
    let restarts = |service: &ServiceStatus| {
        let reports = service.instances.iter().filter(|report| report.instance.run.is_none());
        reports.map(|report| report.instance.restart_nonce).max()
    };
    if before.desired == JobState::Run && after.desired == JobState::Stop {
        return Some("stopped");
    }
    if let Some(rollout) = &after.rollout {
        // Canaries may have a higher nonce than the stable instances.
        let is_same = before.rollout.as_ref().is_some_and(|it| it.state.id == rollout.state.id);
        return (is_same && before.restart_nonce < after.restart_nonce).then_some("restarted");
    }
    let is_restarted = restarts(before).is_some_and(|before| Some(before) < restarts(after));
    is_restarted.then_some("restarted")
}

/// Returns the texts of ready and exit events, keyed by service, slot, time and kind.
fn instance_events(status: &AppStatus) -> BTreeMap<(String, u32, u64, &'static str), String> {
    let mut events = BTreeMap::new();
    for service in &status.services {
        for report in service.instances.iter().filter(|report| report.instance.run.is_none()) {
            let mut add = |at_ms: u64, kind, text: String| {
                events.insert((service.name.clone(), report.instance.slot, at_ms, kind), text);
            };
            let describe = |exit: &Exit| match exit.failure {
                true => exit.cause.to_string(),
                false => format!("ended as it should: it {}", exit.cause),
            };
            let current_exit = report.status.as_ref().and_then(|status| status.exit.as_ref());
            for exit in current_exit.into_iter().chain(&report.instance.previous_exit) {
                add(exit.at_ms, "exited", describe(exit));
            }
            if let Some(ready_ms) = report.status.as_ref().and_then(|status| status.ready_ms) {
                let mut text = format!("is ready as {}", report.instance.id);
                for limit in report.status.iter().flat_map(|status| &status.unenforced_limits) {
                    text += &format!(", but {limit}");
                }
                add(ready_ms, "ready", text);
            }
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use synod_jobs::{AppState, InstanceReport, ServiceStatus};
    use synod_placement::{
        Bindings, Desired, ExitCause, Instance, JobState, JobSummary, ServiceState,
    };
    use synod_spec::{Kind, Route};

    use super::*;

    fn status(generation: u64, version: &str, previous_exit: Option<Exit>) -> AppStatus {
        let instance = Instance {
            id: format!("web-0-{generation}"),
            app: "shop".into(),
            service: "web".into(),
            slot: 0,
            version: version.into(),
            restart_nonce: 0,
            directory: 0,
            node: None,
            desired: Desired::Run,
            on_standby: false,
            wait_reasons: Vec::new(),
            failures: 0,
            restarts: 0,
            not_before_ms: 0,
            created_ms: 0,
            reservation: None,
            run: None,
            previous_exit,
        };
        let service = ServiceStatus {
            image: None,
            digest: None,
            resources: Default::default(),
            restart_when: Default::default(),
            rollout: None,
            autoscale: None,
            scaling: None,
            singleton: false,
            schedule: None,
            runs: Default::default(),
            exited_runs: Vec::new(),
            external: None,
            meshed: false,
            name: "web".into(),
            kind: Kind::Service,
            desired: JobState::Run,
            summary: JobSummary {
                app: "shop".into(),
                service: "web".into(),
                kind: Kind::Service,
                state: ServiceState::Ready,
                desired: 1,
                running: 1,
                ready: 1,
                reason: None,
            },
            version: version.into(),
            needs: Vec::new(),
            ports: Vec::new(),
            directories: Default::default(),
            restart_nonce: 0,
            instances: vec![InstanceReport { instance, status: None }],
            bindings: Bindings::default(),
        };
        AppStatus {
            app: "shop".into(),
            path: "/srv/app.toml".into(),
            generation,
            state: AppState::Run,
            revision: 1,
            services: vec![service],
            routes: Default::default(),
        }
    }

    #[test]
    fn deployment_lists_changed_routes() {
        let with_routes = |generation, routes: &[(&str, &str)]| {
            let route = |(name, path): &(&str, &str)| {
                let (name, path, host) = ((*name).to_owned(), (*path).to_owned(), String::new());
                (name.clone(), Route { name, host, path, ..Route::default() })
            };
            AppStatus {
                routes: routes.iter().map(route).collect(),
                ..status(generation, "a", None)
            }
        };
        let before = with_routes(1, &[("api", "/api"), ("old", "/old"), ("site", "/")]);
        let after = with_routes(2, &[("api", "/v2"), ("site", "/")]);
        let recorded = changes("shop", Some(&before), Some(&after), 9).remove(0);
        assert_eq!(recorded.text, "shop was applied; changed: route api, route old (removed)");
    }

    #[test]
    fn records_each_change_once() {
        let exit = |at_ms| {
            Some(Exit { cause: ExitCause::Code(3), failure: true, at_ms, unobserved: false })
        };
        let recorded = |before: Option<&AppStatus>, after: Option<&AppStatus>| -> Vec<_> {
            changes("shop", before, after, 9)
                .into_iter()
                .map(|event| (event.at_us, event.kind, event.text))
                .collect()
        };
        let (first, second) = (status(1, "a", exit(1)), status(2, "b", exit(2)));
        let late = changes("shop", Some(&first), Some(&second), 9_000_000).remove(0);
        assert_eq!(
            (late.kind.as_str(), late.at_us),
            ("deployed", 2000),
            "a deployment must not follow the exit it caused"
        );
        assert_eq!(recorded(Some(&first), Some(&first)), []);
        let texts = [
            (9, "deployed".to_owned(), "shop was applied; changed: web".to_owned()),
            (2000, "exited".to_owned(), "web/0 exited with code 3".to_owned()),
        ];
        assert_eq!(recorded(Some(&first), Some(&second)), texts);
        let mut stopped = first.clone();
        stopped.services[0].desired = JobState::Stop;
        assert_eq!(
            recorded(Some(&first), Some(&stopped)),
            [(9, "stopped".to_owned(), "web was stopped".to_owned())]
        );
        let mut again = first.clone();
        again.services[0].instances[0].instance.restart_nonce = 1;
        assert_eq!(
            recorded(Some(&first), Some(&again)),
            [(9, "restarted".to_owned(), "web was restarted".to_owned())]
        );
        (again.generation, again.services[0].restart_nonce) = (2, 1);
        assert_eq!(recorded(Some(&first), Some(&again))[0].2, "shop was applied; changed: web");
        assert_eq!(
            recorded(Some(&first), None),
            [(9, "removed".to_owned(), "shop was taken down".to_owned())]
        );
    }
}
