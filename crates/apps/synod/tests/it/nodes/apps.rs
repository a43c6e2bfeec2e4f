//! Events, sagas, configurations, telemetry and gateways across nodes.

mod fixture;

use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use serde_json::{Value, json};

use self::fixture::{TestApp, admin, read_service, send};
use super::{TestCluster, TestNode, reserved_address, wait_until};
use crate::home::kill;

const EVENTS: &str = r#"
[subscription]
list = { on = "placed", to = "list:/events", from = "start" }
jobs = { on = "job" }

[saga.checkout]
steps = [{ name = "pay", call = "list:/pay" }]
"#;

fn log_count(node: &TestNode, words: &[&str]) -> usize {
    let log = fs::read_to_string(node.data_dir().join("daemon.log")).unwrap();
    log.lines().filter(|line| words.iter().all(|word| line.contains(word))).count()
}

#[test]
fn calls_and_deliveries_survive_a_silent_owner() {
    let cluster = TestCluster::start(3, 1);
    let app = TestApp::deploy(&cluster, EVENTS);
    app.publish("a", "placed");
    wait_until("the event arrives", || read_service(&cluster, "/") == "a");

    // Only the owner knows about a pull, and only it can acknowledge one.
    app.publish("first", "job");
    let pull = || {
        let pulled = app.call("POST /v1/subscriptions/jobs/pull", &json!({ "wait": "30s" }));
        pulled["events"][0].clone()
    };
    let position: u64 = pull()["position"].as_str().unwrap().parse().unwrap();
    let (owners, others): (Vec<_>, Vec<_>) = cluster.servers.iter().partition(|server| {
        log_count(server, &["epoch taken", "shop"]) > log_count(server, &["epoch lost", "shop"])
    });
    let jobs = "/v1/apps/shop/subscriptions/jobs";
    assert_eq!(
        admin(others[0], &format!("GET {jobs}"), &Value::Null)["at_work"][0]["position"],
        position
    );
    admin(others[1], &format!("POST {jobs}/ack"), &json!({ "taken": [position] }));

    let frozen = owners[0].processes();
    frozen.iter().for_each(|pid| kill(*pid, "STOP"));
    thread::scope(|scope| {
        scope.spawn(|| wait_until("the next job is pulled", || pull()["id"] == "second"));
        app.publish("b", "placed");
        app.publish("second", "job");
        let (status, saga) =
            app.send("POST /v1/sagas/checkout?wait=30s", "idempotency-key: 1\r\n", "{}");
        assert_eq!(status, 200, "{saga}");
    });
    wait_until("the next owner delivers", || read_service(&cluster, "/") == "a b");
    frozen.iter().for_each(|pid| kill(*pid, "CONT"));
    wait_until("the old owner stops", || log_count(owners[0], &["epoch lost", "shop"]) > 0);
}

#[test]
fn worker_follows_configuration_and_rebuilds_its_read_model() {
    let cluster = TestCluster::start(1, 1);
    let server = cluster.node("s1");
    fs::write(server.path("flags.json"), r#"{"color":"red"}"#).unwrap();
    let app = TestApp::deploy(&cluster, &format!("{EVENTS}[config.flags]\nfile = 'flags.json'"));
    server.ok(&["config", "set", "flags.color", "blue"]);
    // The worker names the caller itself.
    let (_, flags) = app.send("GET /v1/config/flags", "synod-app: other\r\n", "");
    assert!(flags.contains("blue"), "{flags}");
    assert_eq!(app.send("GET /v1/../../apps", "", "").0, 404);

    app.publish("a", "placed");
    let directory = read_service(&cluster, "/env/SYNOD_DATA");
    server.ok(&["projection", "rebuild", "list"]);
    wait_until("the new directory serves", || {
        read_service(&cluster, "/env/SYNOD_DATA") != directory
    });
    assert_eq!(read_service(&cluster, "/"), "a");
}

fn spans(trace: u64, count: u64) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos().to_string();
    let span = |id| {
        json!({ "traceId": format!("{trace:032x}"), "spanId": format!("{id:016x}"), "name": "work",
            "startTimeUnixNano": now, "endTimeUnixNano": now })
    };
    let spans: Vec<_> = (1..=count).map(span).collect();
    json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] }).to_string()
}

#[test]
fn telemetry_reaches_every_server_and_a_flood_disturbs_none() {
    let cluster = TestCluster::start(3, 1);
    let app = &TestApp::deploy(&cluster, "");
    assert_eq!(app.send("POST /v1/traces", "", &spans(1, 1)).0, 200);
    for server in &cluster.servers {
        wait_until("the span arrives with its node", || {
            let trace =
                server.run(["trace", "show", &format!("{:032x}", 1), "--output", "json"]).stdout();
            trace.contains("synod.node") && trace.contains("\"w1\"")
        });
    }

    let state = || {
        let status = admin(cluster.node("s1"), "GET /v1/status", &Value::Null);
        let nodes = cluster.servers.iter().chain(&cluster.workers);
        let lost_leases: usize = nodes.map(|node| log_count(node, &["lease was lost"])).sum();
        (status["term"].as_u64().unwrap(), lost_leases, cluster.node("s1").instance("list"))
    };
    let (before, batch) = (state(), &spans(2, 500));
    thread::scope(|scope| {
        for sender in 0..100 {
            scope.spawn(move || {
                (0..30).for_each(|id| app.publish(&format!("{sender}-{id}"), "noise"));
            });
            scope.spawn(|| assert!(matches!(app.send("POST /v1/traces", "", batch).0, 200 | 503)));
        }
    });
    assert_eq!(state(), before);
}

const ROUTES: &str = r#"
env.PRIVATE = "${route.private.url}"

[secret.key]
file = "key"

[route]
limited = { host = "shop.test", path = "/limited", rate = { limit = "4/h" }, to = "list" }
private = { host = "shop.test", auth.keys.consumers.acme = "secret.key", to = "list" }
"#;

#[test]
fn only_gateways_serve_public_routes_and_share_their_limits() {
    let cluster = TestCluster::start(1, 1);
    let server = cluster.node("s1");
    let public = ["s1", "w1"].map(|name| {
        let address = reserved_address().to_string();
        let restart = format!("SYNOD_GATEWAY_LISTEN=http://{address} synod daemon restart");
        cluster.node(name).shell(&restart).expect_code(0);
        address
    });
    fs::write(server.path("key"), "the-first-key-of-acme").unwrap();
    TestApp::deploy(&cluster, ROUTES);
    let get = |address: &str, path: &str, key: &str| {
        let headers = format!("host: shop.test\r\nx-api-key: the-{key}-key-of-acme\r\n");
        send(address, &format!("GET {path}"), &headers, "").0
    };
    wait_until("the server serves the route", || get(&public[0], "/", "first") == 200);
    assert_eq!(get(&public[1], "/", "first"), 404);
    let stable = read_service(&cluster, "/env/PRIVATE").replace("http://", "");
    assert_eq!(["first", "wrong"].map(|key| get(&stable, "/", key)), [200, 401]);

    server.ok(&["node", "label", "w1", "gateway=true"]);
    wait_until("the worker is a gateway", || get(&public[1], "/", "first") == 200);
    server.shell("printf the-second-key-of-acme | synod secret set key").expect_code(0);
    for address in &public {
        assert_eq!(get(address, "/", "second"), 200);
        assert_eq!([(); 3].map(|()| get(address, "/limited", "none")), [200, 200, 429]);
    }
    server.ok(&["node", "label", "w1", "gateway-"]);
    wait_until("the worker is no gateway", || get(&public[1], "/", "second") == 404);
}
