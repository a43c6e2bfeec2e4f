//! Puts on the timeline what happens to apps: what was deployed, which instances became ready, how others ended.
//!
//! What the store says of an app is compared with what it said before. An instance may be gone before anybody looked;
//! the one after it says how it ended. The store's members and alarms have files of their own.

mod alarms;
mod cluster;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_controller::RangeWatcher;
use synod_events::AppKeyspaces;
use synod_jobs::{AppReadError, AppStatus, Jobs, ServiceStatus};
use synod_placement::{Exit, JobState};
use synod_proxy::DataPlaneView;
use synod_sagas::Sagas;
use synod_store::{Cluster, KeyRange, SYNOD, Store};
use synod_task::{TaskKind, Tasks};
use synod_telemetry::{Telemetry, TimelineEvent};

/// What changes within that time is seen as one change.
const PAUSE: Duration = Duration::from_secs(1);

/// How long a store that does not answer may keep the daemon from ending.
const LAST_LOOK_MAX: Duration = Duration::from_millis(500);

pub(crate) struct Told {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) data_dir: PathBuf,
    pub(crate) keyspaces: AppKeyspaces,
    pub(crate) sagas: Sagas,
    pub(crate) view: Arc<DataPlaneView>,
    pub(crate) gateway_port: u16,
}

/// Tells that the daemon has started, and from then on what happens, as tasks of `tasks`.
pub(crate) fn start(told: Told, telemetry: &Telemetry, now_ms: fn() -> u64, tasks: &Tasks) {
    let Told { store, cluster, data_dir, keyspaces, sagas, view, gateway_port } = told;
    let version = env!("CARGO_PKG_VERSION");
    let text = format!("synod {version} started, with the gateway on port {gateway_port}");
    let (at_us, kind) = (now_ms() * 1000, "started".to_owned());
    telemetry.record_event(TimelineEvent { at_us, kind, text, ..TimelineEvent::default() });
    let jobs = Jobs::new(Arc::clone(&store));
    let watched = alarms::Watched { data_dir, jobs, keyspaces, sagas, view };
    let apps = run(store, telemetry.clone(), now_ms, tasks.clone());
    tasks.spawn(TaskKind::long_running("timeline").graceful(), apps);
    let members = cluster::run(cluster, telemetry.clone(), now_ms);
    tasks.spawn(TaskKind::long_running("timeline-of-members"), members);
    let alarms = alarms::run(watched, telemetry.clone(), now_ms);
    tasks.spawn(TaskKind::long_running("alarms"), alarms);
}

/// Follows the apps until `tasks` are cancelled. What has happened before is not told again.
async fn run(store: Arc<dyn Store>, telemetry: Telemetry, now_ms: fn() -> u64, tasks: Tasks) {
    let jobs = Jobs::new(Arc::clone(&store));
    let mut apps = Apps { jobs, telemetry, now_ms, known: BTreeMap::new(), is_first: true };
    tokio::select! {
        biased;
        () = tasks.cancelled() => {}
        () = apps.follow(store) => {}
    }
    // A daemon ends with its last app, which is sooner than the next look.
    let _ = tokio::time::timeout(LAST_LOOK_MAX, apps.look_at_all()).await;
}

/// The apps as they were seen last.
struct Apps {
    jobs: Jobs,
    telemetry: Telemetry,
    now_ms: fn() -> u64,
    known: BTreeMap<String, AppStatus>,
    is_first: bool,
}

impl Apps {
    /// Cancel safety: an app is known as it was when its events were told.
    async fn follow(&mut self, store: Arc<dyn Store>) {
        let ranges = ["apps/", "instances/", "status/"].map(KeyRange::prefix);
        let mut follow = RangeWatcher::new(store, SYNOD, ranges);
        loop {
            let news = follow.next().await;
            let names = news.changes().filter_map(|(_, kv)| {
                let key = kv.key.to_text_lossy();
                key.split('/').nth(1).map(str::to_owned)
            });
            let changed = names.collect();
            self.look_at(changed).await;
            self.is_first = false;
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn look_at_all(&mut self) {
        let there = self.jobs.apps().await.unwrap_or_default().into_iter().map(|app| app.app);
        let all = there.chain(self.known.keys().cloned()).collect();
        self.look_at(all).await;
    }

    async fn look_at(&mut self, apps: BTreeSet<String>) {
        for app in apps {
            let after = match self.jobs.status(&app).await {
                Ok(status) => Some(status),
                Err(AppReadError::NotFound(_)) => None,
                // The next change tells the rest.
                Err(_) => continue,
            };
            if !self.is_first {
                let now_us = (self.now_ms)() * 1000;
                let events = changes(&app, self.known.get(&app), after.as_ref(), now_us);
                events.into_iter().for_each(|event| self.telemetry.record_event(event));
            }
            match after {
                Some(after) => self.known.insert(app, after),
                None => self.known.remove(&app),
            };
        }
    }
}

/// What has happened between two looks at an app.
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
    let (old, new) = (before.map(moments).unwrap_or_default(), moments(after));
    let news: Vec<_> = new.iter().filter(|(moment, _)| !old.contains_key(*moment)).collect();
    // What came of it is known to the millisecond, and stands behind it.
    let first_us = news.iter().map(|((.., at_ms, _), _)| at_ms * 1000).min();
    let asked_us = first_us.map_or(now_us, |first_us| first_us.min(now_us));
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
        // Edited files and other values of variables replace instances, and leave the version.
        let is_replaced = |name: &str| {
            let nonce = |status: &AppStatus| {
                status.services.iter().find(|one| one.name == name).map(|one| one.restart_nonce)
            };
            before.and_then(nonce) != nonce(after)
        };
        let gone = old
            .keys()
            .filter(|name| !new.contains_key(*name))
            .map(|name| format!("{name} (removed)"));
        let changed = new
            .iter()
            .filter(|(name, version)| old.get(*name) != Some(*version) || is_replaced(name))
            .map(|(name, _)| name.clone());
        let what: Vec<String> = changed.chain(gone).chain(routes(before, after)).collect();
        let what = if what.is_empty() { "no service".to_owned() } else { what.join(", ") };
        events.push(event(
            asked_us,
            None,
            None,
            "deployed",
            format!("{app} was applied; changed: {what}"),
        ));
    }
    for service in &after.services {
        let mut known = before.iter().flat_map(|before| &before.services);
        let known = known.find(|known| known.name == service.name);
        if let Some(kind) = known.and_then(|known| asked(known, service)) {
            let text = format!("{} was {kind}", service.name);
            events.push(event(asked_us, Some(&service.name), None, kind, text));
        }
    }
    for (moment, text) in news {
        let (service, slot, at_ms, kind) = moment;
        let text = format!("{service}/{slot} {text}");
        events.push(event(at_ms * 1000, Some(service.as_str()), None, kind, text));
    }
    events
}

/// The routes that are new, changed or gone in an app that was there.
fn routes(before: Option<&AppStatus>, after: &AppStatus) -> Vec<String> {
    let Some(before) = before else { return Vec::new() };
    let (old, new) = (&before.routes, &after.routes);
    let changed = new.iter().filter(|(name, route)| old.get(*name) != Some(*route));
    let gone = old.keys().filter(|name| !new.contains_key(*name));
    let changed = changed.map(|(name, _)| format!("route {name}"));
    changed.chain(gone.map(|name| format!("route {name} (removed)"))).collect()
}

/// What somebody asked for that is no new version.
fn asked(before: &ServiceStatus, after: &ServiceStatus) -> Option<&'static str> {
    let restarts = |service: &ServiceStatus| {
        service.instances.iter().map(|report| report.instance.restart_nonce).max()
    };
    if before.desired == JobState::Run && after.desired == JobState::Stop {
        return Some("stopped");
    }
    let is_again = restarts(before).is_some_and(|before| Some(before) < restarts(after));
    is_again.then_some("restarted")
}

/// When instances became ready or ended, by service, slot and time, and how.
fn moments(status: &AppStatus) -> BTreeMap<(String, u32, u64, &'static str), String> {
    let mut moments = BTreeMap::new();
    for service in &status.services {
        for report in &service.instances {
            let mut add = |at_ms: u64, kind, text: String| {
                moments.insert((service.name.clone(), report.instance.slot, at_ms, kind), text);
            };
            let ended = |exit: &Exit| match exit.failure {
                true => exit.cause.to_string(),
                false => format!("ended as it should: it {}", exit.cause),
            };
            let own = report.status.as_ref().and_then(|status| status.exit.as_ref());
            for exit in own.into_iter().chain(&report.instance.previous_exit) {
                add(exit.at_ms, "exited", ended(exit));
            }
            if let Some(ready_ms) = report.status.as_ref().and_then(|status| status.ready_ms) {
                add(ready_ms, "ready", format!("is ready as {}", report.instance.id));
            }
        }
    }
    moments
}

#[cfg(test)]
mod tests {
    use synod_jobs::{AppState, InstanceReport, ServiceStatus};
    use synod_placement::{Desired, ExitCause, Instance, JobState, JobSummary, ServiceState};
    use synod_spec::{Kind, Route};

    use super::*;

    fn status(generation: u64, version: &str, previous: Option<Exit>) -> AppStatus {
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
            previous_exit: previous,
        };
        let service = ServiceStatus {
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
    fn a_deployment_names_the_routes_that_changed() {
        let with = |generation, routes: &[(&str, &str)]| {
            let route = |(name, path): &(&str, &str)| {
                let (name, path, host) = ((*name).to_owned(), (*path).to_owned(), String::new());
                (name.clone(), Route { name, host, path, to: Vec::new(), timeout: PAUSE })
            };
            AppStatus {
                routes: routes.iter().map(route).collect(),
                ..status(generation, "a", None)
            }
        };
        let before = with(1, &[("api", "/api"), ("old", "/old"), ("site", "/")]);
        let after = with(2, &[("api", "/v2"), ("site", "/")]);
        let told = changes("shop", Some(&before), Some(&after), 9).remove(0);
        assert_eq!(told.text, "shop was applied; changed: route api, route old (removed)");
    }

    #[test]
    fn an_exit_is_told_once_and_a_deployment_names_what_changed() {
        let exit = |at_ms| {
            Some(Exit { cause: ExitCause::Code(3), failure: true, at_ms, unobserved: false })
        };
        let told = |before: Option<&AppStatus>, after: Option<&AppStatus>| -> Vec<_> {
            changes("shop", before, after, 9)
                .into_iter()
                .map(|event| (event.at_us, event.kind, event.text))
                .collect()
        };
        let (one, two) = (status(1, "a", exit(1)), status(2, "b", exit(2)));
        let late = changes("shop", Some(&one), Some(&two), 9_000_000).remove(0);
        assert_eq!((late.kind.as_str(), late.at_us), ("deployed", 2000), "what failed came after");
        assert_eq!(told(Some(&one), Some(&one)), []);
        let texts = [
            (9, "deployed".to_owned(), "shop was applied; changed: web".to_owned()),
            (2000, "exited".to_owned(), "web/0 exited with code 3".to_owned()),
        ];
        assert_eq!(told(Some(&one), Some(&two)), texts);
        let mut stopped = one.clone();
        stopped.services[0].desired = JobState::Stop;
        assert_eq!(
            told(Some(&one), Some(&stopped)),
            [(9, "stopped".to_owned(), "web was stopped".to_owned())]
        );
        let mut again = one.clone();
        again.services[0].instances[0].instance.restart_nonce = 1;
        assert_eq!(
            told(Some(&one), Some(&again)),
            [(9, "restarted".to_owned(), "web was restarted".to_owned())]
        );
        (again.generation, again.services[0].restart_nonce) = (2, 1);
        assert_eq!(told(Some(&one), Some(&again))[0].2, "shop was applied; changed: web");
        assert_eq!(
            told(Some(&one), None),
            [(9, "removed".to_owned(), "shop was taken down".to_owned())]
        );
    }
}
