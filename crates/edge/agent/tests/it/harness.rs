//! A test node with a real agent. Tests play the control plane by writing to its store.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use synod_agent::{Agent, AgentOptions, GatewayProgress, offline};
use synod_jobs::{AppRecord, AppState, keys};
use synod_logs::{LogLine, LogQuery, LogReader, LogStream, SegmentLimits};
use synod_placement::{
    Bindings, DataDirectories, Desired, Instance, InstanceStatus, Job, JobState, Phase,
};
use synod_spec::{
    App, Health, Kind, Port, Probe, ProbeAction, Protocol, Reload, Resources, Restart, RestartWhen,
    Service, Stop, Template, TemplateSegment,
};
use synod_store::{
    DeleteRange, KeyRange, Op, Put, RangeRequest, Revision, SYNOD, Store, Txn, WatchRequest,
};
use synod_sys::process::Process;
use synod_task::{TaskKind, Tasks};
use synod_testkit::MemoryStore;
use tempfile::TempDir;
use tokio::sync::watch;
use tokio::time::timeout;

/// A generous timeout that only failing tests reach.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) const APP: &str = "shop";

pub(crate) struct AgentHarness {
    dir: TempDir,
    pub(crate) store: MemoryStore,
    /// The simulated gateway's revisions; see [`GatewayProgress`].
    pub(crate) routed: watch::Sender<Revision>,
    pub(crate) drained: watch::Sender<Revision>,
    pub(crate) log_limits: SegmentLimits,
    pub(crate) orphan_after_ms: Option<u64>,
    agent: Option<Tasks>,
}

impl AgentHarness {
    /// Creates a node with a running agent and a gateway that is always up to date.
    pub(crate) async fn new() -> Self {
        let mut harness = Self::without_agent();
        harness.start_agent();
        harness
    }

    pub(crate) fn without_agent() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            store: MemoryStore::new(),
            routed: watch::Sender::new(Revision::new(u64::MAX)),
            drained: watch::Sender::new(Revision::new(u64::MAX)),
            log_limits: SegmentLimits::default(),
            orphan_after_ms: None,
            agent: None,
        }
    }

    pub(crate) fn start_agent(&mut self) {
        let tasks = Tasks::new();
        let gateway =
            GatewayProgress { routed: self.routed.subscribe(), drained: self.drained.subscribe() };
        let mut options = AgentOptions::new(
            "local",
            self.data_dir(),
            Arc::new(self.store.clone()),
            gateway,
            tasks.child(),
        );
        options.shim = vec![shim_program().into()];
        options.log_limits = self.log_limits;
        options.lease_ttl = Duration::from_secs(1);
        tasks.spawn(TaskKind::transient("agent"), Agent::run(options));
        self.agent = Some(tasks);
    }

    /// Stops the agent abruptly, as if the daemon were killed.
    pub(crate) async fn kill_agent(&mut self) {
        let tasks = self.agent.take().unwrap();
        assert!(tasks.shutdown(TIMEOUT).await.0.is_empty());
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Returns the services' working directory.
    pub(crate) fn work_dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns a service that runs `script` with `sh`.
    pub(crate) fn shell_service(&self, script: &str) -> Service {
        self.command_service(&["sh", "-c", script])
    }

    pub(crate) fn command_service(&self, command: &[&str]) -> Service {
        Service {
            name: "web".into(),
            kind: Kind::Service,
            run: command.iter().map(|part| literal_template(part)).collect(),
            dir: self.dir.path().to_owned(),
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
            stop: Stop { signal: "TERM".into(), grace: Duration::from_secs(20) },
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

    /// Assigns an instance of `service` to the node, with the desired state `Run`.
    pub(crate) async fn assign(&self, id: &str, service: &Service) {
        self.assign_as(id, service, Desired::Run).await;
    }

    pub(crate) async fn assign_as(&self, id: &str, service: &Service, desired: Desired) {
        let app = App {
            name: APP.into(),
            path: "/app.toml".into(),
            services: BTreeMap::from([(service.name.clone(), service.clone())]),
            routes: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            sagas: BTreeMap::new(),
            schedules: BTreeMap::new(),
            retention: synod_spec::Retention::default(),
            configs: BTreeMap::new(),
            secrets: BTreeMap::new(),
            mesh: None,
        };
        let record = AppRecord {
            app,
            orphan_after_ms: self.orphan_after_ms,
            generation: 1,
            builds: BTreeMap::new(),
            sources: BTreeMap::new(),
            state: AppState::Run,
            retired_rules: Vec::new(),
        };
        let job = job(service);
        let ops = vec![
            put(&keys::app(APP), &record),
            put(&keys::job(APP, &service.name), &job),
            put(&keys::instance(APP, id), &instance(id, &service.name, desired)),
        ];
        self.store.txn(Txn::new(ops)).await.unwrap();
    }

    pub(crate) async fn set_directories(&self, service: &Service, directories: DataDirectories) {
        let job = Job { directories, ..job(service) };
        let op = put(&keys::job(APP, &service.name), &job);
        self.store.txn(Txn::new(vec![op])).await.unwrap();
    }

    pub(crate) async fn write_instance(&self, instance: &Instance) {
        let op = put(&keys::instance(APP, &instance.id), instance);
        self.store.txn(Txn::new(vec![op])).await.unwrap();
    }

    /// Sets an instance's desired state to `Stop`.
    pub(crate) async fn stop(&self, id: &str) {
        self.write_instance(&instance(id, "web", Desired::Stop)).await;
    }

    /// Deletes an instance's record and status, as the control loop does after an exit.
    pub(crate) async fn remove_instance(&self, id: &str) {
        let keys = [keys::instance(APP, id), keys::status(APP, id)];
        let delete = |key| Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)));
        self.store.txn(Txn::new(keys.map(delete).into())).await.unwrap();
    }

    pub(crate) async fn status(&self, id: &str) -> Option<InstanceStatus> {
        let request = RangeRequest::new(SYNOD, KeyRange::key(keys::status(APP, id)));
        let found = self.store.range(request, Default::default()).await.unwrap();
        found.kvs.first().map(|kv| keys::decode(kv).unwrap())
    }

    /// Waits until the instance's status meets `condition`, and returns it.
    pub(crate) async fn wait_for_status(
        &self,
        id: &str,
        condition: impl Fn(&InstanceStatus) -> bool,
    ) -> InstanceStatus {
        let range = KeyRange::key(keys::status(APP, id));
        let request = WatchRequest { keyspace: SYNOD, range, from: None };
        let mut watch = self.store.watch(request).await.unwrap();
        let waited = timeout(TIMEOUT, async {
            loop {
                if let Some(status) = self.status(id).await
                    && condition(&status)
                {
                    return status;
                }
                watch.next().await.unwrap();
            }
        });
        match waited.await {
            Ok(status) => status,
            Err(_) => {
                panic!("timed out waiting for {id}; its status is {:?}", self.status(id).await)
            }
        }
    }

    pub(crate) async fn wait_for_running(&self, id: &str) -> InstanceStatus {
        self.wait_for_status(id, |status| {
            assert_ne!(status.phase, Phase::Exited, "{status:?}");
            status.phase == Phase::Running
        })
        .await
    }

    pub(crate) async fn wait_for_exit(&self, id: &str) -> InstanceStatus {
        self.wait_for_status(id, |status| status.phase == Phase::Exited).await
    }

    pub(crate) fn logs(&self) -> LogReader {
        LogReader::new(&self.data_dir())
    }

    /// Waits for the first line in the log that contains `part`.
    pub(crate) async fn wait_for_line(&self, part: &str) -> LogLine {
        let query = LogQuery { follow: true, ..LogQuery::new(APP) };
        let mut lines = self.logs().query(query).unwrap();
        let found = async {
            loop {
                let line = lines.next().await.unwrap().unwrap();
                if line.text.contains(part) {
                    return line;
                }
            }
        };
        timeout(TIMEOUT, found)
            .await
            .unwrap_or_else(|_| panic!("timed out waiting for a line with {part}"))
    }

    /// Returns all log lines except those from stderr.
    pub(crate) async fn output(&self) -> Vec<String> {
        let mut lines = self.logs().query(LogQuery::new(APP)).unwrap();
        let mut texts = Vec::new();
        while let Some(line) = lines.next().await.unwrap() {
            // Shells report on standard error which of their children died.
            if line.stream != LogStream::Stderr {
                texts.push(line.text);
            }
        }
        texts
    }

    pub(crate) fn instance_dir(&self, id: &str) -> PathBuf {
        self.data_dir().join("instances").join(APP).join(id)
    }

    pub(crate) fn shim_pid(&self, id: &str) -> u32 {
        let text = fs::read(self.instance_dir(id).join("start.json")).unwrap();
        let record: serde_json::Value = serde_json::from_slice(&text).unwrap();
        record["shim"]["pid"].as_u64().unwrap().try_into().unwrap()
    }

    /// Returns the processes whose working directory is in the harness's directory: all shims, and
    /// all instances that did not change theirs.
    pub(crate) fn running_pids(&self) -> Vec<u32> {
        let root = fs::canonicalize(self.dir.path()).unwrap();
        let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let cwd = fs::read_link(entry.path().join("cwd")).ok()?;
            cwd.starts_with(&root).then_some(pid)
        });
        pids.filter(|pid| Process::find(*pid).is_some()).collect()
    }

    /// Removes all instances, and asserts that no processes or directories remain.
    pub(crate) async fn shutdown(mut self) {
        if self.agent.is_none() {
            self.start_agent();
        }
        let all = KeyRange::prefix(keys::instances(APP));
        let delete = Op::Delete(DeleteRange::new(SYNOD, all));
        self.store.txn(Txn::new(vec![delete])).await.unwrap();
        let instances = self.data_dir().join("instances");
        poll_until("processes or directories are left", || {
            self.running_pids().is_empty()
                && fs::read_dir(&instances).is_ok_and(|mut entries| entries.next().is_none())
        })
        .await;
        self.kill_agent().await;
    }
}

impl Drop for AgentHarness {
    fn drop(&mut self) {
        // Clean up even if the test failed.
        let _ = offline::stop_all(&self.data_dir(), APP, Some(Duration::ZERO));
    }
}

/// Polls until `condition` holds. Panics with `message` on a timeout.
pub(crate) async fn poll_until(message: &str, condition: impl Fn() -> bool) {
    let polling = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    assert!(timeout(TIMEOUT, polling).await.is_ok(), "{message}");
}

/// Like [`poll_until`], for an async condition.
pub(crate) async fn poll_until_async(message: &str, condition: impl AsyncFn() -> bool) {
    let polling = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    assert!(timeout(TIMEOUT, polling).await.is_ok(), "{message}");
}

fn job(service: &Service) -> Job {
    Job {
        app: APP.into(),
        spec: service.clone(),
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
    }
}

pub(crate) fn instance(id: &str, service: &str, desired: Desired) -> Instance {
    Instance {
        id: id.into(),
        app: APP.into(),
        service: service.into(),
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
        created_ms: 1,
        reservation: None,
        run: None,
        previous_exit: None,
    }
}

pub(crate) fn literal_template(literal: &str) -> Template {
    Template { segments: vec![TemplateSegment::Literal(literal.into())] }
}

pub(crate) fn port(name: &str, number: Option<u16>) -> Port {
    Port { name: name.into(), number, protocol: Protocol::Http, publish: Vec::new() }
}

pub(crate) fn probe(action: ProbeAction) -> Probe {
    Probe {
        action,
        interval: Duration::from_millis(20),
        interval_is_explicit: true,
        timeout: Duration::from_secs(5),
        failure_threshold: 2,
        grace: Duration::ZERO,
    }
}

fn put<T: synod_jobs::format::StoredValue>(key: &str, value: &T) -> Op {
    Op::Put(Put::new(SYNOD, key, keys::encode(key, value).unwrap()))
}

fn shim_program() -> PathBuf {
    let tests = std::env::current_exe().unwrap();
    let program = tests.ancestors().nth(2).unwrap().join("examples/shim");
    assert!(program.exists(), "run `cargo build -p synod-agent --example shim` first");
    program
}
