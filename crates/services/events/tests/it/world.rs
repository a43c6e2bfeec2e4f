//! An app with subscriptions, and services that the tests play.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use synod_events::{Event, Keyspaces, Parcel, Reply, Subscriptions};
use synod_jobs::{Apply, Jobs, StatusUpdate, StatusWriter, keys};
use synod_manifest::{ManifestOptions, parse};
use synod_placement::{Desired, Instance, InstanceStatus, Phase};
use synod_spec::App;
use synod_store::{Append, KeyspaceId, Op, OpResponse, Put, SYNOD, Store, Txn};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

pub(crate) const TAKEN: Reply =
    Reply::Answered { status: 200, retry_after: None, text: String::new() };

pub(crate) fn answer(status: u16) -> Reply {
    Reply::Answered { status, retry_after: None, text: format!("it is {status}") }
}

/// 2023-11-14T22:13:20Z, when each test begins.
const BEGAN_MS: u64 = 1_700_000_000_000;

/// What is left when a daemon has ended.
pub(crate) struct Rest {
    store: Arc<dyn Store>,
    began: Instant,
}

impl Rest {
    /// Sets the clock to so long after the beginning.
    pub(crate) fn set_clock(&mut self, passed: Duration) {
        self.began = Instant::now() - passed;
    }
}

/// An event that a service has to answer.
pub(crate) struct Delivery {
    pub(crate) parcel: Parcel,
    reply: oneshot::Sender<Reply>,
}

impl Delivery {
    /// What tells deliveries apart: `SUBSCRIPTION EVENT ATTEMPT`.
    pub(crate) fn name(&self) -> String {
        let Parcel { subscription, attempt, event, .. } = &self.parcel;
        format!("{} {} {attempt}", subscription.name, event.id())
    }

    pub(crate) fn reply(self, reply: Reply) {
        let _ = self.reply.send(reply);
    }
}

pub(crate) struct World {
    pub(crate) store: Arc<dyn Store>,
    began: Instant,
    /// How far the wall clock has been set forward.
    pub(crate) ahead_ms: Arc<AtomicU64>,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) app: App,
    /// How many instances ended by themselves before the next one that [stands](Self::stand).
    pub(crate) crashes: u32,
    deliveries: mpsc::UnboundedReceiver<Delivery>,
    tasks: Tasks,
}

impl World {
    /// An app with a service `mail` and these subscriptions.
    pub(crate) async fn new(lines: &str) -> Self {
        let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
        Self::over(Rest { store, began: Instant::now() }, lines).await
    }

    /// The same over what an earlier one left.
    pub(crate) async fn over(rest: Rest, lines: &str) -> Self {
        let text = format!("app = 'shop'\n[service.mail]\nrun = 'x'\nports.http = 'auto'\n{lines}");
        let app =
            parse(&text, Path::new("/app.toml"), &ManifestOptions::default()).expect("a manifest");
        let Rest { store, began } = rest;
        let ahead_ms = Arc::new(AtomicU64::new(0));
        let ahead = Arc::clone(&ahead_ms);
        let now_ms = move || {
            BEGAN_MS
                + ahead.load(Ordering::Relaxed)
                + u64::try_from(began.elapsed().as_millis()).unwrap()
        };
        let keyspaces = Keyspaces::new(Arc::clone(&store));
        let subscriptions = Subscriptions::new(Arc::clone(&store), keyspaces, Arc::new(now_ms));
        let (sender, deliveries) = mpsc::unbounded_channel();
        let post = move |parcel| {
            let (reply, replied) = oneshot::channel();
            let _ = sender.send(Delivery { parcel, reply });
            let reply = async { replied.await.unwrap_or(Reply::Broken { reason: "gone".into() }) };
            Box::pin(reply) as synod_store::BoxFuture<'static, Reply>
        };
        let tasks = Tasks::new();
        let run = subscriptions.deliveries("here", Arc::new(post)).run(tasks.child());
        tokio::spawn(run);
        let mut world =
            Self { store, began, ahead_ms, subscriptions, app, crashes: 0, deliveries, tasks };
        world.apply().await;
        world
    }

    pub(crate) async fn apply(&mut self) {
        let (builds, sources) = Default::default();
        let (orphan_after_ms, force, on_save) = (None, false, false);
        let app = self.app.clone();
        let apply = Apply { app, builds, sources, orphan_after_ms, force, on_save };
        Jobs::new(Arc::clone(&self.store)).apply(&apply).await.expect("it is applied");
        self.subscriptions.begin(&self.app).await.expect("they begin");
    }

    pub(crate) async fn keyspace(&self) -> KeyspaceId {
        Keyspaces::new(Arc::clone(&self.store)).of("shop").await.unwrap()
    }

    /// Publishes an event. Its id is its type and subject.
    pub(crate) async fn publish(&self, kind: &str, subject: &str) -> u64 {
        let event = Event::new(&format!("{kind}/{subject}"), "/test", kind).unwrap();
        let event = event.with("subject", subject).unwrap();
        let append = Append::new(self.keyspace().await, event.stream(), vec![event.to_record()]);
        let answer = self.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
        let OpResponse::Append { positions, .. } = &answer.responses[0] else { panic!("appended") };
        positions[0].get()
    }

    /// Has the instance of a service that owns this directory, and began now, stand so.
    pub(crate) async fn stand(&self, service: &str, directory: u32, phase: Phase, ready: bool) {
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
            previous_exit: None,
        };
        let key = keys::instance("shop", &id);
        let value = keys::encode(&key, &instance).unwrap();
        self.store.txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, value))])).await.unwrap();
        let is_standby = phase == Phase::Running && !ready;
        let status = InstanceStatus {
            files_unchanged: false,
            id,
            phase,
            ready,
            standby: is_standby.then_some(Ipv4Addr::LOCALHOST.into()),
            reason: None,
            pid: None,
            ports: BTreeMap::from([("http".into(), 9)]),
            started_ms: Some(BEGAN_MS + u64::try_from(self.began.elapsed().as_millis()).unwrap()),
            ready_ms: None,
            exit: None,
        };
        let update = StatusUpdate { app: "shop".into(), status };
        StatusWriter::new(self.store.clone()).write(&[update]).await.unwrap();
    }

    /// The next event that a service is sent.
    pub(crate) async fn next(&mut self) -> Delivery {
        let next = tokio::time::timeout(Duration::from_secs(24 * 3600), self.deliveries.recv());
        next.await.expect("one comes").expect("the deliveries go on")
    }

    /// Takes so many events, and says which.
    pub(crate) async fn take(&mut self, count: usize) -> Vec<String> {
        let mut names = Vec::new();
        for _ in 0..count {
            let delivery = self.next().await;
            names.push(delivery.name());
            delivery.reply(TAKEN);
        }
        names
    }

    /// Checks that nothing is sent within a minute.
    pub(crate) async fn is_quiet(&mut self) {
        let more = tokio::time::timeout(Duration::from_secs(60), self.deliveries.recv()).await;
        // A daemon that has ended sends nothing, either.
        let more = more.ok().flatten().map(|more| more.name());
        assert_eq!(more, None);
    }

    /// Tells the daemon to end. It waits a little for what is on its way.
    pub(crate) async fn begin_to_end(&self) {
        self.tasks.cancel();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    /// Ends the deliveries as a daemon does that is told to end.
    pub(crate) async fn end(self) -> Rest {
        let overdue = self.tasks.shutdown(Duration::from_secs(10)).await;
        assert!(overdue.0.is_empty(), "{overdue:?}");
        Rest { store: self.store, began: self.began }
    }
}
