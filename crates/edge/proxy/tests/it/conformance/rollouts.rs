//! The weights of a rollout, and the counts for its gate.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use synod_jobs::keys;
use synod_placement::{
    Bindings, DataDirectories, Job, JobState, Rollout, RolloutPhase, TaskRuns, VersionId,
};
use synod_registry::AddressKey;
use synod_spec::BasisPoints;
use synod_store::{DeleteRange, KeyRange, Op, SYNOD, Txn};
use synod_testkit::reserved_address;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{Harness, Row, echo_backend, parse_app, row};
use crate::support::{gated_endpoint, read_to_end, read_until, scripted_endpoint, with_timeout};

const PUBLIC: &str = "http://127.0.0.1:0";
const MANIFEST: &str = r#"
[service.web]
run = "true"
ports.http = "auto"
update.blue_green = true
[route]
plain = { to = "web" }
public = { host = "shop.test", to = "web" }
retry = { path = "/retry", to = "web", retry = { attempts = 2, backoff = "1ms" } }
short = { path = "/short", to = "web", timeout = "20ms" }
joined = { path = "/joined", aggregate.it = "web:/" }
"#;
const CANARY_SLOT: u32 = 1;

/// Starts a rollout with one stable, one canary and one superseded instance.
async fn start(weight: u32) -> Harness {
    let harness = Harness::with_options(MANIFEST, |options| {
        options.proxy.public_listeners = PUBLIC.parse().unwrap();
        options.proxy.listen_timeout = Duration::ZERO;
    })
    .await;
    for (slot, version) in (0..).zip(["old", "new", "superseded"]) {
        add(&harness, slot, version, echo_backend(version).await).await;
    }
    set_phase(&harness, RolloutPhase::Observing, weight).await;
    harness
}

async fn add(harness: &Harness, slot: u32, version: &str, address: SocketAddr) {
    let id = format!("web-{slot}-1");
    let instance = json!({
        "id": id, "app": "shop", "service": "web", "slot": slot, "version": version,
        "restart_nonce": 0, "node": "n1", "desired": "run", "waits": [], "failures": 0,
        "not_before_ms": 0, "created_ms": 0, "previous": null
    });
    harness.put(&format!("instances/shop/{id}"), instance.to_string()).await;
    harness.register("web", slot, address).await;
}

async fn set_phase(harness: &Harness, phase: RolloutPhase, percent: u32) {
    let stable = Job {
        app: "shop".into(),
        spec: parse_app(MANIFEST).services["web"].clone(),
        version: "old".into(),
        restart_nonce: 0,
        manual_restart_nonce: 0,
        state: JobState::Run,
        environment: None,
        directories: DataDirectories::default(),
        bindings: Bindings::default(),
        values_digest: None,
        stable: None,
        rollout: None,
        scaling: None,
        runs: TaskRuns::default(),
    };
    let mut job = Job { version: "new".into(), stable: Some(stable.clone().into()), ..stable };
    job.set_rollout(Rollout {
        phase,
        weight: BasisPoints(percent * 100),
        superseded: vec![VersionId { version: "superseded".into(), restart_nonce: 0 }],
        ..Rollout::new(7, job.spec.rollout.clone().unwrap())
    });
    let value = String::from_utf8(keys::encode("job", &job).unwrap().to_vec()).unwrap();
    harness.put(&keys::job("shop", "web"), value).await;
}

/// Takes the requests and errors of the stable version and of the canary.
fn take_counts(harness: &Harness) -> [(u64, u64); 2] {
    let sample = harness.gateway.take_rollout_report().samples.pop().map(|(_, sample)| sample);
    let sample = sample.unwrap_or_default();
    [sample.stable, sample.canary].map(|it| (it.requests(), it.errors))
}

fn own_address() -> Row {
    row("GET /").via(&AddressKey::service("shop", "web", "http").to_string())
}

async fn check_quarter(harness: &Harness, row: &Row) {
    let mut new = 0;
    for _ in 0..40 {
        let body = String::from_utf8(harness.send(row).await.body().to_vec()).unwrap();
        assert!(body.contains("\"new\"") || body.contains("\"old\""), "{body}");
        new += u64::from(body.contains("\"new\""));
    }
    assert!((8..=12).contains(&new), "{new} of 40 for {row:?}");
    assert_eq!(take_counts(harness), [(40 - new, 0), (new, 0)]);
}

/// Starts a backend that sends `response` and closes, or hangs if it is `None`.
async fn raw_backend(response: Option<&'static str>) -> SocketAddr {
    scripted_endpoint(move |_, mut socket| async move {
        let Some(response) = response else { return drop(read_to_end(&mut socket).await) };
        read_until(&mut socket, "\r\n\r\n").await;
        socket.write_all(response.as_bytes()).await.unwrap();
    })
    .await
}

#[tokio::test]
async fn weights_and_counts_requests_and_tcp_connections() {
    let harness = start(25).await;
    let public = row("GET shop.test/").via(PUBLIC).header("synod-rollout", "canary");
    for row in [row("GET /"), row("GET /retry"), row("GET /joined"), own_address(), public] {
        check_quarter(&harness, &row).await;
    }
    let mut app = parse_app("");
    app.services.get_mut("web").unwrap().ports[0].protocol = synod_spec::Protocol::Tcp;
    harness.apply(app).await;
    check_quarter(&harness, &own_address()).await;
}

#[tokio::test]
async fn header_forces_a_running_version_and_is_not_counted() {
    let harness = start(0).await;
    for (phase, weight, header, backend) in [
        (RolloutPhase::Paused, 0, "canary", "new"),
        (RolloutPhase::Observing, 100, "stable", "old"),
        (RolloutPhase::Starting, 0, "other", "old"),
        (RolloutPhase::Failing, 0, "canary", "old"),
        (RolloutPhase::Promoted, 100, "stable", "new"),
    ] {
        set_phase(&harness, phase, weight).await;
        let rows = ["GET /", "GET /retry"].repeat(3).into_iter();
        harness
            .check(rows.map(|it| row(it).header("synod-rollout", header).backend(backend)))
            .await;
        assert_eq!(take_counts(&harness), [(0, 0); 2]);
    }
}

#[tokio::test]
async fn refused_connections_count_and_fall_back_to_stable() {
    let harness = start(100).await;
    for slot in 1..=4 {
        add(&harness, slot, "new", reserved_address()).await;
    }
    for line in ["POST /", "POST /retry"] {
        harness.check([row(line).body("x").backend("old")]).await;
        assert_eq!(take_counts(&harness), [(1, 0), (4, 4)]);
    }
}

#[tokio::test]
async fn version_without_weight_is_the_last_resort() {
    let harness = start(0).await;
    let unavailable = raw_backend(Some("HTTP/1.1 503 X\r\nconnection: close\r\n\r\n")).await;
    harness.register("web", 0, unavailable).await;
    harness.check([row("GET /retry").status(503)]).await;
    for (slot, backend) in [(0, "new"), (CANARY_SLOT, "superseded")] {
        let key = KeyRange::key(format!("registry/shop/web/web-{slot}-1"));
        harness.store.txn(Txn::new(vec![Op::Delete(DeleteRange::new(SYNOD, key))])).await.unwrap();
        set_phase(&harness, RolloutPhase::Paused, 0).await;
        harness.check(["GET /", "GET /retry"].map(|it| row(it).backend(backend))).await;
    }
}

#[tokio::test]
async fn counts_each_failure_once_and_keeps_an_unsampled_trace() {
    const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
    let harness = start(100).await;
    let trailers =
        "HTTP/1.1 200 X\r\ntransfer-encoding: chunked\r\n\r\n0\r\ngrpc-status: 13\r\n\r\n";
    for (path, response, errors) in [
        ("/", Some("HTTP/1.1 404 X\r\n\r\n"), 0),
        ("/", Some("HTTP/1.1 200 X\r\ngrpc-status: 5\r\n\r\n"), 0),
        ("/", Some("HTTP/1.1 200 X\r\ngrpc-status: 14\r\n\r\n"), 1),
        ("/", Some(trailers), 1),
        ("/", Some("HTTP/1.1 200 X\r\ncontent-length: 9\r\n\r\ncut"), 1),
        ("/", Some("HTTP/1.1 500 X\r\ncontent-length: 9\r\n\r\ncut"), 1),
        ("/", Some(""), 1),
        ("/joined", Some("HTTP/1.1 500 X\r\n\r\n"), 1),
        ("/retry", Some("HTTP/1.1 503 X\r\n\r\n"), 1),
        ("/short", None, 1),
    ] {
        harness.register("web", CANARY_SLOT, raw_backend(response).await).await;
        let mut client = TcpStream::connect(harness.address("gateway")).await.unwrap();
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: shop.localhost\r\nconnection: close\r\n\
             traceparent: 00-{TRACE}-b7ad6b7169203331-00\r\n\r\n"
        );
        client.write_all(request.as_bytes()).await.unwrap();
        read_to_end(&mut client).await;
        let report = harness.gateway.take_rollout_report();
        let [(_, sample)] = &*report.samples else { panic!("{path} {response:?}: {report:?}") };
        let counts = (sample.canary.requests(), sample.canary.errors, sample.stable.requests());
        assert_eq!(counts, (1, errors, (path == "/retry").into()), "{path} {response:?}");
        assert_eq!(sample.failed_trace.as_deref(), (errors > 0).then_some(TRACE));
        assert_eq!(report.spans.iter().filter(|it| it.has_failed()).count() as u64, errors);
    }
}

#[tokio::test]
async fn request_in_flight_survives_a_failure_of_the_rollout() {
    let harness = start(100).await;
    let (address, mut has_request, release) = gated_endpoint().await;
    harness.register("web", CANARY_SLOT, address).await;
    tokio::join!(harness.check([row("GET /").expect("/text", "ok")]), async {
        with_timeout(has_request.wait_for(|it| *it)).await.unwrap();
        set_phase(&harness, RolloutPhase::Failing, 0).await;
        harness.check([row("GET /").backend("old")]).await;
        release.send_replace(true);
    });
}
