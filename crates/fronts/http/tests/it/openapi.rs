//! Calls every operation in `docs/openapi.json` and checks the responses against the document.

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

use crate::fixture::{ApiFixture, SECRET, TIMEOUT, app_json, send};
use crate::services::{lease, registration};
use crate::traces::TRACE;
use crate::{logs, metrics, released, traces};
use contract::OpenApiContract;

const BANK: &str = r#"
app = "bank"
[config.rates]
format = "json"
value = '{"loan":3}'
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

/// The operations that cannot succeed in this fixture.
const UNCOVERED: [&str; 24] = [
    // Always rejected, because an instance's own app is running.
    "clear_events",
    // These need serving instances. The end-to-end tests call them.
    "abort_rollout",
    "promote_rollout",
    // The console's front serves these two.
    "create_console_link",
    "revoke_console",
    // These need a real cluster. Only their error responses are checked.
    "create_invitation",
    "promote_member",
    "share_authority",
    "skip_revisions",
    // Only a server of a cluster of machines has these. The end-to-end tests call them.
    "add_access_token",
    "change_node",
    "create_join_token",
    "export_data",
    "import_data",
    "list_access_tokens",
    "list_data_slots",
    "list_nodes",
    "move_data",
    "release_data",
    "remove_access_token",
    "remove_node",
    "show_node",
    // Only a server on Kubernetes has these. `interop/kubernetes` calls them.
    "delete_volumes",
    "list_volumes",
];

#[tokio::test(flavor = "multi_thread")]
async fn operations_match_openapi() {
    let mut contract = OpenApiContract::read();

    let mut checker = ContractChecker::new(&mut contract).await;
    apps(&mut checker).await;
    secrets(&mut checker).await;
    certificates(&mut checker).await;
    telemetry(&mut checker).await;
    configs(&mut checker).await;
    cluster(&mut checker).await;
    checker.base = "/v1/apps/bank";
    app_routes(&mut checker).await;
    checker.fixture.delete_app("bank").await;
    checker.call("DELETE /events", 204).await;
    checker.base = "/v1";
    checker.call("POST /shutdown?if_idle=true", 202).await;

    let mut checker = ContractChecker::new(&mut contract).await;
    service_commands(&mut checker).await;
    checker.switch_to_app_api();
    app_routes(&mut checker).await;
    checker.call("DELETE /events", 409).await;
    for path in ["/config/rates", "/spring/rates/default", "/spring/rates/default/main"] {
        checker.call(&format!("GET {path}"), 200).await;
    }

    assert_eq!(contract.uncovered(), UNCOVERED.into(), "call each operation in this test");
}

async fn apps(checker: &mut ContractChecker<'_>) {
    released::fill(&checker.fixture).await;
    logs::write_line(&checker.fixture, "web", 1, r#"{"level":"warn","msg":"low","left":2}"#);
    // Target discovery connects to instances, so register one that this test serves.
    let mut instance = registration("list", "list-0-1");
    instance.app = "bank".into();
    instance.ports.get_mut("http").expect("a port").number =
        metrics::spawn_instance("text/plain").await;
    let lease = lease(&checker.fixture).await;
    checker.fixture.registry().register(lease, &instance).await.expect("registered");
    for path in ["/health", "/version", "/apps", "/usage?app=shop", "/services?app=shop"] {
        checker.call(&format!("GET {path}"), 200).await;
    }
    let request = json!({ "method": "GET", "url": "shop.localhost", "headers": ["a: b"] });
    checker.send("POST /routes/explain", request, 200).await;
    assert_ne!(checker.call("GET /prometheus/targets?app=bank", 200).await, json!([]));
    for path in ["", "/watch", "/addresses", "/environment", "/manifest", "/logs?tail=1"] {
        checker.call(&format!("GET /apps/shop{path}"), 200).await;
    }
    checker.call("GET /apps/nothing", 404).await;
    for path in ["", "/1", "/1/diff?from=1"] {
        checker.call(&format!("GET /apps/bank/releases{path}"), 200).await;
    }
    checker.call("GET /digests", 200).await;
    checker.call("GET /apps/bank/releases/99", 404).await;
    checker.send("POST /apps/bank/rollback", json!({ "release": 1, "plan": true }), 200).await;
    let mut changed = checker.call("GET /apps/bank/manifest", 200).await;
    changed["app"]["services"]["list"]["instances"] = json!(2);
    checker.send("POST /plan", changed, 200).await;
    checker.call("POST /apps/bank/projections/list/rebuild", 202).await;
    assert_ne!(checker.call("GET /apps/bank/projections", 200).await, json!([]));
    checker.call("GET /apps/bank", 200).await;
    checker.call("GET /apps/bank/pending", 200).await;
    checker.call("GET /apps/bank/quota", 200).await;
    checker.call("GET /apps/bank/mesh", 200).await;
    checker.call("POST /apps/bank/projections/list/abort", 200).await;
    checker.call("POST /apps/bank/projections/list/prune", 200).await;
    checker.send("POST /apps/bank/services/list/restart", json!({ "builds": {} }), 202).await;
    checker.call("POST /apps/shop/services/late/stop", 202).await;
    checker.call("POST /apps/shop/restart", 202).await;
    checker.call("DELETE /apps/shop", 202).await;
}

async fn service_commands(checker: &mut ContractChecker<'_>) {
    let manifest = r#"app = "auto"
service.job = { kind = "task", run = "job", schedule = "0 3 * * *" }
[service.web]
run = "web"
ports.http = "auto"
instances = { max = 3, cpu = "50%" }
update = { canary = ["5%"], gate = { errors = "1%" } }
"#;
    let apply = json!({ "app": app_json(manifest) });
    for (field, value) in [
        ("job/kind", json!("service")),
        ("job/schedule/cron", json!("nightly")),
        ("job/schedule/zone", json!("Nowhere")),
        ("web/autoscale/cpu_bp", json!(0)),
        ("web/autoscale/min", json!(4)),
        ("web/rollout/gate/requests", json!(0)),
        ("web/rollout/steps_bp", json!([])),
        ("web/rollout/steps_bp", json!([500, 20_000])),
    ] {
        let mut invalid = apply.clone();
        *invalid.pointer_mut(&format!("/app/services/{field}")).expect(field) = value;
        assert_eq!(checker.send("POST /apply", invalid, 422).await["code"], "invalid-body");
    }
    checker.send("POST /apply", apply, 200).await;
    checker.send("POST /apps/auto/services/web/scale", json!({ "instances": 2 }), 202).await;
    checker.call("POST /apps/auto/services/web/rollout/promote", 409).await;
    checker.call("POST /apps/auto/services/web/rollout/abort", 409).await;
    checker.send("POST /apps/auto/services/job/runs", json!({ "args": ["a"] }), 202).await;
    checker.call("POST /apps/auto/services/job/runs/1/cancel", 202).await;
    checker.call("GET /apps/auto", 200).await;
    checker.fixture.delete_app("auto").await;
}

async fn configs(checker: &mut ContractChecker<'_>) {
    let body = json!({ "text": "{}", "expected_version": 1 });
    checker.send("POST /apps/bank/config/rates", body.clone(), 200).await;
    checker.send("POST /apps/bank/config/rates", body, 409).await;
    checker.send("POST /apps/bank/config/rates", json!({ "text": "{" }), 422).await;
    checker.send("POST /apps/bank/config/rates/rollback", json!({}), 200).await;
    for path in ["", "/rates", "/rates?version=2", "/rates/history"] {
        checker.call(&format!("GET /apps/bank/config{path}"), 200).await;
    }
    for path in ["bank/config/rates?version=9", "bank/config/a%2Fb", "nothing/config"] {
        checker.call(&format!("GET /apps/{path}"), 404).await;
    }
}

async fn certificates(checker: &mut ContractChecker<'_>) {
    let app = "app = 'site'\n[service.web]\nrun = 'web'\nports.http = 'auto'\n\
               [route.web]\nhost = 'site.test'\ntls = 'local'\nto = 'web'";
    checker.send("POST /apply", json!({ "app": app_json(app) }), 200).await;
    checker.call("GET /certificates?app=site", 200).await;
    checker.call("POST /certificates/site.test/renew", 202).await;
    checker.call("POST /certificates/other.test/renew", 404).await;
    checker.call("POST /development-ca", 200).await;
}

async fn secrets(checker: &mut ContractChecker<'_>) {
    for body in [json!("4711"), json!({ "value": 4711 }), json!({ "4711": "" }), json!({})] {
        let problem = checker.send("POST /apps/bank/secrets/db", body, 422).await;
        assert!(!problem.to_string().contains("4711"), "{problem}");
    }
    checker.send("POST /apps/bank/secrets/db", json!({ "value": "YQ==" }), 200).await;
    checker.send("POST /apps/bank/secrets/db/rotation", json!({ "value": "Yg==" }), 200).await;
    checker.call("GET /apps/bank/secrets", 200).await;
    checker.call("DELETE /apps/bank/secrets/db/rotation", 200).await;
    checker.call("DELETE /apps/bank/secrets/db?message=unused", 200).await;
    checker.call("GET /apps/bank/secrets/db/history", 200).await;
    checker.send("POST /root-key/rotate", json!({}), 200).await;
    checker.call("GET /root-key", 200).await;
}

async fn telemetry(checker: &mut ContractChecker<'_>) {
    traces::fill(&checker.fixture);
    let source =
        TelemetrySource { app: "shop".into(), service: "web".into(), instance: "web-0-1".into() };
    let logs = json!([{ "scopeLogs": [{ "logRecords": [{
        "timeUnixNano": "1000000000", "severityNumber": 9, "body": { "stringValue": "placed" },
        "traceId": TRACE,
    }] }] }]);
    let metrics = json!([{ "scopeMetrics": [{ "metrics": [{
        "name": "depth", "gauge": { "dataPoints": [{ "timeUnixNano": "1000000000", "asDouble": 1.5 }] },
    }] }] }]);
    let telemetry = &checker.fixture.telemetry;
    let logs = OtlpBatch::Logs(serde_json::from_value(logs).expect("OTLP"));
    let metrics = OtlpBatch::Metrics(serde_json::from_value(metrics).expect("OTLP"));
    for batch in [logs, metrics] {
        assert_eq!(telemetry.ingest(Some(&source), batch).rejected, 0);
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
        assert!(checker.call(&format!("GET {path}"), 200).await[list][0].is_object(), "{path}");
    }
    checker.base = "";
    checker.call("GET /metrics", 200).await;
    checker.base = "/v1";
}

async fn cluster(checker: &mut ContractChecker<'_>) {
    let own_id = checker.call("GET /status", 200).await["id"].take();
    checker.call("GET /watchers", 200).await;
    checker.call("GET /checkup", 200).await;
    checker.call("GET /snapshot", 200).await;
    checker.send("POST /leader", json!({ "to": own_id }), 200).await;
    checker.call("POST /invitations", 422).await;
    checker.send("POST /revision", json!({ "past": 1000 }), 422).await;
    let peer = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let urls = json!([format!("http://{}", peer.local_addr().expect("an address"))]);
    let added =
        checker.send("POST /members", json!({ "peer_urls": urls, "learner": true }), 201).await;
    let id = added["id"].as_str().expect("an id");
    checker.call("GET /members?local=true", 200).await;
    checker.send(&format!("PUT /members/{id}"), json!({ "peer_urls": urls }), 204).await;
    checker.call(&format!("POST /members/{id}/authority"), 422).await;
    checker.call(&format!("POST /members/{id}/promote"), 409).await;
    checker.call(&format!("DELETE /members/{id}"), 204).await;
}

/// Checks the routes that both the admin API and `$SYNOD_URL` serve.
async fn app_routes(checker: &mut ContractChecker<'_>) {
    events(checker).await;
    subscriptions(checker).await;
    sagas(checker).await;
}

fn event(id: &str, kind: &str) -> Value {
    json!({ "specversion": "1.0", "id": id, "source": "/a", "type": kind, "data": { "cents": 5 } })
}

async fn events(checker: &mut ContractChecker<'_>) {
    checker.send("POST /events", event("1", "account.opened"), 200).await;
    checker.send("POST /events", json!([event("1", "account.opened")]), 200).await;
    let mut reply_event = event("2", "told");
    reply_event["answers"] = json!("1");
    checker.send("POST /streams/ann?revision=0", reply_event, 200).await;
    checker.send("POST /streams/ann?revision=0", event("3", "told"), 409).await;
    checker.send("PUT /keys/stock", json!({ "left": 3 }), 204).await;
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
    checker.send("POST /tx", json!({ "if": conditions, "ops": ops }), 200).await;
    for path in ["/events?after=start", "/streams/ann?backwards=true", "/timers?limit=1"] {
        assert!(checker.call(&format!("GET {path}"), 200).await["events"][0].is_object(), "{path}");
    }
    for path in ["/events/1", "/events/1/answer", "/events/2/answer", "/keys", "/keys/stock"] {
        checker.call(&format!("GET {path}"), 200).await;
    }
    checker.call("DELETE /timers?source=/a&id=5", 204).await;
    checker.call("DELETE /keys/stock", 204).await;
}

async fn subscriptions(checker: &mut ContractChecker<'_>) {
    let pulled = checker.send("POST /subscriptions/jobs/pull", json!({ "wait": "20s" }), 200).await;
    checker.call("GET /subscriptions/jobs", 200).await;
    checker.send("POST /subscriptions/jobs/skip", json!({}), 409).await;
    let failed = json!({ "failed": [pulled["events"][0]["position"]] });
    checker.send("POST /subscriptions/jobs/ack", failed, 200).await;
    assert_eq!(checker.call("GET /subscriptions/jobs", 200).await["blocked"]["cause"], "failing");
    checker.send("POST /subscriptions/jobs/skip", json!({}), 200).await;
    let dead_lettered = async {
        while checker.call("GET /subscriptions/jobs/dead", 200).await["dead"] == json!([]) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, dead_lettered).await.expect("a dead letter in time");
    checker.call("GET /subscriptions", 200).await;
    checker.send("POST /subscriptions/jobs/dead/1", json!({ "action": "skip" }), 204).await;
    checker.send("POST /subscriptions/jobs/position", json!({ "position": "end" }), 200).await;
}

async fn sagas(checker: &mut ContractChecker<'_>) {
    let inline = json!({ "input": 1, "steps": [{ "name": "tell", "publish": "told" }] });
    checker.send("POST /sagas?wait=20s", inline, 200).await;
    let started = checker.send("POST /sagas/refund", json!({ "cents": 5 }), 202).await;
    let id = started["id"].as_str().expect("an id");
    checker.call(&format!("GET /sagas/{id}"), 202).await;
    checker.call("GET /sagas?limit=5", 200).await;
    checker.call("POST /restored-sagas/retry", 200).await;
    // The saga may or may not finish before the response. Both statuses are documented.
    let (status, _) = checker.exchange(&format!("POST /sagas/{id}/give-up"), &Value::Null).await;
    assert!(matches!(status, 200 | 202), "{status}");
}

/// A client that checks each request and response against the contract.
struct ContractChecker<'a> {
    contract: &'a mut OpenApiContract,
    fixture: ApiFixture,
    /// The prefix of each path.
    base: &'static str,
    token: String,
    /// Set when requests go to `$SYNOD_URL`, and not to the admin API's port.
    app_front: Option<AppFront>,
}

impl<'a> ContractChecker<'a> {
    /// Starts a fixture that runs the app `bank` with its deliveries and sagas.
    async fn new(contract: &'a mut OpenApiContract) -> Self {
        let fixture = ApiFixture::new().await;
        let accepted =
            || PushResult::Response { status: 204, retry_after: None, text: String::new() };
        let transport: synod_events::PushTransport =
            Arc::new(move |_| Box::pin(std::future::ready(accepted())));
        let mut deliveries = fixture.subscriptions.delivery_service("here", transport);
        deliveries.extension =
            fixture.sagas.app_extension(Arc::new(|_, _, _| Box::pin(std::future::pending())));
        tokio::spawn(deliveries.run(fixture.tasks.child()));
        let mut checker =
            Self { contract, fixture, base: "/v1", token: SECRET.into(), app_front: None };
        let caller_env = json!({ "environment": { "MODE": "slow" } });
        let configs = json!({ "rates": { "format": "json", "base": r#"{"loan":3}"# } });
        let apply = json!({
            "format": 4, "app": app_json(BANK), "surroundings": caller_env, "configs": configs,
        });
        checker.send("POST /apply", apply, 200).await;
        checker
    }

    fn switch_to_app_api(&mut self) {
        let tokens = TokenRegistry::new(self.fixture.dir.path(), "http://127.0.0.1:1".into())
            .expect("a key");
        self.token = tokens.app_variables("bank").remove("SYNOD_TOKEN").expect("a token");
        self.app_front = Some(self.fixture.api.app_api().front(tokens, Router::new(), |_, _| None));
    }

    async fn call(&mut self, line: &str, status: u16) -> Value {
        self.send(line, Value::Null, status).await
    }

    async fn send(&mut self, line: &str, body: Value, status: u16) -> Value {
        let (actual_status, response) = self.exchange(line, &body).await;
        assert_eq!(actual_status, status, "{line}: {response}");
        response
    }

    /// Sends a request such as `GET /health`. A null `body` is omitted.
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
        let response = match self.app_front.clone() {
            Some(front) => {
                let (client, server) = tokio::io::duplex(4096);
                tokio::spawn(front.serve(FrontConnection::new(ConnectionIo::Pipe(server))));
                send(client, request.clone().map(Full::new)).await
            }
            None => self.fixture.open_tcp(request.clone().map(Full::new)).await,
        };
        (response.status.as_u16(), self.contract.check(&request, response).await)
    }
}
