//! Measures the time from writing an instance to the store until its status is running. The slowest
//! of the 100 samples is the p99.
//!
//! The store is in memory; a durable one adds its write latency twice. This program also acts as
//! the shim.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use synod_agent::{Agent, AgentOptions, GatewayProgress};
use synod_jobs::{AppRecord, AppState, keys};
use synod_placement::{
    Bindings, DataDirectories, Desired, Instance, InstanceStatus, Job, JobState, Phase,
};
use synod_spec::{
    App, Health, Kind, Reload, Resources, Restart, RestartWhen, Service, Stop, Template,
    TemplateSegment,
};
use synod_store::{
    DeleteRange, KeyRange, Op, Put, Revision, SYNOD, Store, Txn, Watch, WatchRequest,
};
use synod_task::{TaskKind, Tasks};
use synod_testkit::MemoryStore;
use tokio::runtime::Runtime;
use tokio::sync::watch;

fn main() -> ExitCode {
    if std::env::args().nth(1).as_deref() == Some("shim") {
        return synod_shim::main();
    }
    divan::main();
    ExitCode::SUCCESS
}

#[divan::bench(name = "instance/declared_to_running", sample_count = 100, sample_size = 1)]
fn declared_to_running(bencher: divan::Bencher<'_, '_>) {
    let runtime = Runtime::new().unwrap();
    let data = tempfile::tempdir().unwrap();
    let store = MemoryStore::new();
    let tasks = Tasks::new();
    let revision = watch::Sender::new(Revision::new(u64::MAX));
    let gateway = GatewayProgress { routed: revision.subscribe(), drained: revision.subscribe() };
    let options =
        AgentOptions::new("local", data.path(), Arc::new(store.clone()), gateway, tasks.child());
    runtime.block_on(async {
        declare_app(&store).await;
        tasks.spawn(TaskKind::transient("agent"), Agent::run(options));
        // Warm up, because the first start also waits for the agent.
        run(&store, 0).await;
        stop(&store, 0).await;
    });
    let mut serial = 0;
    let next = || {
        serial += 1;
        serial
    };
    bencher.with_inputs(next).bench_local_values(|serial| {
        runtime.block_on(run(&store, serial));
        StopOnDrop { runtime: &runtime, store: &store, serial }
    });
    runtime.block_on(tasks.shutdown(Duration::from_secs(10))).0.clear();
}

/// Stops an instance when dropped, which divan does outside the measured time.
struct StopOnDrop<'a> {
    runtime: &'a Runtime,
    store: &'a MemoryStore,
    serial: u64,
}

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.runtime.block_on(stop(self.store, self.serial));
    }
}

async fn declare_app(store: &MemoryStore) {
    let text = |text: &str| Template { segments: vec![TemplateSegment::Literal(text.into())] };
    let service = Service {
        name: "web".into(),
        kind: Kind::Service,
        run: vec![text("sleep"), text("1000")],
        dir: "/".into(),
        data: None,
        build: None,
        instances: 1,
        ports: Vec::new(),
        needs: Vec::new(),
        env: BTreeMap::new(),
        health: Health { ready: None, live: None, start: None },
        restart: Restart {
            backoff_min: Duration::from_secs(1),
            backoff_max: Duration::from_secs(60),
            reset: Duration::from_secs(60),
            ok_exit: vec![0],
            tries: None,
            when: RestartWhen::Always,
        },
        stop: Stop { signal: "KILL".into(), grace: Duration::from_secs(10) },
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
    };
    let record = AppRecord {
        app: App {
            name: "bench".into(),
            path: "/app.toml".into(),
            services: BTreeMap::from([("web".into(), service.clone())]),
            routes: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            sagas: BTreeMap::new(),
            schedules: BTreeMap::new(),
            retention: synod_spec::Retention::default(),
            configs: BTreeMap::new(),
            secrets: BTreeMap::new(),
            mesh: None,
        },
        builds: BTreeMap::new(),
        sources: BTreeMap::new(),
        orphan_after_ms: Some(1000),
        generation: 1,
        state: AppState::Run,
        retired_rules: Vec::new(),
    };
    let job = Job {
        app: "bench".into(),
        spec: service,
        version: "1".into(),
        restart_nonce: 0,
        state: JobState::Run,
        environment: None,
        directories: DataDirectories::default(),
        manual_restart_nonce: 0,
        bindings: Bindings::default(),
        values_digest: None,
        stable: None,
        rollout: None,
        scaling: None,
        runs: Default::default(),
    };
    put(store, &keys::app("bench"), &record).await;
    put(store, &keys::job("bench", "web"), &job).await;
}

async fn put<T: synod_jobs::format::StoredValue>(store: &MemoryStore, key: &str, value: &T) {
    let put = Put::new(SYNOD, key, keys::encode(key, value).unwrap());
    store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
}

fn instance(serial: u64, desired: Desired) -> Instance {
    Instance {
        id: format!("web-0-{serial}"),
        app: "bench".into(),
        service: "web".into(),
        slot: 0,
        version: "1".into(),
        restart_nonce: 0,
        directory: 0,
        node: Some("local".into()),
        desired,
        on_standby: false,
        wait_reasons: Vec::new(),
        failures: 0,
        restarts: 0,
        not_before_ms: 0,
        created_ms: serial,
        reservation: None,
        run: None,
        previous_exit: None,
    }
}

async fn run(store: &MemoryStore, serial: u64) {
    let mut statuses = watch_status(store, serial).await;
    let instance = instance(serial, Desired::Run);
    put(store, &keys::instance("bench", &instance.id), &instance).await;
    wait_for_phase(&mut statuses, Phase::Running).await;
}

async fn stop(store: &MemoryStore, serial: u64) {
    let mut statuses = watch_status(store, serial).await;
    let instance = instance(serial, Desired::Stop);
    let key = keys::instance("bench", &instance.id);
    put(store, &key, &instance).await;
    wait_for_phase(&mut statuses, Phase::Exited).await;
    let keys = [key, keys::status("bench", &instance.id)];
    let delete = |key| Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)));
    store.txn(Txn::new(keys.map(delete).into())).await.unwrap();
}

async fn watch_status(store: &MemoryStore, serial: u64) -> Watch {
    let range = KeyRange::key(keys::status("bench", &format!("web-0-{serial}")));
    store.watch(WatchRequest { keyspace: SYNOD, range, from: None }).await.unwrap()
}

async fn wait_for_phase(statuses: &mut Watch, phase: Phase) {
    loop {
        for event in statuses.next().await.unwrap().events {
            let status: InstanceStatus = keys::decode(&event.kv).unwrap();
            if status.phase >= phase {
                assert_eq!(status.phase, phase, "{status:?}");
                return;
            }
        }
    }
}
