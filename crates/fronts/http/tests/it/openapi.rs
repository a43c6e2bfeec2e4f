//! A tour of every operation of `docs/openapi.json`: each is served, and answers as it is described.

mod contract;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};
use synod_agent::TokenRegistry;
use synod_app::AppFront;
use synod_events::PushResult;
use synod_serve::{ConnectionIo, Front as _, FrontConnection};
use synod_telemetry::{OtlpBatch, TelemetrySource, TimelineEvent};
use tokio::net::TcpListener;

use crate::home::{Home, PATIENCE, SECRET, app_of, send};
use crate::services::{lease, registration};
use crate::traces::TRACE;
use crate::{logs, metrics, released, traces};
use contract::Contract;

const BANK: &str = r#"
app = "bank"
[service.list]
run = "list ${env.MODE:-fast}"
data = "list"
ports = { http = "auto" }
[route.main]
to = "list"
[subscription.list]
on = "account.*"
to = "list:/events"
[subscription.jobs]
on = "account.opened"
[saga.refund]
steps = [{ name = "boss", approval = "Refund it?" }, { name = "pay", call = "list:/refunds" }]
"#;

/// The operations that the home cannot bring to a success.
const UNPROVEN: [&str; 7] = [
    // Always refused: the app of an instance is not down.
    "clear_events",
    // The console's front serves these two.
    "create_console_link",
    "revoke_console",
    // These need a real cluster. The tour sees their handlers refuse.
    "create_invitation",
    "promote_member",
    "share_authority",
    "skip_revisions",
];

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_is_served_as_it_is_described() {
    let mut contract = Contract::read();

    let mut tour = Tour::new(&mut contract).await;
    apps(&mut tour).await;
    telemetry(&mut tour).await;
    cluster(&mut tour).await;
    tour.base = "/v1/apps/bank";
    of_app(&mut tour).await;
    tour.home.forget("bank").await;
    tour.call("DELETE /events", 204).await;
    tour.base = "/v1";
    tour.call("POST /shutdown?if_idle=true", 202).await;

    let mut tour = Tour::new(&mut contract).await;
    tour.become_a_program();
    of_app(&mut tour).await;
    tour.call("DELETE /events", 409).await;

    assert_eq!(contract.unproven(), UNPROVEN.into(), "call each operation in this tour");
}

async fn apps(tour: &mut Tour<'_>) {
    released::fill(&tour.home).await;
    logs::print(&tour.home, "web", 1, r#"{"level":"warn","msg":"low","left":2}"#);
    // Looking for metrics connects to instances, so it gets an app whose instance is this test's.
    let mut instance = registration("list", "list-0-1");
    instance.app = "bank".into();
    instance.ports.get_mut("http").expect("a port").number = metrics::answering("text/plain").await;
    let lease = lease(&tour.home).await;
    tour.home.registry().register(lease, &instance).await.expect("registered");
    for path in ["/health", "/version", "/apps", "/usage?app=shop", "/services?app=shop"] {
        tour.call(&format!("GET {path}"), 200).await;
    }
    assert_ne!(tour.call("GET /prometheus/targets?app=bank", 200).await, json!([]));
    for path in ["", "/watch", "/addresses", "/environment", "/manifest", "/logs?tail=1"] {
        tour.call(&format!("GET /apps/shop{path}"), 200).await;
    }
    tour.call("GET /apps/nothing", 404).await;
    let mut changed = tour.call("GET /apps/bank/manifest", 200).await;
    changed["app"]["services"]["list"]["instances"] = json!(2);
    tour.send("POST /plan", changed, 200).await;
    tour.call("POST /apps/bank/projections/list/rebuild", 202).await;
    assert_ne!(tour.call("GET /apps/bank/projections", 200).await, json!([]));
    tour.call("GET /apps/bank", 200).await;
    tour.call("GET /apps/bank/pending", 200).await;
    tour.call("GET /apps/bank/quota", 200).await;
    tour.call("POST /apps/bank/projections/list/abort", 200).await;
    tour.call("POST /apps/bank/projections/list/prune", 200).await;
    tour.send("POST /apps/bank/services/list/restart", json!({ "builds": {} }), 202).await;
    tour.call("POST /apps/shop/services/late/stop", 202).await;
    tour.call("POST /apps/shop/restart", 202).await;
    tour.call("DELETE /apps/shop", 202).await;
}

async fn telemetry(tour: &mut Tour<'_>) {
    traces::fill(&tour.home);
    let from =
        TelemetrySource { app: "shop".into(), service: "web".into(), instance: "web-0-1".into() };
    let logs = json!([{ "scopeLogs": [{ "logRecords": [{
        "timeUnixNano": "1000000000", "severityNumber": 9, "body": { "stringValue": "placed" },
        "traceId": TRACE,
    }] }] }]);
    let metrics = json!([{ "scopeMetrics": [{ "metrics": [{
        "name": "depth", "gauge": { "dataPoints": [{ "timeUnixNano": "1000000000", "asDouble": 1.5 }] },
    }] }] }]);
    let telemetry = &tour.home.telemetry;
    let logs = OtlpBatch::Logs(serde_json::from_value(logs).expect("OTLP"));
    let metrics = OtlpBatch::Metrics(serde_json::from_value(metrics).expect("OTLP"));
    for batch in [logs, metrics] {
        assert_eq!(telemetry.ingest(Some(&from), batch).rejected, 0);
    }
    telemetry.record_event(TimelineEvent {
        at_us: 5,
        kind: "deployed".into(),
        ..TimelineEvent::default()
    });
    for (path, list) in [
        ("/traces?status=error", "traces"),
        (&format!("/traces/{TRACE}"), "spans"),
        ("/logs?severity=9", "logs"),
        ("/metrics?name=depth", "series"),
        ("/timeline?kind=deployed", "events"),
    ] {
        assert!(tour.call(&format!("GET {path}"), 200).await[list][0].is_object(), "{path}");
    }
    tour.base = "";
    tour.call("GET /metrics", 200).await;
    tour.base = "/v1";
}

async fn cluster(tour: &mut Tour<'_>) {
    let own = tour.call("GET /status", 200).await["id"].take();
    tour.call("GET /watchers", 200).await;
    tour.call("GET /checkup", 200).await;
    tour.call("GET /snapshot", 200).await;
    tour.send("POST /leader", json!({ "to": own }), 200).await;
    tour.call("POST /invitations", 422).await;
    tour.send("POST /revision", json!({ "past": 1000 }), 422).await;
    let peer = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let urls = json!([format!("http://{}", peer.local_addr().expect("an address"))]);
    let added =
        tour.send("POST /members", json!({ "peer_urls": urls, "learner": true }), 201).await;
    let id = added["id"].as_str().expect("an id");
    tour.call("GET /members?local=true", 200).await;
    tour.send(&format!("PUT /members/{id}"), json!({ "peer_urls": urls }), 204).await;
    tour.call(&format!("POST /members/{id}/authority"), 422).await;
    tour.call(&format!("POST /members/{id}/promote"), 409).await;
    tour.call(&format!("DELETE /members/{id}"), 204).await;
}

/// What both the admin API and `$SYNOD_URL` serve.
async fn of_app(tour: &mut Tour<'_>) {
    events(tour).await;
    subscriptions(tour).await;
    sagas(tour).await;
}

fn event(id: &str, kind: &str) -> Value {
    json!({ "specversion": "1.0", "id": id, "source": "/a", "type": kind, "data": { "cents": 5 } })
}

async fn events(tour: &mut Tour<'_>) {
    tour.send("POST /events", event("1", "account.opened"), 200).await;
    tour.send("POST /events", json!([event("1", "account.opened")]), 200).await;
    let mut answer = event("2", "told");
    answer["answers"] = json!("1");
    tour.send("POST /streams/ann?revision=0", answer, 200).await;
    tour.send("POST /streams/ann?revision=0", event("3", "told"), 409).await;
    tour.send("PUT /keys/stock", json!({ "left": 3 }), 204).await;
    let conditions = json!([
        { "key": { "key": "cart", "revision": 0 } },
        { "stream": { "stream": "ann", "revision": 1 } },
        { "none": { "any": [{ "types": ["account.closed"] }], "after": 0 } },
    ]);
    let ops = json!([
        { "append": event("4", "told") },
        { "timer": { "at": "2999-01-01T00:00:00Z", "event": event("5", "remind") } },
        { "put": { "key": "cart", "value": 3 } },
        { "delete": { "key": "old" } },
        { "taken": { "by": "mail", "id": "1" } },
    ]);
    tour.send("POST /tx", json!({ "if": conditions, "ops": ops }), 200).await;
    for path in ["/events?after=start", "/streams/ann?backwards=true", "/timers?limit=1"] {
        assert!(tour.call(&format!("GET {path}"), 200).await["events"][0].is_object(), "{path}");
    }
    for path in ["/events/1", "/events/1/answer", "/events/2/answer", "/keys", "/keys/stock"] {
        tour.call(&format!("GET {path}"), 200).await;
    }
    tour.call("DELETE /timers?source=/a&id=5", 204).await;
    tour.call("DELETE /keys/stock", 204).await;
}

async fn subscriptions(tour: &mut Tour<'_>) {
    let pulled = tour.send("POST /subscriptions/jobs/pull", json!({ "wait": "20s" }), 200).await;
    tour.call("GET /subscriptions/jobs", 200).await;
    tour.send("POST /subscriptions/jobs/skip", json!({}), 409).await;
    let failed = json!({ "failed": [pulled["events"][0]["position"]] });
    tour.send("POST /subscriptions/jobs/ack", failed, 200).await;
    assert_eq!(tour.call("GET /subscriptions/jobs", 200).await["blocked"]["cause"], "failing");
    tour.send("POST /subscriptions/jobs/skip", json!({}), 200).await;
    let buried = async {
        while tour.call("GET /subscriptions/jobs/dead", 200).await["dead"] == json!([]) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, buried).await.expect("a dead letter in time");
    tour.call("GET /subscriptions", 200).await;
    tour.send("POST /subscriptions/jobs/dead/1", json!({ "action": "skip" }), 204).await;
    tour.send("POST /subscriptions/jobs/position", json!({ "position": "end" }), 200).await;
}

async fn sagas(tour: &mut Tour<'_>) {
    let inline = json!({ "input": 1, "steps": [{ "name": "tell", "publish": "told" }] });
    tour.send("POST /sagas?wait=20s", inline, 200).await;
    let begun = tour.send("POST /sagas/refund", json!({ "cents": 5 }), 202).await;
    let id = begun["id"].as_str().expect("an id");
    tour.call(&format!("GET /sagas/{id}"), 202).await;
    tour.call("GET /sagas?limit=5", 200).await;
    tour.call("POST /restored-sagas/retry", 200).await;
    // Whether it has ended by the time of the answer is a race, and both statuses are described.
    let (status, _) = tour.exchange(&format!("POST /sagas/{id}/give-up"), &Value::Null).await;
    assert!(matches!(status, 200 | 202), "{status}");
}

/// A client whose every exchange is judged by the contract.
struct Tour<'a> {
    contract: &'a mut Contract,
    home: Home,
    /// What each path begins with.
    base: &'static str,
    token: String,
    /// Set when requests go to `$SYNOD_URL`, and not to the admin API's port.
    programs: Option<AppFront>,
}

impl<'a> Tour<'a> {
    /// In a new home, where the app `bank` is applied, its events delivered and its sagas driven.
    async fn new(contract: &'a mut Contract) -> Self {
        let home = Home::new().await;
        let taken = || PushResult::Response { status: 204, retry_after: None, text: String::new() };
        let post: synod_events::PushTransport =
            Arc::new(move |_| Box::pin(std::future::ready(taken())));
        let mut deliveries = home.subscriptions.delivery_service("here", post);
        deliveries.extension =
            home.sagas.orchestrator(Arc::new(|_, _, _| Box::pin(std::future::pending())));
        tokio::spawn(deliveries.run(home.tasks.child()));
        let mut tour = Self { contract, home, base: "/v1", token: SECRET.into(), programs: None };
        let surroundings = json!({ "environment": { "MODE": "slow" } });
        let apply = json!({ "format": 2, "app": app_of(BANK), "surroundings": surroundings });
        tour.send("POST /apply", apply, 200).await;
        tour
    }

    fn become_a_program(&mut self) {
        let passes =
            TokenRegistry::new(self.home.dir.path(), "http://127.0.0.1:1".into()).expect("a key");
        self.token = passes.app_variables("bank").remove("SYNOD_TOKEN").expect("a token");
        self.programs = Some(self.home.api.app_api().front(passes, Router::new()));
    }

    async fn call(&mut self, line: &str, status: u16) -> Value {
        self.send(line, Value::Null, status).await
    }

    async fn send(&mut self, line: &str, body: Value, status: u16) -> Value {
        let (found, answer) = self.exchange(line, &body).await;
        assert_eq!(found, status, "{line}: {answer}");
        answer
    }

    /// Sends a line such as `GET /health`. A body that is null is none.
    async fn exchange(&mut self, line: &str, body: &Value) -> (u16, Value) {
        let (method, path) = line.split_once(' ').expect("a method and a path");
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base))
            .header("host", "localhost")
            .header("authorization", format!("Bearer {}", self.token))
            .header("content-type", "application/json")
            .body(if body.is_null() { Bytes::new() } else { body.to_string().into() })
            .expect("well-formed");
        let answer = match self.programs.clone() {
            Some(front) => {
                let (client, server) = tokio::io::duplex(4096);
                tokio::spawn(front.serve(FrontConnection::new(ConnectionIo::Pipe(server))));
                send(client, request.clone().map(Full::new)).await
            }
            None => self.home.open_tcp(request.clone().map(Full::new)).await,
        };
        (answer.status.as_u16(), self.contract.check(&request, answer).await)
    }
}
