use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use synod_logs::LogReader;
use synod_shim::InstanceDirectory;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

/// A server that answers each connection with the next of some texts, the last one for ever.
async fn server(answers: &'static [&'static str]) -> Target {
    let listener = TcpListener::bind(synod_testkit::reserved_address()).await.unwrap();
    let number = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        for number in 0.. {
            let (mut stream, _) = listener.accept().await.unwrap();
            let answer = answers[number.min(answers.len() - 1)];
            // What was asked is read first: closing a socket with unread bytes resets it.
            let mut request = [0; 1024];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    Target {
        app: "shop".into(),
        service: "web".into(),
        instance: "web-0-1".into(),
        directory: 0,
        ports: BTreeMap::from([("http".into(), number)]),
        started_ms: 0,
        logs: LogReader::new(std::path::Path::new("/nonexistent")),
        data_dir: "/nonexistent".into(),
        mark: String::new(),
        close_stdin: false,
    }
}

fn http() -> ProbeAction {
    ProbeAction::Http { port: "http".into(), path: "/up".into() }
}

fn probe(fails: u32) -> Probe {
    Probe {
        action: http(),
        interval: Duration::from_millis(5),
        interval_is_explicit: true,
        timeout: Duration::from_secs(5),
        failure_threshold: fails,
        grace: Duration::ZERO,
    }
}

const GOOD: &str = "HTTP/1.1 204 No Content\r\n\r\n";
const BAD: &str = "HTTP/1.1 500 Oh\r\ncontent-length: 9\r\n\r\nno stock\n";

#[test]
fn probes_are_in_no_sample() {
    let header = untraced();
    assert!(header.len() == 55 && header.ends_with("-00"), "{header}");
    assert_ne!(header, untraced());
}

#[tokio::test]
async fn answers_are_judged_by_their_status() {
    for (answer, expected) in [
        (GOOD, Ok(())),
        ("HTTP/1.0 302 Found\r\n\r\n", Ok(())),
        (BAD, Err("answered 500: no stock")),
        ("HTTP/1.1 404\r\n\r\n", Err("answered 404")),
        ("HTTP/1.1 199 Odd\r\n\r\n", Err("answered 199")),
        ("SSH-2.0-server\r\n", Err("got no HTTP answer")),
        ("", Err("got no HTTP answer")),
    ] {
        let answer: &'static str = answer;
        let target = server(Box::leak(Box::new([answer]))).await;
        let question = target.question(&http());
        let said = target.ask(&http()).await;
        let said = said.map_err(|trouble| trouble.text);
        let expected = expected.map(|()| Some(Ipv4Addr::LOCALHOST.into()));
        assert_eq!(said, expected.map_err(|answer| format!("{question} {answer}")), "{answer}");
    }
}

#[tokio::test]
async fn readiness_is_lost_after_failures_in_a_row_and_found_again_at_once() {
    let target = server(&[BAD, GOOD, BAD, GOOD, BAD, BAD, BAD, GOOD]).await;
    let health = Health { ready: Some(probe(3)), live: None, start: None };
    let (prober, mut verdict) =
        Prober::new(Kind::Service, health, target, Before::default(), &Roster::default());
    assert!(!verdict.borrow().ready);
    let mut changes = vec![false];
    let seen = async {
        while changes.len() < 4 {
            verdict.changed().await.unwrap();
            let ready = verdict.borrow_and_update().ready;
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
    let last = verdict.borrow().clone();
    assert_eq!((last.reason, last.failed), (None, None));
}

#[tokio::test]
async fn nothing_else_is_asked_before_start_has_passed() {
    let target = server(&[BAD, BAD, GOOD, BAD]).await;
    let start = Probe { grace: Duration::from_secs(30), ..probe(1) };
    let health = Health { ready: None, live: Some(probe(1)), start: Some(start) };
    let (prober, mut verdict) =
        Prober::new(Kind::Service, health, target, Before::default(), &Roster::default());
    tokio::select! {
        failed = verdict.wait_for(|verdict| verdict.failed.is_some()) => {
            let reason = failed.unwrap().failed.clone().unwrap();
            // Two failures of `start` were borne, the first of `live` was not.
            assert!(reason.starts_with("live: GET /up"), "{reason}");
        }
        () = prober.run() => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_never_passes_fails_at_its_deadline() {
    let target = Target { ports: BTreeMap::new(), ..server(&[GOOD]).await };
    let start =
        Probe { grace: Duration::from_secs(7), interval: Duration::from_secs(1), ..probe(1) };
    let health = Health { ready: None, live: None, start: Some(start) };
    let begun = Instant::now();
    let (prober, mut verdict) =
        Prober::new(Kind::Service, health, target, Before::default(), &Roster::default());
    tokio::select! {
        failed = verdict.wait_for(|verdict| verdict.failed.is_some()) => {
            assert!(failed.unwrap().failed.as_ref().unwrap().contains("(for 7s)"));
        }
        () = prober.run() => {}
    }
    assert_eq!(begun.elapsed(), Duration::from_secs(7));
}

#[tokio::test(start_paused = true)]
async fn live_failures_in_its_grace_do_not_count() {
    let target = Target { ports: BTreeMap::new(), ..server(&[GOOD]).await };
    let live =
        Probe { grace: Duration::from_secs(60), interval: Duration::from_secs(1), ..probe(2) };
    let health = Health { ready: None, live: Some(live), start: None };
    let begun = Instant::now();
    let (prober, mut verdict) =
        Prober::new(Kind::Service, health, target, Before::default(), &Roster::default());
    tokio::select! {
        _ = verdict.wait_for(|verdict| verdict.failed.is_some()) => {}
        () = prober.run() => {}
    }
    assert!(begun.elapsed() >= Duration::from_secs(61), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_service_without_probes_is_ready_once_it_has_run_for_a_moment() {
    let target = Target { started_ms: now_ms(), ..server(&[BAD]).await };
    let health = Health { ready: None, live: None, start: None };
    let begun = Instant::now();
    let (prober, mut verdict) =
        Prober::new(Kind::Service, health.clone(), target, Before::default(), &Roster::default());
    assert!(!verdict.borrow().ready);
    tokio::select! {
        _ = verdict.wait_for(|verdict| verdict.ready) => {}
        () = prober.run() => {}
    }
    assert!(begun.elapsed() <= UNPROBED_MIN && !begun.elapsed().is_zero());

    // One that has run for long, as after a restart of the daemon, need not wait.
    let begun = Instant::now();
    let target = server(&[BAD]).await;
    let (prober, mut verdict) =
        Prober::new(Kind::Service, health.clone(), target, Before::default(), &Roster::default());
    tokio::select! {
        _ = verdict.wait_for(|verdict| verdict.ready) => {}
        () = prober.run() => {}
    }
    assert!(begun.elapsed() < UNPROBED_MIN);

    let target = server(&[BAD]).await;
    let (prober, mut verdict) =
        Prober::new(Kind::Task, health, target, Before::default(), &Roster::default());
    tokio::select! {
        _ = verdict.changed() => panic!("a task takes no requests"),
        () = prober.run() => {}
        () = sleep(UNPROBED_MIN * 10) => {}
    }
}

#[tokio::test]
async fn a_line_counts_although_the_clock_was_set_back_since_the_start() {
    use synod_logs::{LogWriter, SegmentLimits, Stream, slot_directory};
    let dir = tempfile::tempdir().unwrap();
    let slot = slot_directory(&dir.path().join("logs"), "shop", "web", 0);
    let mut log = LogWriter::new(slot, SegmentLimits::default(), "web-0-1".into());
    log.print(1_000_000, Stream::Stdout, b"up\n{\"msg\":\"started\",\"port\":3000}\n");
    let logs = LogReader::new(dir.path());
    let target = Target { started_ms: 3_600_000, logs, ..server(&[GOOD]).await };
    for pattern in ["^up$", "^started$", "started.*3000"] {
        let seen = tokio::time::timeout(Duration::from_secs(30), target.printed(pattern));
        assert_eq!(seen.await.expect(pattern), Ok(()));
    }
}

/// An instance that was ready, and how it is doing after a time.
async fn after(time: Duration, target: Target, health: Health) -> Verdict {
    let before = Before { ready: true };
    let (prober, verdict) = Prober::new(Kind::Service, health, target, before, &Roster::default());
    tokio::select! {
        () = prober.run() => unreachable!("probing never ends"),
        () = sleep(time) => verdict.borrow().clone(),
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_instance_takes_requests_however_slow_it_is() {
    // Connections to it succeed, and nobody ever answers.
    let listener = TcpListener::bind(synod_testkit::reserved_address()).await.unwrap();
    let number = listener.local_addr().unwrap().port();
    let target = Target { ports: BTreeMap::from([("http".into(), number)]), ..server(&[""]).await };
    let health = Health { ready: Some(probe(1)), live: None, start: None };
    let verdict = after(Duration::from_secs(60), target.clone(), health.clone()).await;
    assert!(verdict.ready && verdict.reason.unwrap().contains("not answered within 5s"));

    drop(listener);
    let verdict = after(Duration::from_secs(60), target, health).await;
    assert!(!verdict.ready && verdict.reason.unwrap().contains("nobody listens there"));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_does_not_listen_yet_is_no_trouble_until_it_takes_long() {
    let target = Target { ports: BTreeMap::new(), ..server(&[""]).await };
    let health = Health { ready: Some(probe(1)), live: None, start: None };
    let (prober, verdict) =
        Prober::new(Kind::Service, health, target, Before::default(), &Roster::default());
    let looking = async {
        sleep(LISTENS_MAX - Duration::from_millis(1)).await;
        let early = verdict.borrow().clone();
        sleep(Duration::from_secs(1)).await;
        (early, verdict.borrow().clone())
    };
    let (early, late) = tokio::select! {
        () = prober.run() => unreachable!("probing never ends"),
        seen = looking => seen,
    };
    assert_eq!((early.ready, early.reason), (false, None));
    let reason = late.reason.unwrap();
    assert!(reason.contains("$PORT") && reason.contains("stdin = \"closed\""), "{reason}");
}

#[tokio::test]
async fn an_instance_that_is_doubted_is_asked_at_once() {
    let target = server(&[GOOD, BAD]).await;
    let roster = Roster::default();
    let hourly = Probe { interval: Duration::from_secs(3600), ..probe(1) };
    let health = Health { ready: Some(hourly), live: None, start: None };
    let (prober, mut verdict) =
        Prober::new(Kind::Service, health, target, Before::default(), &roster);
    let asked = async {
        verdict.wait_for(|verdict| verdict.ready).await.unwrap();
        roster.doubt("web-0-1");
        verdict.wait_for(|verdict| !verdict.ready).await.unwrap();
    };
    tokio::select! {
        () = prober.run() => unreachable!("probing never ends"),
        asked = tokio::time::timeout(Duration::from_secs(30), asked) => asked.unwrap(),
    }
}

#[tokio::test]
async fn a_server_on_the_other_loopback_address_is_found() {
    let Ok(listener) = TcpListener::bind("[::1]:0").await else { return };
    let number = listener.local_addr().unwrap().port();
    let target = Target { ports: BTreeMap::from([("http".into(), number)]), ..server(&[""]).await };
    let found = target.ask(&ProbeAction::Tcp { port: "http".into() }).await;
    assert_eq!(found.unwrap(), Some(Ipv6Addr::LOCALHOST.into()));
    assert_eq!(target.locate().await, Some(Ipv6Addr::LOCALHOST.into()));
}

#[tokio::test]
async fn a_response_body_is_masked_before_it_is_shortened() {
    let (dir, secret) = (tempfile::tempdir().unwrap(), "s3cret".repeat(30));
    let response: &str = format!("HTTP/1.1 500 Oh\r\n\r\nbad key {secret}").leak();
    let target = Target { data_dir: dir.path().into(), ..server(vec![response].leak()).await };
    let directory = InstanceDirectory::new(dir.path(), &target.app, &target.instance);
    directory.create().unwrap();
    directory.write_environment(&BTreeMap::from([("KEY".into(), secret)])).unwrap();
    let reason = target.ask(&http()).await.unwrap_err().text;
    assert!(reason.ends_with("answered 500: bad key ${KEY}"), "{reason}");
}
