//! Probes against real instances.

use std::time::Duration;

use synod_placement::{ExitCause, Phase};
use synod_spec::{Probe, ProbeAction};
use synod_store::Revision;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::harness::{AgentHarness, literal_template, poll_until, port, probe};

fn tcp() -> Probe {
    probe(ProbeAction::Tcp { port: "http".into() })
}

/// An HTTP server that returns 200 if the requested path exists as a file, and 503 otherwise.
const FILE_CHECK_SERVER: &str = "exec python3 -u -c '
import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        found = os.path.exists(self.path[1:])
        self.send_response(200 if found else 503)
        self.end_headers()
        self.wfile.write(b\"no \" + self.path.encode())
    def log_message(self, *args): pass
http.server.HTTPServer((\"127.0.0.1\", int(os.environ[\"PORT\"])), Handler).serve_forever()'";

#[tokio::test]
async fn failing_live_probe_stops_instance() {
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service("exec sleep 1000");
    service.ports = vec![port("http", None)];
    service.health.live = Some(tcp());
    harness.assign("web-0-1", &service).await;
    let status = harness.wait_for_exit("web-0-1").await;
    let exit = status.exit.unwrap();
    let ExitCause::Probe(reason) = exit.cause else { panic!("{:?}", exit.cause) };
    assert!(exit.failure);
    assert!(reason.starts_with("live: a connection to port "), "{reason}");
    assert!(reason.contains(&status.ports["http"].to_string()), "{reason}");
    harness.shutdown().await;
}

#[tokio::test]
async fn start_timeout_stops_instance() {
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service("exec sleep 1000");
    service.ports = vec![port("http", None)];
    service.health.start = Some(Probe { grace: Duration::from_millis(150), ..tcp() });
    harness.assign("web-0-1", &service).await;
    let waiting = harness.wait_for_status("web-0-1", |status| status.reason.is_some()).await;
    assert!(!waiting.ready);
    let exit = harness.wait_for_exit("web-0-1").await.exit.unwrap();
    let ExitCause::Probe(reason) = exit.cause else { panic!("{:?}", exit.cause) };
    assert!(reason.starts_with("start: "), "{reason}");
    harness.shutdown().await;
}

#[tokio::test]
async fn readiness_follows_http_status() {
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service(FILE_CHECK_SERVER);
    service.ports = vec![port("http", None)];
    let action = ProbeAction::Http { port: "http".into(), path: "/healthy".into() };
    service.health.ready = Some(probe(action));
    service.health.start = Some(Probe { grace: Duration::from_secs(30), ..tcp() });
    harness.assign("web-0-1", &service).await;
    let status = harness
        .wait_for_status("web-0-1", |status| {
            status.reason.as_ref().is_some_and(|reason| reason.starts_with("ready: "))
        })
        .await;
    let reason = status.reason.unwrap();
    assert!(reason.contains("returned 503: no /healthy"), "{reason}");
    assert_eq!((status.phase, status.ready), (Phase::Running, false));

    let file = harness.work_dir().join("healthy");
    std::fs::write(&file, "").unwrap();
    let status = harness.wait_for_status("web-0-1", |status| status.ready).await;
    assert_eq!(status.reason, None);
    std::fs::remove_file(&file).unwrap();
    harness.wait_for_status("web-0-1", |status| !status.ready).await;
    std::fs::write(&file, "").unwrap();
    let again = harness.wait_for_status("web-0-1", |status| status.ready).await;
    assert_eq!(again.pid, status.pid);
    harness.shutdown().await;
}

/// A single-worker server would block on the stalled probe's connection and serve no other client.
#[tokio::test]
async fn cancels_probe_before_draining() {
    let address = synod_testkit::reserved_address();
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service("exec sleep 1000");
    service.ports = vec![port("http", Some(address.port()))];
    let action = ProbeAction::Http { port: "http".into(), path: "/".into() };
    service.health.ready = Some(probe(action));
    harness.assign("web-0-1", &service).await;
    harness.wait_for_running("web-0-1").await;
    let server = TcpListener::bind(address).await.unwrap();
    let (mut first, _) = server.accept().await.unwrap();
    first.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.unwrap();
    harness.wait_for_status("web-0-1", |status| status.ready).await;

    let (mut second, _) = server.accept().await.unwrap();
    // The gateway still has requests in flight.
    harness.drained.send_replace(Revision::ZERO);
    harness.stop("web-0-1").await;
    second.read_to_end(&mut Vec::new()).await.unwrap();
    let status = harness.wait_for_status("web-0-1", |status| status.phase != Phase::Running).await;
    assert_eq!(status.phase, Phase::Draining);
    harness.drained.send_replace(Revision::new(u64::MAX));
    harness.wait_for_exit("web-0-1").await;
    harness.shutdown().await;
}

#[tokio::test]
async fn log_line_makes_instance_ready() {
    let harness = AgentHarness::new().await;
    let fifo = harness.work_dir().join("go");
    let created = std::process::Command::new("mkfifo").arg(&fifo).status().unwrap();
    assert!(created.success());
    let mut service =
        harness.shell_service("echo preparing; read x < go; echo listening on 80; sleep 1000");
    service.health.ready = Some(probe(ProbeAction::Log { pattern: r"listening on \d+".into() }));
    harness.assign("web-0-1", &service).await;
    let status = harness.wait_for_status("web-0-1", |status| status.reason.is_some()).await;
    assert!(status.reason.unwrap().contains("listening on"));
    harness.wait_for_line("preparing").await;
    assert!(!harness.status("web-0-1").await.unwrap().ready);
    std::fs::write(&fifo, "x\n").unwrap();
    let status = harness.wait_for_status("web-0-1", |status| status.ready).await;
    assert_eq!(status.reason, None);
    harness.shutdown().await;
}

#[tokio::test]
async fn exec_probe_uses_instance_environment_and_cleans_up() {
    let harness = AgentHarness::new().await;
    let mut service = harness.shell_service("exec sleep 1000");
    service.env.insert("FILE".into(), literal_template("healthy"));
    let command = "sleep 1000 & test -e $FILE || { echo no $FILE in ${PWD##*/}; exit 1; }";
    service.health.ready = Some(probe(ProbeAction::Exec { command: command.into() }));
    harness.assign("web-0-1", &service).await;
    let status = harness.wait_for_status("web-0-1", |status| status.reason.is_some()).await;
    let dir_name = harness.work_dir().file_name().unwrap().to_str().unwrap();
    assert_eq!(status.reason.unwrap(), format!("ready: no healthy in {dir_name}"));
    std::fs::write(harness.work_dir().join("healthy"), "").unwrap();
    harness.wait_for_status("web-0-1", |status| status.ready).await;

    // A running probe command is killed with the instance.
    let endless = "echo begun > begun; sleep 1000; true".to_owned();
    service.health.ready = Some(Probe {
        timeout: Duration::from_secs(1000),
        ..probe(ProbeAction::Exec { command: endless })
    });
    harness.assign("web-0-2", &service).await;
    let started = harness.work_dir().join("begun");
    poll_until("the probe did not run", || started.exists()).await;
    harness.shutdown().await;
}

#[tokio::test]
async fn log_probe_matches_raw_json() {
    let harness = AgentHarness::new().await;
    let line = r#"{"level":"info","msg":"server started","port":3000}"#;
    let mut service = harness.shell_service(&format!("echo '{line}'; exec sleep 1000"));
    service.health.ready = Some(probe(ProbeAction::Log { pattern: "started.*3000".into() }));
    harness.assign("web-0-1", &service).await;
    harness.wait_for_status("web-0-1", |status| status.ready).await;
    harness.shutdown().await;
}
