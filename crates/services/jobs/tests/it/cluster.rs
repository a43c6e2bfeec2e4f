//! A test cluster with an in-memory store, and manifest fixtures.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synod_jobs::{AppStatus, ApplyParams, ControlLoop, ControlLoopOptions, Jobs};
use synod_spec::{
    App, Health, Kind, Need, NeedCondition, Port, Protocol, Reload, Resources, Restart,
    RestartWhen, Route, RouteTarget, Service, Stop, Template, TemplateSegment,
};
use synod_store::{KeyRange, KeyValue, Op, Put, RangeRequest, SYNOD, Store, Txn};
use synod_testkit::MemoryStore;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The limit for every wait, on the paused clock.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) struct JobsCluster {
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) jobs: Jobs,
    started: Instant,
}

impl JobsCluster {
    pub(crate) fn new() -> Self {
        let store = Arc::new(MemoryStore::new());
        let jobs = Jobs::new(store.clone());
        Self { store, jobs, started: Instant::now() }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        now_ms(self.started)
    }

    /// Starts a control loop. Using or dropping the returned sender cancels it.
    pub(crate) fn start_loop(&self, holder: &str) -> (oneshot::Sender<()>, JoinHandle<()>) {
        self.start_loop_on(self.store.clone(), holder)
    }

    pub(crate) fn start_loop_on(
        &self,
        store: Arc<dyn Store>,
        holder: &str,
    ) -> (oneshot::Sender<()>, JoinHandle<()>) {
        let (cancel, cancelled) = oneshot::channel();
        let started = self.started;
        let options = ControlLoopOptions::new(holder, move || now_ms(started));
        let control = ControlLoop::new(store, options);
        let run = async move {
            let cancelled = async { drop(cancelled.await) };
            control.run(Box::pin(cancelled)).await.expect("the store is running");
        };
        (cancel, tokio::spawn(run))
    }

    /// Waits until the app's status satisfies `predicate`.
    pub(crate) async fn wait_until(
        &self,
        app: &str,
        predicate: impl Fn(&AppStatus) -> bool,
    ) -> AppStatus {
        let mut watch = self.jobs.watch_status(app).await.unwrap();
        let mut last = None;
        let wait = async {
            loop {
                last = watch.next().await.unwrap();
                if let Some(status) = last.as_ref().filter(|status| predicate(status)) {
                    return status.clone();
                }
            }
        };
        match tokio::time::timeout(TIMEOUT, wait).await {
            Ok(status) => status,
            Err(_) => panic!("timed out waiting for the app; last status: {last:#?}"),
        }
    }

    pub(crate) async fn wait_until_removed(&self, app: &str) {
        let mut watch = self.jobs.watch_status(app).await.unwrap();
        let wait = async { while watch.next().await.unwrap().is_some() {} };
        tokio::time::timeout(TIMEOUT, wait).await.expect("the app is removed");
    }

    pub(crate) async fn put(&self, key: &str, value: &str) {
        let put = Put::new(SYNOD, key, value);
        self.store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
    }

    pub(crate) async fn keys(&self, prefix: &str) -> Vec<String> {
        self.dump(prefix).await.into_iter().map(|(key, _)| key).collect()
    }

    /// Returns the keys and values under `prefix`.
    pub(crate) async fn dump(&self, prefix: &str) -> Vec<(String, String)> {
        let request = RangeRequest::new(SYNOD, KeyRange::prefix(prefix));
        let read = self.store.range(request, synod_store::Consistency::Linearizable).await;
        let show = |kv: &Arc<KeyValue>| (kv.key.to_text_lossy(), kv.value.to_text_lossy());
        read.unwrap().kvs.iter().map(show).collect()
    }
}

fn now_ms(started: Instant) -> u64 {
    1_000_000 + u64::try_from(started.elapsed().as_millis()).unwrap()
}

pub(crate) fn service(name: &str) -> Service {
    let port =
        Port { name: "http".into(), number: None, protocol: Protocol::Http, publish: Vec::new() };
    let [backoff_min, backoff_max, reset] = [1, 60, 60].map(Duration::from_secs);
    Service {
        name: name.into(),
        kind: Kind::Service,
        run: vec![literal("./server")],
        dir: PathBuf::from("/shop"),
        data: None,
        build: None,
        instances: 1,
        ports: vec![port],
        needs: Vec::new(),
        env: BTreeMap::new(),
        health: Health { ready: None, live: None, start: None },
        restart: Restart {
            backoff_min,
            backoff_max,
            reset,
            ok_exit: vec![0],
            tries: None,
            when: RestartWhen::Always,
        },
        stop: Stop { signal: "TERM".into(), grace: Duration::from_secs(10) },
        update_order: None,
        update_parallel: None,
        rollout: None,
        autoscale: None,
        schedule: None,
        singleton: false,
        container: None,
        artifact: None,
        resources: Resources::default(),
        close_stdin: false,
        merge_otel_env: false,
        external: None,
        consul: None,
        place: synod_spec::Placement::default(),
        env_files: Vec::new(),
        user: None,
        watch: Vec::new(),
        files: BTreeMap::new(),
        reload: Reload::Roll,
        resilience: synod_spec::Resilience::default(),
    }
}

pub(crate) fn task(name: &str) -> Service {
    Service { kind: Kind::Task, ports: Vec::new(), ..service(name) }
}

pub(crate) fn needs(mut service: Service, needs: &[(&str, NeedCondition)]) -> Service {
    let need = |(name, condition): &(&str, NeedCondition)| Need {
        service: (*name).into(),
        condition: *condition,
    };
    service.needs = needs.iter().map(need).collect();
    service
}

pub(crate) fn literal(text: &str) -> Template {
    Template { segments: vec![TemplateSegment::Literal(text.into())] }
}

pub(crate) fn route(name: &str, service: &str) -> Route {
    let target = RouteTarget { service: service.into(), port: "http".into(), weight: 1 };
    Route {
        name: name.into(),
        host: "shop.localhost".into(),
        path: "/".into(),
        to: vec![target],
        ..Route::default()
    }
}

pub(crate) fn app(name: &str, services: impl IntoIterator<Item = Service>) -> ApplyParams {
    let services = services.into_iter().map(|service| (service.name.clone(), service));
    let app = App {
        name: name.into(),
        path: PathBuf::from("/shop/app.toml"),
        services: services.collect(),
        routes: BTreeMap::new(),
        subscriptions: BTreeMap::new(),
        sagas: BTreeMap::new(),
        schedules: BTreeMap::new(),
        retention: synod_spec::Retention::default(),
        configs: BTreeMap::new(),
        secrets: BTreeMap::new(),
        mesh: None,
    };
    ApplyParams {
        app,
        builds: BTreeMap::new(),
        sources: BTreeMap::new(),
        orphan_after_ms: None,
        force: false,
        on_save: false,
        skip_canary: false,
    }
}

/// Returns an app in which `web` needs `order`, which needs `stock` and the task `seed`.
pub(crate) fn shop() -> ApplyParams {
    use NeedCondition::{Done, Ready};
    let order = needs(service("order"), &[("stock", Ready), ("seed", Done)]);
    let web = needs(service("web"), &[("order", Ready)]);
    let seed = needs(task("seed"), &[("stock", Ready)]);
    app("shop", [service("stock"), seed, order, web])
}
