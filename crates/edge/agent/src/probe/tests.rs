use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use synod_logs::LogReader;
use synod_shim::InstanceDirectory;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

/// Starts a server that sends the next of `responses` on each connection, and then repeats the
/// last.
async fn server(responses: &'static [&'static str]) -> ProbeTarget {
    let listener = TcpListener::bind(synod_testkit::reserved_address()).await.unwrap();
    let number = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        for number in 0.. {
            let (mut stream, _) = listener.accept().await.unwrap();
            let response = responses[number.min(responses.len() - 1)];
            // Read the request first, because closing a socket with unread bytes resets it.
            let mut request = [0; 1024];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    ProbeTarget {
        app: "shop".into(),
        service: "web".into(),
        instance: "web-0-1".into(),
        directory: 0,
        ports: BTreeMap::from([("http".into(), number)]),
        // No process has this id.
        address: None,
        shim_pid: 1 << 30,
        started_ms: 0,
        logs: LogReader::new(std::path::Path::new("/nonexistent")),
        data_dir: "/nonexistent".into(),
        mark: String::new(),
        has_secrets: false,
        close_stdin: false,
    }
}

fn http() -> ProbeAction {
    ProbeAction::Http { port: "http".into(), path: "/up".into() }
}

fn probe(failure_threshold: u32) -> Probe {
    Probe {
        action: http(),
        interval: Duration::from_millis(5),
        interval_is_explicit: true,
        timeout: Duration::from_secs(5),
        failure_threshold,
        grace: Duration::ZERO,
    }
}

const HEALTHY_RESPONSE: &str = "HTTP/1.1 204 No Content\r\n\r\n";
const UNHEALTHY_RESPONSE: &str = "HTTP/1.1 500 Oh\r\ncontent-length: 9\r\n\r\nno stock\n";

#[test]
fn probes_are_unsampled() {
    let header = unsampled_traceparent();
    assert!(header.len() == 55 && header.ends_with("-00"), "{header}");
    assert_ne!(header, unsampled_traceparent());
}

#[tokio::test]
async fn http_status_decides_result() {
    for (response, expected) in [
        (HEALTHY_RESPONSE, Ok(())),
        ("HTTP/1.0 302 Found\r\n\r\n", Ok(())),
        (UNHEALTHY_RESPONSE, Err("returned 500: no stock")),
        ("HTTP/1.1 404\r\n\r\n", Err("returned 404")),
        ("HTTP/1.1 199 Odd\r\n\r\n", Err("returned 199")),
        ("SSH-2.0-server\r\n", Err("got no HTTP response")),
        ("", Err("got no HTTP response")),
    ] {
        let response: &'static str = response;
        let target = server(Box::leak(Box::new([response]))).await;
        let description = target.describe(&http());
        let result = target.probe(&http()).await;
        let result = result.map_err(|error| error.text);
        let expected = expected.map(|()| Some(Ipv4Addr::LOCALHOST.into()));
        assert_eq!(
            result,
            expected.map_err(|response| format!("{description} {response}")),
            "{response}"
        );
    }
}

#[tokio::test]
async fn unready_after_consecutive_failures_and_ready_after_one_success() {
    let target = server(&[
        UNHEALTHY_RESPONSE,
        HEALTHY_RESPONSE,
        UNHEALTHY_RESPONSE,
        HEALTHY_RESPONSE,
        UNHEALTHY_RESPONSE,
        UNHEALTHY_RESPONSE,
        UNHEALTHY_RESPONSE,
        HEALTHY_RESPONSE,
    ])
    .await;
    let health = Health { ready: Some(probe(3)), live: None, start: None };
    let (prober, mut state) = Prober::new(
        Kind::Service,
        health,
        target,
        PreviousHealth::default(),
        &ProbeRegistry::default(),
    );
    assert!(!state.borrow().ready);
    let mut changes = vec![false];
    let seen = async {
        while changes.len() < 4 {
            state.changed().await.unwrap();
            let ready = state.borrow_and_update().ready;
            if changes.last() != Some(&ready) {
                changes.push(ready);
            }
        }
    };
    tokio::select! {
        () = seen => {}
        () = prober.run() => {}
    }
    // One failure between two passes did not count.
    assert_eq!(changes, [false, true, false, true]);
    let last = state.borrow().clone();
    assert_eq!((last.reason, last.fatal_failure), (None, None));
}

#[tokio::test]
async fn start_probe_runs_before_others() {
    let target =
        server(&[UNHEALTHY_RESPONSE, UNHEALTHY_RESPONSE, HEALTHY_RESPONSE, UNHEALTHY_RESPONSE])
            .await;
    let start = Probe { grace: Duration::from_secs(30), ..probe(1) };
    let health = Health { ready: None, live: Some(probe(1)), start: Some(start) };
    let (prober, mut state) = Prober::new(
        Kind::Service,
        health,
        target,
        PreviousHealth::default(),
        &ProbeRegistry::default(),
    );
    tokio::select! {
        failed = state.wait_for(|state| state.fatal_failure.is_some()) => {
            let reason = failed.unwrap().fatal_failure.clone().unwrap();
            // `start` tolerated two failures, and the first failure of `live` was fatal.
            assert!(reason.starts_with("live: GET /up"), "{reason}");
        }
        () = prober.run() => {}
    }
}

#[tokio::test(start_paused = true)]
async fn start_probe_fails_at_deadline() {
    let target = ProbeTarget { ports: BTreeMap::new(), ..server(&[HEALTHY_RESPONSE]).await };
    let start =
        Probe { grace: Duration::from_secs(7), interval: Duration::from_secs(1), ..probe(1) };
    let health = Health { ready: None, live: None, start: Some(start) };
    let started = Instant::now();
    let (prober, mut state) = Prober::new(
        Kind::Service,
        health,
        target,
        PreviousHealth::default(),
        &ProbeRegistry::default(),
    );
    tokio::select! {
        failed = state.wait_for(|state| state.fatal_failure.is_some()) => {
            assert!(failed.unwrap().fatal_failure.as_ref().unwrap().contains("(for 7s)"));
        }
        () = prober.run() => {}
    }
    assert_eq!(started.elapsed(), Duration::from_secs(7));
}

#[tokio::test(start_paused = true)]
async fn ignores_live_failures_during_grace() {
    let target = ProbeTarget { ports: BTreeMap::new(), ..server(&[HEALTHY_RESPONSE]).await };
    let live =
        Probe { grace: Duration::from_secs(60), interval: Duration::from_secs(1), ..probe(2) };
    let health = Health { ready: None, live: Some(live), start: None };
    let started = Instant::now();
    let (prober, mut state) = Prober::new(
        Kind::Service,
        health,
        target,
        PreviousHealth::default(),
        &ProbeRegistry::default(),
    );
    tokio::select! {
        _ = state.wait_for(|state| state.fatal_failure.is_some()) => {}
        () = prober.run() => {}
    }
    assert!(started.elapsed() >= Duration::from_secs(61), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn service_without_probes_is_ready_after_delay() {
    let target = ProbeTarget { started_ms: now_ms(), ..server(&[UNHEALTHY_RESPONSE]).await };
    let health = Health { ready: None, live: None, start: None };
    let started = Instant::now();
    let (prober, mut state) = Prober::new(
        Kind::Service,
        health.clone(),
        target,
        PreviousHealth::default(),
        &ProbeRegistry::default(),
    );
    assert!(!state.borrow().ready);
    tokio::select! {
        _ = state.wait_for(|state| state.ready) => {}
        () = prober.run() => {}
    }
    assert!(started.elapsed() <= UNPROBED_READY_DELAY && !started.elapsed().is_zero());

    // An instance that has already run for long, as after a daemon restart, is ready at once.
    let started = Instant::now();
    let target = server(&[UNHEALTHY_RESPONSE]).await;
    let (prober, mut state) = Prober::new(
        Kind::Service,
        health.clone(),
        target,
        PreviousHealth::default(),
        &ProbeRegistry::default(),
    );
    tokio::select! {
        _ = state.wait_for(|state| state.ready) => {}
        () = prober.run() => {}
    }
    assert!(started.elapsed() < UNPROBED_READY_DELAY);

    let target = server(&[UNHEALTHY_RESPONSE]).await;
    let (prober, mut state) = Prober::new(
        Kind::Task,
        health,
        target,
        PreviousHealth::default(),
        &ProbeRegistry::default(),
    );
    tokio::select! {
        _ = state.changed() => panic!("a task must never become ready"),
        () = prober.run() => {}
        () = sleep(UNPROBED_READY_DELAY * 10) => {}
    }
}

#[tokio::test]
async fn log_probe_ignores_clock_set_back() {
    use synod_logs::{LogStream, LogWriter, SegmentLimits, slot_directory};
    let dir = tempfile::tempdir().unwrap();
    let slot = slot_directory(&dir.path().join("logs"), "shop", "web", 0);
    let mut log = LogWriter::new(slot, SegmentLimits::default(), "web-0-1".into());
    log.print(1_000_000, LogStream::Stdout, b"up\n{\"msg\":\"started\",\"port\":3000}\n");
    let logs = LogReader::new(dir.path());
    let target = ProbeTarget { started_ms: 3_600_000, logs, ..server(&[HEALTHY_RESPONSE]).await };
    for pattern in ["^up$", "^started$", "started.*3000"] {
        let seen = tokio::time::timeout(Duration::from_secs(30), target.wait_for_log_line(pattern));
        assert_eq!(seen.await.expect(pattern), Ok(()));
    }
}

/// Probes a previously ready instance for `time` and returns its health.
async fn health_after(time: Duration, target: ProbeTarget, health: Health) -> HealthState {
    let previous = PreviousHealth { ready: true };
    let (prober, state) =
        Prober::new(Kind::Service, health, target, previous, &ProbeRegistry::default());
    tokio::select! {
        () = prober.run() => unreachable!("probing never ends"),
        () = sleep(time) => state.borrow().clone(),
    }
}

#[tokio::test(start_paused = true)]
async fn last_instance_serves_despite_timeouts() {
    // This listener accepts connections but never responds.
    let listener = TcpListener::bind(synod_testkit::reserved_address()).await.unwrap();
    let number = listener.local_addr().unwrap().port();
    let target =
        ProbeTarget { ports: BTreeMap::from([("http".into(), number)]), ..server(&[""]).await };
    let health = Health { ready: Some(probe(1)), live: None, start: None };
    let state = health_after(Duration::from_secs(60), target.clone(), health.clone()).await;
    assert!(state.ready && state.reason.unwrap().contains("no response within 5s"));

    drop(listener);
    let state = health_after(Duration::from_secs(60), target, health).await;
    assert!(!state.ready && state.reason.unwrap().contains("connection refused"));
}

#[tokio::test(start_paused = true)]
async fn reports_refused_connections_only_after_grace() {
    let target = ProbeTarget { ports: BTreeMap::new(), ..server(&[""]).await };
    let health = Health { ready: Some(probe(1)), live: None, start: None };
    let (prober, state) = Prober::new(
        Kind::Service,
        health,
        target,
        PreviousHealth::default(),
        &ProbeRegistry::default(),
    );
    let sampling = async {
        sleep(LISTEN_GRACE - Duration::from_millis(1)).await;
        let early = state.borrow().clone();
        sleep(Duration::from_secs(1)).await;
        (early, state.borrow().clone())
    };
    let (early, late) = tokio::select! {
        () = prober.run() => unreachable!("probing never ends"),
        seen = sampling => seen,
    };
    assert_eq!((early.ready, early.reason), (false, None));
    let reason = late.reason.unwrap();
    assert!(!reason.contains("$PORT") && reason.contains("stdin = \"closed\""), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn mentions_port_variable_if_instance_listens_elsewhere() {
    let target = ProbeTarget { shim_pid: std::process::id(), ..server(&[""]).await };
    assert_eq!(target.find_wrong_port().await, None);

    let ports = BTreeMap::from([("http".into(), synod_testkit::reserved_address().port())]);
    let target = ProbeTarget { ports, ..target };
    let health = Health { ready: Some(probe(1)), live: None, start: None };
    let registry = ProbeRegistry::default();
    let (prober, _state) =
        Prober::new(Kind::Service, health, target, PreviousHealth::default(), &registry);
    let error = prober.target.probe(&http()).await.unwrap_err();
    sleep(LISTEN_GRACE).await;
    let reason = prober.failure_reason("ready", &error, &mut PortScan::default()).await.unwrap();
    assert!(reason.contains("$PORT") && !reason.contains("stdin"), "{reason}");
}

#[tokio::test]
async fn requested_probe_runs_at_once() {
    let target = server(&[HEALTHY_RESPONSE, UNHEALTHY_RESPONSE]).await;
    let registry = ProbeRegistry::default();
    let hourly = Probe { interval: Duration::from_secs(3600), ..probe(1) };
    let health = Health { ready: Some(hourly), live: None, start: None };
    let (prober, mut state) =
        Prober::new(Kind::Service, health, target, PreviousHealth::default(), &registry);
    let probed = async {
        state.wait_for(|state| state.ready).await.unwrap();
        registry.request_probe("web-0-1");
        state.wait_for(|state| !state.ready).await.unwrap();
    };
    tokio::select! {
        () = prober.run() => unreachable!("probing never ends"),
        probed = tokio::time::timeout(Duration::from_secs(30), probed) => probed.unwrap(),
    }
}

#[tokio::test]
async fn finds_server_on_ipv6_loopback() {
    let Ok(listener) = TcpListener::bind("[::1]:0").await else { return };
    let number = listener.local_addr().unwrap().port();
    let target =
        ProbeTarget { ports: BTreeMap::from([("http".into(), number)]), ..server(&[""]).await };
    let found = target.probe(&ProbeAction::Tcp { port: "http".into() }).await;
    assert_eq!(found.unwrap(), Some(Ipv6Addr::LOCALHOST.into()));
    assert_eq!(target.find_address().await, Some(Ipv6Addr::LOCALHOST.into()));
}

#[tokio::test]
async fn masks_response_body_before_truncating() {
    let (dir, secret) = (tempfile::tempdir().unwrap(), "s3cret".repeat(30));
    let response: &str = format!("HTTP/1.1 500 Oh\r\n\r\nbad key {secret}").leak();
    let target = ProbeTarget { data_dir: dir.path().into(), ..server(vec![response].leak()).await };
    let directory = InstanceDirectory::new(dir.path(), &target.app, &target.instance);
    directory.create().unwrap();
    directory.write_environment(&BTreeMap::from([("KEY".into(), secret)])).unwrap();
    let reason = target.probe(&http()).await.unwrap_err().text;
    assert!(reason.ends_with("returned 500: bad key ${KEY}"), "{reason}");
}
