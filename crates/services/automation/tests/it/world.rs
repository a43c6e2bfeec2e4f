//! One simulated node with its traffic. Every pass of the loop is made by a new leader.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synod_automation::{AutomationLoop, LoadReading, Measurements, RolloutReading};
use synod_base::Xoshiro256;
use synod_controller::ControlKeyspace;
use synod_deploy::{DeployRequest, Deployer};
use synod_document::ConfigContent;
use synod_jobs::{
    ApplyParams, ApplyPlan, Assignment, AssignmentWatch, ControlLoop, ControlLoopOptions, Jobs,
    ServiceStatus, StatusUpdate, StatusWriter,
};
use synod_placement::{
    Desired, Exit, ExitCause, InstanceStatus, Node, Phase, Rollout, RolloutPhase,
};
use synod_rollout::StepId;
use synod_secrets::SecretStore;
use synod_spec::{App, ConfigFormat, Kind};
use synod_store::{BoxFuture, Store};
use synod_testkit::MemoryStore;
use tokio::time::{Instant, sleep};

pub(crate) struct World {
    pub(crate) jobs: Jobs,
    pub(crate) deployer: Deployer,
    /// The command of each instance that has started, in order.
    pub(crate) starts: Vec<String>,
    /// The services whose new version fails one request in ten.
    pub(crate) faulty: Vec<&'static str>,
    /// The command of an instance that crashes in the next step.
    pub(crate) crash: Option<&'static str>,
    /// The command whose instances fail their readiness probe. Canaries then get all requests.
    pub(crate) unready: Option<&'static str>,
    /// The command whose new instances do not start.
    pub(crate) slow: Option<&'static str>,
    /// Whether the stable version of the `faulty` services fails as often as the new one.
    pub(crate) is_stable_faulty: bool,
    /// The commands of the running instances, by id.
    running: BTreeMap<String, String>,
    store: Arc<dyn Store>,
    counters: Arc<Counters>,
    options: ControlLoopOptions,
    rng: Xoshiro256,
    _dir: tempfile::TempDir,
}

#[derive(Default)]
struct Counters(Mutex<RolloutReading>, Mutex<LoadReading>);

impl Measurements for Counters {
    fn rollouts(&self) -> BoxFuture<'_, RolloutReading> {
        Box::pin(async { self.0.lock().unwrap().clone() })
    }

    fn load(&self) -> BoxFuture<'_, LoadReading> {
        Box::pin(async { self.1.lock().unwrap().clone() })
    }

    fn lag<'a>(&'a self, _: &'a App, _: &'a str) -> BoxFuture<'a, Option<u64>> {
        Box::pin(async { None })
    }
}

pub(crate) fn request(services: &str) -> DeployRequest {
    let text = format!(
        "app = 'shop'\nconfig.main.file = 'a.yaml'\nsecret.key.generate = '16B'\n{services}"
    );
    let params = ApplyParams {
        app: synod_manifest::parse(&text, Path::new("/app.toml"), &Default::default()).unwrap(),
        builds: BTreeMap::new(),
        sources: BTreeMap::new(),
        orphan_after_ms: None,
        force: false,
        on_save: false,
        skip_canary: false,
    };
    let configs = [("main".into(), ConfigContent::new(ConfigFormat::Yaml, "a: 1"))].into();
    DeployRequest { configs, ..DeployRequest::new(params) }
}

impl World {
    pub(crate) async fn start(services: &str) -> Self {
        let (store, started): (Arc<dyn Store>, _) = (Arc::new(MemoryStore::new()), Instant::now());
        let options =
            ControlLoopOptions::new("a", move || started.elapsed().as_millis() as u64 + 1);
        tokio::spawn(
            ControlLoop::new(store.clone(), options.clone()).run(Box::pin(std::future::pending())),
        );
        let lease = store.lease_grant(None, Duration::from_secs(100_000)).await.unwrap().id;
        let attributes =
            [(Node::JOB_FORMAT.into(), synod_jobs::format::NEWEST_FORMAT.to_string())].into();
        let node = Node { name: "a".into(), eligible: true, capacity: 100, attributes };
        StatusWriter::new(store.clone()).write_node(lease, &node).await.unwrap();
        let (control, dir) = (ControlKeyspace::new(store.clone()), tempfile::tempdir().unwrap());
        let mut world = Self {
            jobs: Jobs::new(store.clone()),
            deployer: Deployer::new(control.clone(), SecretStore::new(control, dir.path())),
            starts: Vec::new(),
            faulty: Vec::new(),
            crash: None,
            unready: None,
            slow: None,
            is_stable_faulty: false,
            running: BTreeMap::new(),
            store,
            counters: Arc::default(),
            options,
            rng: Xoshiro256::new(1),
            _dir: dir,
        };
        world.apply(services).await;
        world.steps(5).await;
        world.starts.clear();
        world
    }

    pub(crate) async fn apply(&self, services: &str) -> ApplyPlan {
        self.deployer.apply(&self.jobs, &request(services)).await.unwrap()
    }

    pub(crate) async fn service(&self, name: &str) -> ServiceStatus {
        let services = self.jobs.status("shop").await.unwrap().services;
        services.into_iter().find(|service| service.name == name).unwrap()
    }

    /// Returns the sorted commands of the running instances.
    pub(crate) fn running(&self) -> String {
        let mut commands: Vec<_> = self.running.values().cloned().collect();
        commands.sort();
        commands.join(" ")
    }

    pub(crate) async fn run_until(&mut self, service: &str, phase: RolloutPhase) -> Rollout {
        for _ in 0..100 {
            match self.service(service).await.rollout {
                Some(rollout) if rollout.state.phase == phase => return rollout.state,
                _ => self.steps(1).await,
            }
        }
        panic!("{service} is not {phase}: {:#?}", self.service(service).await.rollout);
    }

    /// Each step takes 1.1 seconds.
    pub(crate) async fn steps(&mut self, count: u32) {
        for _ in 0..count {
            let (assignments, watch) =
                AssignmentWatch::open(self.store.clone(), "a").await.unwrap();
            for assignment in assignments {
                if let Some(status) = self.next_status(&assignment) {
                    watch
                        .writer()
                        .write(&[StatusUpdate { app: "shop".into(), status }])
                        .await
                        .unwrap();
                }
            }
            self.send_requests().await;
            let options = ControlLoopOptions {
                holder: self.rng.next_u64().to_string(),
                ..self.options.clone()
            };
            let (deployer, measurements) = (self.deployer.clone(), self.counters.clone());
            let leader = AutomationLoop { deployer, measurements, options };
            leader.run(Box::pin(sleep(Duration::from_millis(1_100)))).await.unwrap();
        }
    }

    /// Lets one leader measure 100 requests per second to `service`.
    pub(crate) async fn load_for(&self, service: &str, seconds: u32) {
        let (counters, name) = (self.counters.clone(), format!("shop/{service}"));
        let load = async move {
            for _ in 0..seconds {
                *counters.1.lock().unwrap().requests.entry(name.clone()).or_default() += 100;
                sleep(Duration::from_secs(1)).await;
            }
        };
        let (deployer, measurements) = (self.deployer.clone(), self.counters.clone());
        let leader = AutomationLoop { deployer, measurements, options: self.options.clone() };
        leader.run(Box::pin(load)).await.unwrap();
    }

    async fn send_requests(&mut self) {
        for ServiceStatus { name, rollout, .. } in self.jobs.status("shop").await.unwrap().services
        {
            let Some(Rollout {
                id,
                step,
                weight,
                phase: RolloutPhase::Observing | RolloutPhase::Paused,
                ..
            }) = rollout.map(|rollout| rollout.state)
            else {
                continue;
            };
            let mut reading = self.counters.0.lock().unwrap();
            let id = StepId { service: format!("shop/{name}"), rollout: id, step };
            let sample = reading.samples.entry(id).or_default();
            for _ in 0..self.rng.below(2_000) {
                let is_canary = self.unready.is_some() || self.rng.chance(weight.0 * 100);
                let is_faulty =
                    (is_canary || self.is_stable_faulty) && self.faulty.contains(&&*name);
                let errors = if is_faulty { 100_000 } else { 1_000 };
                let version = if is_canary { &mut sample.canary } else { &mut sample.stable };
                version.record(Duration::from_millis(5), self.rng.chance(errors));
            }
        }
    }

    /// A task succeeds after one step, and the program `broken` exits at once.
    fn next_status(&mut self, assignment: &Assignment) -> Option<InstanceStatus> {
        let Assignment { instance, job, status, .. } = assignment;
        let code = if instance.desired == Desired::Stop {
            Some(0)
        } else if status.is_none() && assignment.is_current() {
            let command = job.spec.run_words().join(",");
            if self.slow == Some(&command) {
                return None;
            }
            self.starts.push(command.clone());
            self.running.insert(instance.id.clone(), command.clone());
            (command == "broken").then_some(3)
        } else {
            let command = self.running.get(&instance.id)?;
            if self.unready == Some(command) {
                return Some(InstanceStatus { ready: false, ..status.clone()? });
            }
            let crash = self.crash.take_if(|crash| crash == command).map(|_| 3);
            Some(crash.or((job.spec.kind == Kind::Task).then_some(0))?)
        };
        self.running.retain(|id, _| code.is_none() || *id != instance.id);
        let at_ms = (self.options.now_ms)();
        Some(InstanceStatus {
            id: instance.id.clone(),
            phase: if code.is_some() { Phase::Exited } else { Phase::Running },
            ready: code.is_none(),
            exit: code.map(|code| Exit {
                cause: ExitCause::Code(code),
                failure: code != 0,
                at_ms,
                unobserved: false,
            }),
            started_ms: Some(at_ms),
            ready_ms: Some(at_ms),
            bindings: job.bindings.clone(),
            standby_address: None,
            reason: None,
            pid: None,
            ports: BTreeMap::new(),
            files_unchanged: false,
            reload_error: None,
            failed_bindings: Default::default(),
            has_private_ports: false,
            address: None,
            unenforced_limits: Vec::new(),
            pod: None,
        })
    }
}
