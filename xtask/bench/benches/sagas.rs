//! Benchmarks a saga of three HTTP requests: `cargo xtask bench-daemon sagas`.
//!
//! - `sequential`: one client; the latency from the start request to the final response.
//! - `64 concurrent`: the same with 64 clients.
//! - `CPU`: the CPU time of daemon and gateway per saga.
//! - `parked`: the memory per saga of 10,000 sleeping sagas, and the time to finish them all if the
//!   daemon is killed once they are due. Repeated on three members, killing the leader.
//!
//! This program also acts as the service, and responds 200 to every request.

mod client;
mod harness;

use std::io::{BufReader, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use client::{cpu_time, read_message};
use harness::{BenchHarness, find_pid, path, report};

const SEQUENTIAL_SAGAS: usize = 2_000;
const CONCURRENCY: usize = 64;
const CONCURRENT_SAGAS: usize = 40_000;
const PARKED_SAGAS: usize = 10_000;
const SLEEP: Duration = Duration::from_secs(25);

fn main() {
    if env::args().nth(1).as_deref() == Some("serve") {
        return serve();
    }
    let harness = BenchHarness::new();
    let (dir, manifest) = (harness.path().join("state"), harness.path().join("app.toml"));
    let program = env::current_exe().expect("this program");
    let text = format!(
        "app = \"bench\"\n[service.a]\nrun = [{:?}, \"serve\"]\nports.http = \"auto\"\n\
         [saga.three]\nsteps = [{}]\n\
         [saga.parked]\nsteps = [{{ name = \"rest\", sleep = \"{SLEEP:?}\" }}, {{ name = \"a\", call = \"a:/a\" }}]\n",
        path(&program),
        ["a", "b", "c"]
            .map(|name| format!("{{ name = \"{name}\", call = \"a:/{name}\" }}"))
            .join(", "),
    );
    fs::write(&manifest, text).expect("write manifest");
    harness.run(&dir, &["up", path(&manifest), "--detach"]);
    measure(&harness, &dir, "sequential", 1, SEQUENTIAL_SAGAS);
    measure(&harness, &dir, "64 concurrent", CONCURRENCY, CONCURRENT_SAGAS);
    let before = harness.resident_mib(&dir);
    let started = start_sleeping_sagas(&dir);
    let kib_per_saga = (harness.resident_mib(&dir) - before) * 1024.0 / PARKED_SAGAS as f64;
    println!("{:32} {kib_per_saga:.2} KiB each", "parked");
    let [daemon, _] = harness.pids(&dir);
    measure_resumed(&dir, "  daemon killed to last one done", started, daemon, daemon);
    harness.run(&dir, &["down", "--all"]);

    let dir = harness.path().join("cluster");
    harness.run(&dir, &["up", path(&manifest), "--detach", "--members", "3"]);
    let (started, [daemon, _]) = (start_sleeping_sagas(&dir), harness.pids(&dir));
    measure_resumed(
        &dir,
        "  leader killed to last one done",
        started,
        daemon,
        leader_pid(&harness, &dir),
    );
}

fn measure(harness: &BenchHarness, dir: &Path, label: &str, clients: usize, count: usize) {
    let (pids, started) = (harness.pids(dir), Instant::now());
    let cpu = cpu_time(pids);
    let mut times = start_sagas(dir, "three?wait=60s", clients, count, 200);
    let rate = count as f64 / started.elapsed().as_secs_f64();
    report(label, &mut times);
    let cpu = (cpu_time(pids) - cpu) / u32::try_from(count).expect("count fits in u32");
    println!("{:32} {rate:.0}/s, CPU {cpu:.0?} each", "");
    println!("{:32} {:.1} MiB", "  memory", harness.resident_mib(dir));
}

/// Starts the sleeping sagas, and returns the start time of the last one.
fn start_sleeping_sagas(dir: &Path) -> Instant {
    start_sagas(dir, "parked", CONCURRENCY, PARKED_SAGAS, 202);
    Instant::now()
}

fn leader_pid(harness: &BenchHarness, dir: &Path) -> u64 {
    let listed = harness.run(dir, &["member", "list", "--output", "json"]);
    let listed: serde_json::Value = serde_json::from_str(&listed).expect("parse member list");
    let mut members = listed["members"].as_array().expect("members array").iter();
    let leader = members.find(|member| member["id"] == listed["leader"]).expect("find leader");
    find_pid(dir, &format!("\0--name\0{}\0", leader["name"].as_str().expect("a name")))
}

fn signal(name: &str, pid: u64) {
    assert!(Command::new("kill").args([name, &pid.to_string()]).status().expect("kill").success());
}

/// Pauses the daemon until all sagas are due, kills `victim`, and measures the time until all have
/// finished.
fn measure_resumed(dir: &Path, label: &str, started: Instant, daemon: u64, victim: u64) {
    thread::sleep(SLEEP.saturating_sub(started.elapsed() + Duration::from_secs(5)));
    signal("-STOP", daemon);
    thread::sleep(Duration::from_secs(6));
    signal("-KILL", victim);
    if victim != daemon {
        signal("-CONT", daemon);
    }
    let killed = Instant::now();
    let running = || request(&mut connect(dir), "GET", "?state=running&limit=1");
    while !matches!(running(), Some((200, body)) if body.trim() == "{\"sagas\":[]}") {
        thread::sleep(Duration::from_millis(20));
    }
    println!("{:32} {:.1?}", label, killed.elapsed());
}

/// Starts `count` sagas from `clients` threads, and returns the latency of each request.
fn start_sagas(dir: &Path, saga: &str, clients: usize, count: usize, status: u16) -> Vec<Duration> {
    let remaining = AtomicUsize::new(count);
    let client = || {
        let (mut stream, mut times) = (connect(dir), Vec::new());
        while remaining
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |remaining| {
                remaining.checked_sub(1)
            })
            .is_ok()
        {
            let started = Instant::now();
            let response = request(&mut stream, "POST", &format!("/{saga}"));
            assert_eq!(response.expect("read response").0, status);
            times.push(started.elapsed());
        }
        times
    };
    thread::scope(|scope| {
        let clients: Vec<_> = (0..clients).map(|_| scope.spawn(client)).collect();
        clients
            .into_iter()
            .flat_map(|client| client.join().expect("client thread panicked"))
            .collect()
    })
}

fn connect(dir: &Path) -> Option<BufReader<UnixStream>> {
    UnixStream::connect(dir.join("api.sock")).ok().map(BufReader::new)
}

/// Sends a request to the daemon. Returns `None` if it is unreachable.
fn request(
    stream: &mut Option<BufReader<UnixStream>>,
    method: &str,
    path: &str,
) -> Option<(u16, String)> {
    let stream = stream.as_mut()?;
    let head = format!("{method} /v1/apps/bench/sagas{path} HTTP/1.1\r\nhost: localhost\r\n");
    let head = head + "content-type: application/json\r\ncontent-length: 11\r\n\r\n{\"total\":1}";
    stream.get_mut().write_all(head.as_bytes()).ok()?;
    let (head, body) = read_message(stream)?;
    Some((head.split(' ').nth(1)?.parse().ok()?, String::from_utf8(body).ok()?))
}

/// Responds 200 to every request.
fn serve() {
    let port: u16 = env::var("PORT").ok().and_then(|port| port.parse().ok()).expect("a port");
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("the port is free");
    for stream in listener.incoming().flatten() {
        thread::spawn(move || {
            stream.set_nodelay(true).expect("a connection");
            let mut stream = BufReader::new(stream);
            while read_message(&mut stream).is_some() {
                let response = b"HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\n{\"id\":1}";
                if stream.get_mut().write_all(response).is_err() {
                    return;
                }
            }
        });
    }
}
