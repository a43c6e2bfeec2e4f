//! A client that publishes events to Synod or to what people use instead, and tells what that cost the server.
//!
//! ```text
//! events publish KIND ADDRESS SECRET IN_FLIGHT OPERATIONS PID,PID,..    one line of JSON
//! events replay KIND ADDRESS SECRET OPERATIONS PID,PID,..               reads so many back; one line of JSON
//! events deliver                                                        a service of an app; see `deliver`
//! ```
//!
//! KIND is `synod`, `redis`, `postgres` or `nats`. Each publisher has a connection of its own and waits for each answer.
//! CPU time is that of the processes and of their children. `cargo xtask bench-events` runs it.

mod connection;
mod cpu;
mod deliver;
mod kinds;
mod nats;
mod postgres;
mod redis;
mod synod;

use std::time::{Duration, Instant};

use kinds::{Kind, Target};

/// What a load may take before it is given up.
const DEADLINE: Duration = Duration::from_secs(140);

/// What an event carries.
const BODY_LEN: usize = 1000;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let args: Vec<_> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let words: Vec<_> = args.iter().map(String::as_str).collect();
    let work = async {
        match *words {
            // `cargo bench` runs every bench; this one needs servers.
            [] => println!("run this by `cargo xtask bench-events`"),
            ["publish", kind, address, secret, in_flight, operations, pids] => {
                let target = Target::new(kind, address, secret);
                publish(&target, number(in_flight), number(operations), &parse_pids(pids)).await;
            }
            ["replay", kind, address, secret, operations, pids] => {
                let target = Target::new(kind, address, secret);
                replay(&target, number(operations), &parse_pids(pids)).await;
            }
            ["deliver", rate, operations, file] => {
                deliver::run(number(rate), number(operations), file).await;
            }
            _ => panic!("usage: see the head of benches/events/main.rs"),
        }
    };
    tokio::time::timeout(DEADLINE, work).await.expect("the load ends in time");
}

fn number(word: &str) -> usize {
    word.parse().unwrap_or_else(|_| panic!("`{word}` is no number"))
}

fn parse_pids(pids: &str) -> Vec<u32> {
    pids.split(',').map(|pid| pid.parse().expect("a process's id")).collect()
}

async fn publish(target: &Target, in_flight: usize, operations: usize, pids: &[u32]) {
    target.prepare().await;
    let each = operations.div_ceil(in_flight);
    let mut publishers = Vec::new();
    for nth in 0..in_flight {
        publishers.push(target.publisher(nth).await);
    }
    // Buffers grow before anything is measured.
    let (publishers, _) = run(publishers, each.div_ceil(10)).await;
    let (cpu_before, begin) = (cpu::seconds(pids), Instant::now());
    // A server may have a process for each connection, which ends with it.
    let (_open, took) = run(publishers, each).await;
    report(took, begin.elapsed(), cpu::seconds(pids) - cpu_before);
}

/// Has each publisher publish `each` events, one after the other.
async fn run(publishers: Vec<Kind>, each: usize) -> (Vec<Kind>, Vec<Duration>) {
    let mut running = Vec::new();
    for mut publisher in publishers {
        running.push(tokio::spawn(async move {
            let mut took = Vec::with_capacity(each);
            for _ in 0..each {
                let begin = Instant::now();
                publisher.publish().await;
                took.push(begin.elapsed());
            }
            (publisher, took)
        }));
    }
    let (mut publishers, mut took) = (Vec::new(), Vec::new());
    for one in running {
        let (publisher, its) = one.await.expect("a publisher does not fail");
        publishers.push(publisher);
        took.extend(its);
    }
    (publishers, took)
}

async fn replay(target: &Target, operations: usize, pids: &[u32]) {
    let mut reader = target.publisher(0).await;
    let (cpu_before, begin) = (cpu::seconds(pids), Instant::now());
    let count = reader.replay(operations).await;
    let elapsed = begin.elapsed();
    assert_eq!(count, operations, "there are fewer events");
    report(vec![elapsed; count], elapsed, cpu::seconds(pids) - cpu_before);
}

fn report(mut took: Vec<Duration>, elapsed: Duration, cpu_seconds: f64) {
    println!("{}", line(&mut took, elapsed, cpu_seconds));
}

fn line(took: &mut [Duration], elapsed: Duration, cpu_seconds: f64) -> String {
    took.sort_unstable();
    let count = took.len() as f64;
    let at = |share: f64| took[((count - 1.0) * share) as usize].as_secs_f64() * 1e3;
    format!(
        "{{\"operations\": {count}, \"per_s\": {:.0}, \"p50_ms\": {:.3}, \"p99_ms\": {:.3}, \"cpu_us\": {:.2}}}",
        count / elapsed.as_secs_f64(),
        at(0.50),
        at(0.99),
        cpu_seconds * 1e6 / count,
    )
}
