//! A test app whose service requests the tests respond to by hand.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use serde_json::value::RawValue;
use serde_json::{Value, json};
use synod_caller::{CallBody, CallOutcome, ServiceRequest};
use synod_events::{
    AppKeyspaces, CloudEvent, PushRequest, PushResult, Subscriptions, last_position,
};
use synod_jobs::{ApplyParams, Jobs};
use synod_manifest::{ManifestOptions, parse};
use synod_sagas::{DecisionRequest, DefinitionSource, SagaError, SagaFilter, Sagas, StartRequest};
use synod_spec::{App, Listener};
use synod_store::{
    Append, BoxFuture, Consistency, KeyRange, KeyspaceId, Op, Position, RangeRequest,
    RecordSelector, RecordsRequest, Store, StoredRecord, Txn,
};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

/// The wall-clock time at the start of each test: 2023-11-14T22:13:20Z.
const START_MS: u64 = 1_700_000_000_000;

/// The saga that most tests use.
pub(crate) const CHECKOUT: &str = "[saga.checkout]\nsteps = [\n\
    { name = 'reserve', call = 'stock:/reservations', undo = 'stock:/reservations/undo' },\n\
    { name = 'pay', call = 'payment:/charges', undo = 'payment:/refunds' },\n\
    { name = 'ship', call = 'shipping:/parcels', pivot = true },\n]";

/// A request to a service that waits for the test's response.
pub(crate) struct PendingCall {
    pub(crate) to: Listener,
    pub(crate) call: ServiceRequest,
    responder: oneshot::Sender<CallOutcome>,
}

impl PendingCall {
    pub(crate) fn respond(self, status: u16, body: &str) {
        let body = CallBody::Complete(body.to_owned().into());
        self.finish_with(CallOutcome::Response { status, retry_after: None, location: None, body });
    }

    pub(crate) fn finish_with(self, response: CallOutcome) {
        let _ = self.responder.send(response);
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.call.headers.get(name).expect("the header is present").to_str().expect("text")
    }

    pub(crate) fn body(&self) -> Value {
        serde_json::from_slice(&self.call.body).expect("JSON")
    }
}

/// The state that survives a daemon crash.
pub(crate) struct StoppedApp {
    store: Arc<dyn Store>,
    started: Instant,
    pub(crate) jump_ms: Arc<AtomicI64>,
    pub(crate) boot: u32,
}

pub(crate) struct SagaTestApp {
    pub(crate) store: Arc<dyn Store>,
    started: Instant,
    /// The offset of the wall clock.
    pub(crate) jump_ms: Arc<AtomicI64>,
    boot: u32,
    pub(crate) sagas: Sagas,
    pub(crate) spec: App,
    requests: mpsc::UnboundedReceiver<PendingCall>,
    /// Receives `SUBSCRIPTION TYPE` for each delivered event. A subscription named `silent` never
    /// responds.
    pub(crate) delivered: mpsc::UnboundedReceiver<String>,
    tasks: Tasks,
}

impl SagaTestApp {
    pub(crate) async fn new(manifest: &str) -> Self {
        Self::with_store(Arc::new(MemoryStore::new()), manifest).await
    }

    pub(crate) async fn with_store(store: Arc<dyn Store>, manifest: &str) -> Self {
        Self::restart(
            StoppedApp { store, started: Instant::now(), jump_ms: Arc::default(), boot: 0 },
            manifest,
        )
        .await
    }

    /// Starts a daemon on the state of an earlier one.
    pub(crate) async fn restart(
        StoppedApp { store, started, jump_ms, boot }: StoppedApp,
        manifest: &str,
    ) -> Self {
        let mut text = "app = 'shop'\n".to_owned();
        for service in ["payment", "shipping", "stock"] {
            text += &format!("[service.{service}]\nrun = 'x'\nports.http = 'auto'\n");
        }
        let spec = parse(&(text + manifest), Path::new("/app.toml"), &ManifestOptions::default());
        let spec = spec.expect("the manifest is valid");
        let uptime_ms = move || u64::try_from(started.elapsed().as_millis()).unwrap();
        let jump = Arc::clone(&jump_ms);
        let now_ms =
            move || (START_MS + uptime_ms()).saturating_add_signed(jump.load(Ordering::Relaxed));
        let keyspaces = AppKeyspaces::new(Arc::clone(&store));
        let subscriptions =
            Subscriptions::new(Arc::clone(&store), keyspaces, Arc::new(now_ms.clone()));
        let sagas =
            Sagas::new(Arc::clone(&store), Arc::new(now_ms)).with_uptime(boot, Arc::new(uptime_ms));
        let (sender, requests) = mpsc::unbounded_channel();
        let transport = move |_, to, call| {
            let (response, receiver) = oneshot::channel();
            let _ = sender.send(PendingCall { to, call, responder: response });
            let broken = || CallOutcome::ConnectionFailed { reason: "gone".into() };
            let response = async move { receiver.await.unwrap_or_else(|_| broken()) };
            Box::pin(response) as BoxFuture<'static, CallOutcome>
        };
        let tasks = Tasks::new();
        let (listener, delivered) = mpsc::unbounded_channel();
        let deliver = move |PushRequest { subscription, event, .. }: PushRequest| {
            let delivered = format!("{} {}", subscription.name, event.kind());
            let listener = listener.clone();
            Box::pin(async move {
                if delivered.starts_with("silent ") {
                    std::future::pending::<()>().await;
                }
                let _ = listener.send(delivered);
                PushResult::Response { status: 200, retry_after: None, text: String::new() }
            }) as BoxFuture<'static, PushResult>
        };
        let mut deliveries = subscriptions.delivery_service("here", Arc::new(deliver));
        deliveries.extension = sagas.app_extension(Arc::new(transport));
        tokio::spawn(deliveries.run(tasks.child()));
        let app = Self { store, started, jump_ms, boot, sagas, spec, requests, delivered, tasks };
        app.apply(app.spec.clone()).await;
        app
    }

    pub(crate) async fn apply(&self, app: App) {
        let (builds, sources) = Default::default();
        let (orphan_after_ms, force, on_save) = (None, false, false);
        let apply = ApplyParams {
            app,
            builds,
            sources,
            orphan_after_ms,
            force,
            on_save,
            skip_canary: false,
        };
        Jobs::new(Arc::clone(&self.store)).apply(&apply).await.expect("apply the manifest");
    }

    pub(crate) async fn keyspace(&self) -> KeyspaceId {
        AppKeyspaces::new(Arc::clone(&self.store)).get_or_create("shop").await.unwrap()
    }

    pub(crate) async fn start(
        &self,
        saga: &str,
        key: &str,
        input: Value,
    ) -> Result<String, SagaError> {
        self.start_from(DefinitionSource::Named(saga.into()), key, input).await
    }

    pub(crate) async fn start_from(
        &self,
        source: DefinitionSource,
        key: &str,
        input: Value,
    ) -> Result<String, SagaError> {
        let key = (!key.is_empty()).then(|| key.to_owned());
        let input = RawValue::from_string(input.to_string()).unwrap();
        self.sagas
            .start("shop", self.keyspace().await, StartRequest { source, key, input, trace: None })
            .await
    }

    pub(crate) async fn decide(
        &self,
        id: &str,
        decision: DecisionRequest,
    ) -> Result<(), SagaError> {
        self.sagas.decide(self.keyspace().await, id, &decision).await
    }

    pub(crate) async fn show(&self, id: &str) -> Value {
        let view = self.sagas.show(self.keyspace().await, id).await.expect("the saga exists");
        serde_json::from_str(view.get()).unwrap()
    }

    pub(crate) async fn wait_for_end(&self, id: &str) -> Value {
        let wait = Duration::from_secs(48 * 3600);
        let view = self.sagas.wait(self.keyspace().await, id, wait).await.expect("the saga exists");
        serde_json::from_str(view.get()).unwrap()
    }

    /// Returns the saga's current state as `STATE: STEP=STATE …`.
    pub(crate) async fn summary(&self, id: &str) -> String {
        summarize(&self.show(id).await)
    }

    pub(crate) async fn list(&self, state: Option<&str>) -> Vec<String> {
        let filter = SagaFilter { state: state.map(str::to_owned), saga: None, limit: 10 };
        let found = self.sagas.list(self.keyspace().await, &filter).await.unwrap();
        let id = |view: Box<RawValue>| {
            let view: Value = serde_json::from_str(view.get()).unwrap();
            format!("{} {}", view["id"].as_str().unwrap(), view["state"].as_str().unwrap())
        };
        found.into_iter().map(id).collect()
    }

    pub(crate) async fn publish(&self, kind: &str, saga: &str, data: Value) {
        let event = CloudEvent::new(&format!("{kind}/{saga}/{data}"), "/test", kind).unwrap();
        let event = event.with("correlationid", saga).unwrap();
        let event = event.with_data("application/json", data.to_string().as_bytes()).unwrap();
        let append = Append::new(self.keyspace().await, event.stream(), vec![event.to_record()]);
        self.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    }

    /// Publishes an event that names no saga.
    pub(crate) async fn publish_with_subject(&self, kind: &str, subject: &str, data: Value) {
        let id = format!("{}", last_position(&*self.store, self.keyspace().await).await.unwrap());
        let event = CloudEvent::new(&id, "/test", kind).unwrap().with("subject", subject).unwrap();
        let event = event.with_data("application/json", data.to_string().as_bytes()).unwrap();
        let append = Append::new(self.keyspace().await, event.stream(), vec![event.to_record()]);
        self.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    }

    /// Publishes an event with a subject and a `correlationid`.
    pub(crate) async fn publish_correlated(&self, kind: &str, subject: &str, correlation: &str) {
        let event = CloudEvent::new(&format!("{kind}/{subject}"), "/test", kind).unwrap();
        let event = event.with("subject", subject).unwrap();
        let event = event.with("correlationid", correlation).unwrap();
        let append = Append::new(self.keyspace().await, event.stream(), vec![event.to_record()]);
        self.store.txn(Txn::new(vec![Op::Append(append)])).await.unwrap();
    }

    pub(crate) async fn stream_event_types(&self, name: &str) -> Vec<String> {
        let records = self.records().await.into_iter();
        let records = records.filter(|stored| *stored.stream == *name.as_bytes());
        records.map(|stored| stored.record.kind.to_text_lossy()).collect()
    }

    pub(crate) async fn keys(&self) -> Vec<String> {
        let request = RangeRequest::new(self.keyspace().await, KeyRange::all());
        let found = self.store.range(request, Consistency::Linearizable).await.unwrap();
        found.kvs.iter().map(|kv| kv.key.to_text_lossy()).collect()
    }

    pub(crate) async fn event_types(&self) -> Vec<String> {
        self.records().await.iter().map(|stored| stored.record.kind.to_text_lossy()).collect()
    }

    async fn records(&self) -> Vec<Arc<StoredRecord>> {
        let (keyspace, selector) = (self.keyspace().await, RecordSelector::After(Position::ZERO));
        let request =
            RecordsRequest { keyspace, selector, bytes_max: 64 << 20, wait: Duration::ZERO };
        self.store.records(request, Consistency::Linearizable).await.unwrap().records
    }

    pub(crate) async fn wait_until_started(&self, id: &str) {
        while self.sagas.show(self.keyspace().await, id).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until events can start sagas.
    pub(crate) async fn wait_for_triggers(&self) {
        let keyspace = self.keyspace().await;
        let range = RangeRequest::new(keyspace, KeyRange::key("sagas-heard"));
        while self
            .store
            .range(range.clone(), Consistency::Linearizable)
            .await
            .unwrap()
            .kvs
            .is_empty()
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) async fn next_request(&mut self) -> PendingCall {
        let next = timeout(Duration::from_secs(24 * 3600), self.requests.recv());
        next.await.expect("a request arrives").expect("the orchestrator is running")
    }

    /// Returns the next request, and asserts that it is for `path`.
    pub(crate) async fn expect_request(&mut self, path: &str) -> PendingCall {
        let request = self.next_request().await;
        assert_eq!(request.to.path, path);
        request
    }

    /// Expects requests for `paths` in order, and responds with 200.
    pub(crate) async fn serve(&mut self, paths: &[&str]) {
        for path in paths {
            self.expect_request(path).await.respond(200, &json!({ "did": path }).to_string());
        }
    }

    /// Fails all requests until one is for `path`, which succeeds.
    pub(crate) async fn fail_requests_until(&mut self, path: &str) {
        loop {
            let request = self.next_request().await;
            if request.to.path == path {
                return request.respond(200, "");
            }
            request.respond(500, "");
        }
    }

    /// Asserts that no request arrives for 20 seconds.
    pub(crate) async fn assert_idle(&mut self) {
        let more = timeout(Duration::from_secs(20), self.requests.recv()).await;
        assert_eq!(more.ok().flatten().map(|request| request.to.path), None);
    }

    /// Returns the next request, if one arrives within 40 seconds.
    pub(crate) async fn try_next_request(&mut self) -> Option<PendingCall> {
        timeout(Duration::from_secs(40), self.requests.recv()).await.ok().flatten()
    }

    pub(crate) async fn crash(self) -> StoppedApp {
        let Self { store, started, jump_ms, boot, tasks, requests, .. } = self;
        drop(requests);
        let _ = tasks.shutdown(Duration::ZERO).await;
        StoppedApp { store, started, jump_ms, boot }
    }
}

/// Formats a saga's view as `STATE: STEP=STATE …`.
pub(crate) fn summarize(view: &Value) -> String {
    let steps = view["steps"].as_array().unwrap().iter();
    let steps = steps.map(|step| {
        format!(" {}={}", step["name"].as_str().unwrap(), step["state"].as_str().unwrap())
    });
    format!("{}:{}", view["state"].as_str().unwrap(), steps.collect::<String>())
}

/// Matches the write of a saga record that follows `nth` others.
pub(crate) fn nth_saga_write(nth: usize) -> impl FnMut(&synod_store::Txn) -> bool {
    let mut writes = 0..;
    move |txn| {
        txn.compares.iter().any(|compare| format!("{:?}", compare.range).contains("sagas/"))
            && writes.next() == Some(nth)
    }
}
