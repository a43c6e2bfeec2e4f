//! Runs the delivery service for one app, whose services the test simulates.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_events::{AppKeyspaces, CloudEvent, PushRequest, PushResult, Subscriptions};
use synod_jobs::{ApplyParams, Jobs, StatusUpdate, StatusWriter, keys};
use synod_manifest::{ManifestOptions, parse};
use synod_placement::{Bindings, Desired, Instance, InstanceStatus, Phase};
use synod_spec::App;
use synod_store::{Append, KeyspaceId, Op, OpResponse, Put, SYNOD, Store, Txn};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

pub(crate) const OK: PushResult =
    PushResult::Response { status: 200, retry_after: None, text: String::new() };

pub(crate) fn http_status(status: u16) -> PushResult {
    PushResult::Response { status, retry_after: None, text: format!("it is {status}") }
}

/// 2023-11-14T22:13:20Z, the start time of every test.
const START_MS: u64 = 1_700_000_000_000;

/// The state that survives a daemon restart.
pub(crate) struct StoppedHarness {
    store: Arc<dyn Store>,
    started: Instant,
}

impl StoppedHarness {
    /// Sets the wall clock to `elapsed` after [`START_MS`].
    pub(crate) fn set_clock(&mut self, elapsed: Duration) {
        self.started = Instant::now() - elapsed;
    }
}

/// A push that awaits the test's response.
pub(crate) struct PendingPush {
    pub(crate) request: PushRequest,
    reply: oneshot::Sender<PushResult>,
}

impl PendingPush {
    /// Returns `SUBSCRIPTION EVENT ATTEMPT`.
    pub(crate) fn label(&self) -> String {
        let PushRequest { subscription, attempt, event, .. } = &self.request;
        format!("{} {} {attempt}", subscription.name, event.id())
    }

    pub(crate) fn reply(self, reply: PushResult) {
        let _ = self.reply.send(reply);
    }
}

pub(crate) struct EventsHarness {
    pub(crate) store: Arc<dyn Store>,
    started: Instant,
    /// The amount by which the wall clock has been set forward.
    pub(crate) clock_ahead_ms: Arc<AtomicU64>,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) app: App,
    /// The restart count that [`set_instance`](Self::set_instance) records.
    pub(crate) crashes: u32,
    deliveries: mpsc::UnboundedReceiver<PendingPush>,
    tasks: Tasks,
}

impl EventsHarness {
    /// Starts an app with a service `mail` and the additional `manifest` text.
    pub(crate) async fn new(manifest: &str) -> Self {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
        Self::restart(StoppedHarness { store, started: Instant::now() }, manifest).await
    }

    /// Like `new`, with the store and clock of a stopped harness.
    pub(crate) async fn restart(state: StoppedHarness, manifest: &str) -> Self {
        let text =
            format!("app = 'shop'\n[service.mail]\nrun = 'x'\nports.http = 'auto'\n{manifest}");
        let app = parse(&text, Path::new("/app.toml"), &ManifestOptions::default())
            .expect("valid manifest");
        let StoppedHarness { store, started } = state;
        let ahead_ms = Arc::new(AtomicU64::new(0));
        let ahead = Arc::clone(&ahead_ms);
        let now_ms = move || {
            START_MS
                + ahead.load(Ordering::Relaxed)
                + u64::try_from(started.elapsed().as_millis()).unwrap()
        };
        let keyspaces = AppKeyspaces::new(Arc::clone(&store));
        let subscriptions = Subscriptions::new(Arc::clone(&store), keyspaces, Arc::new(now_ms));
        let (sender, deliveries) = mpsc::unbounded_channel();
        let transport = move |request| {
            let (reply, replied) = oneshot::channel();
            let _ = sender.send(PendingPush { request, reply });
            let reply = async {
                replied.await.unwrap_or(PushResult::ConnectionFailed { reason: "gone".into() })
            };
            Box::pin(reply) as synod_store::BoxFuture<'static, PushResult>
        };
        let tasks = Tasks::new();
        let run = subscriptions.delivery_service("here", Arc::new(transport)).run(tasks.child());
        tokio::spawn(run);
        let mut harness = Self {
            store,
            started,
            clock_ahead_ms: ahead_ms,
            subscriptions,
            app,
            crashes: 0,
            deliveries,
            tasks,
        };
        harness.apply().await;
        harness
    }

    pub(crate) async fn apply(&mut self) {
        let (builds, sources) = Default::default();
        let (orphan_after_ms, force, on_save) = (None, false, false);
        let app = self.app.clone();
        let apply = ApplyParams {
            app,
            builds,
            sources,
            orphan_after_ms,
            force,
            on_save,
            skip_canary: false,
        };
        Jobs::new(Arc::clone(&self.store)).apply(&apply).await.expect("apply app");
        self.subscriptions.activate(&self.app).await.expect("activate subscriptions");
    }

    pub(crate) async fn keyspace(&self) -> KeyspaceId {
        AppKeyspaces::new(Arc::clone(&self.store)).get_or_create("shop").await.unwrap()
    }

    /// Publishes an event. Its id is its type and subject.
    pub(crate) async fn publish(&self, kind: &str, subject: &str) -> u64 {
        let event = CloudEvent::new(&format!("{kind}/{subject}"), "/test", kind).unwrap();
        let event = event.with("subject", subject).unwrap();
        let append = Append::new(self.keyspace().await, event.stream(), vec![event.to_record()]);
        let response = self.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
        let OpResponse::Append { positions, .. } = &response.responses[0] else {
            panic!("expected an append response")
        };
        positions[0].get()
    }

    /// Stores the instance of `service` that owns `directory`, with this status.
    pub(crate) async fn set_instance(
        &self,
        service: &str,
        directory: u32,
        phase: Phase,
        ready: bool,
    ) {
        let id = format!("{service}-0-{}", directory + 1);
        let instance = Instance {
            id: id.clone(),
            app: "shop".into(),
            service: service.into(),
            slot: 0,
            version: "1".into(),
            restart_nonce: 0,
            directory,
            node: Some("here".into()),
            desired: Desired::Run,
            on_standby: false,
            wait_reasons: Vec::new(),
            failures: 0,
            restarts: self.crashes,
            not_before_ms: 0,
            created_ms: 1,
            reservation: None,
            run: None,
            previous_exit: None,
        };
        let key = keys::instance("shop", &id);
        let value = keys::encode(&key, &instance).unwrap();
        self.store.txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, value))])).await.unwrap();
        let is_standby = phase == Phase::Running && !ready;
        let status = InstanceStatus {
            files_unchanged: false,
            has_private_ports: false,
            address: None,
            unenforced_limits: Vec::new(),
            pod: None,
            id,
            phase,
            ready,
            standby_address: is_standby.then_some(Ipv4Addr::LOCALHOST.into()),
            reason: None,
            pid: None,
            ports: BTreeMap::from([("http".into(), 9)]),
            started_ms: Some(START_MS + u64::try_from(self.started.elapsed().as_millis()).unwrap()),
            ready_ms: None,
            exit: None,
            bindings: Bindings::default(),
            reload_error: None,
            failed_bindings: Bindings::default(),
        };
        let update = StatusUpdate { app: "shop".into(), status };
        StatusWriter::new(self.store.clone()).write(&[update]).await.unwrap();
    }

    pub(crate) async fn next_push(&mut self) -> PendingPush {
        let next = tokio::time::timeout(Duration::from_secs(24 * 3600), self.deliveries.recv());
        next.await.expect("timed out waiting for a push").expect("the delivery service is running")
    }

    /// Accepts the next `count` pushes and returns their labels.
    pub(crate) async fn accept(&mut self, count: usize) -> Vec<String> {
        let mut names = Vec::new();
        for _ in 0..count {
            let delivery = self.next_push().await;
            names.push(delivery.label());
            delivery.reply(OK);
        }
        names
    }

    /// Checks that nothing is sent within a minute.
    pub(crate) async fn assert_idle(&mut self) {
        let unexpected =
            tokio::time::timeout(Duration::from_secs(60), self.deliveries.recv()).await;
        // A closed channel also counts as idle.
        let unexpected = unexpected.ok().flatten().map(|unexpected| unexpected.label());
        assert_eq!(unexpected, None);
    }

    /// Starts a graceful shutdown without waiting for it to finish.
    pub(crate) async fn start_shutdown(&self) {
        self.tasks.cancel();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    /// Shuts down gracefully.
    pub(crate) async fn stop(self) -> StoppedHarness {
        let overdue = self.tasks.shutdown(Duration::from_secs(10)).await;
        assert!(overdue.0.is_empty(), "{overdue:?}");
        StoppedHarness { store: self.store, started: self.started }
    }
}
