//! Publishes events to Synod or a baseline server, and reports throughput, latency and the server's
//! CPU time.
//!
//! ```text
//! events publish KIND ADDRESS SECRET IN_FLIGHT OPERATIONS PID,PID,..    one line of JSON
//! events replay KIND ADDRESS SECRET OPERATIONS PID,PID,..               reads events back; one line of JSON
//! events deliver                                                        a service of an app; see `deliver`
//! ```
//!
//! KIND is `synod`, `redis`, `postgres` or `nats`. Each publisher has its own connection and waits
//! for each response. CPU time covers the given processes and their children.
//! `cargo xtask bench-events` runs it.

mod connection;
mod cpu;
mod deliver;
mod nats;
mod postgres;
mod publisher;
mod redis;
mod synod;

use std::time::{Duration, Instant};

use publisher::{BenchPublisher, TargetServer};

const RUN_TIMEOUT: Duration = Duration::from_secs(140);

/// The payload size of each event, in bytes.
const BODY_LEN: usize = 1000;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let args: Vec<_> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let words: Vec<_> = args.iter().map(String::as_str).collect();
    let work = async {
        match *words {
            // `cargo bench` runs every bench; this one needs servers.
            [] => println!("run this with `cargo xtask bench-events`"),
            ["publish", kind, address, secret, in_flight, operations, pids] => {
                let target = TargetServer::new(kind, address, secret);
                publish(&target, number(in_flight), number(operations), &parse_pids(pids)).await;
            }
            ["replay", kind, address, secret, operations, pids] => {
                let target = TargetServer::new(kind, address, secret);
                replay(&target, number(operations), &parse_pids(pids)).await;
            }
            ["deliver", rate, operations, file] => {
                deliver::run(number(rate), number(operations), file).await;
            }
            _ => panic!("usage: see the head of benches/events/main.rs"),
        }
    };
    tokio::time::timeout(RUN_TIMEOUT, work).await.expect("the benchmark timed out");
}

fn number(word: &str) -> usize {
    word.parse().unwrap_or_else(|_| panic!("`{word}` is not a number"))
}

fn parse_pids(pids: &str) -> Vec<u32> {
    pids.split(',').map(|pid| pid.parse().expect("parse pid")).collect()
}

async fn publish(target: &TargetServer, in_flight: usize, operations: usize, pids: &[u32]) {
    target.prepare().await;
    let per_publisher = operations.div_ceil(in_flight);
    let mut publishers = Vec::new();
    for index in 0..in_flight {
        publishers.push(target.publisher(index).await);
    }
    // Warm up, so that buffers have grown before the measurement.
    let (publishers, _) = run(publishers, per_publisher.div_ceil(10)).await;
    let (cpu_before, start) = (cpu::seconds(pids), Instant::now());
    // Keep the connections open: a server's per-connection processes would exit before their CPU
    // time is read.
    let (_open, latencies) = run(publishers, per_publisher).await;
    report(latencies, start.elapsed(), cpu::seconds(pids) - cpu_before);
}

/// Runs the publishers concurrently. Each publishes `per_publisher` events in sequence.
async fn run(
    publishers: Vec<BenchPublisher>,
    per_publisher: usize,
) -> (Vec<BenchPublisher>, Vec<Duration>) {
    let mut running = Vec::new();
    for mut publisher in publishers {
        running.push(tokio::spawn(async move {
            let mut latencies = Vec::with_capacity(per_publisher);
            for _ in 0..per_publisher {
                let start = Instant::now();
                publisher.publish().await;
                latencies.push(start.elapsed());
            }
            (publisher, latencies)
        }));
    }
    let (mut publishers, mut latencies) = (Vec::new(), Vec::new());
    for task in running {
        let (publisher, task_latencies) = task.await.expect("publisher panicked");
        publishers.push(publisher);
        latencies.extend(task_latencies);
    }
    (publishers, latencies)
}

async fn replay(target: &TargetServer, operations: usize, pids: &[u32]) {
    let mut reader = target.publisher(0).await;
    let (cpu_before, start) = (cpu::seconds(pids), Instant::now());
    let count = reader.replay(operations).await;
    let elapsed = start.elapsed();
    assert_eq!(count, operations, "replay returned too few events");
    report(vec![elapsed; count], elapsed, cpu::seconds(pids) - cpu_before);
}

fn report(mut latencies: Vec<Duration>, elapsed: Duration, cpu_seconds: f64) {
    println!("{}", format_result(&mut latencies, elapsed, cpu_seconds));
}

fn format_result(latencies: &mut [Duration], elapsed: Duration, cpu_seconds: f64) -> String {
    latencies.sort_unstable();
    let count = latencies.len() as f64;
    let percentile =
        |fraction: f64| latencies[((count - 1.0) * fraction) as usize].as_secs_f64() * 1e3;
    format!(
        "{{\"operations\": {count}, \"per_s\": {:.0}, \"p50_ms\": {:.3}, \"p99_ms\": {:.3}, \"cpu_us\": {:.2}}}",
        count / elapsed.as_secs_f64(),
        percentile(0.50),
        percentile(0.99),
        cpu_seconds * 1e6 / count,
    )
}
