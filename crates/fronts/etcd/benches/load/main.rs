//! A load generator for the etcd API, which reports throughput, latency and the cluster's CPU time.
//!
//! ```text
//! load CASE IN_FLIGHT OPERATIONS ADDRESS,ADDRESS,.. PID,PID,..    prints one line of JSON
//! load fill KEYS ADDRESS                                          writes KEYS keys
//! load ready ADDRESS [KEY]                                        waits until reads succeed
//! ```
//!
//! `cargo xtask bench-etcd` runs it against Synod and etcd. Like etcd's clients, it spreads
//! connections over the members. Each connection has up to eight requests in flight. CPU time is
//! the user and system time of all members.

mod cases;
mod connection;
mod cpu;
mod watchers;

use std::time::{Duration, Instant};

use cases::LoadCase;
use connection::BenchConnection;

/// The time limit of a run.
const DEADLINE: Duration = Duration::from_secs(140);

const IN_FLIGHT_PER_CONNECTION: usize = 8;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let args: Vec<_> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    let words: Vec<_> = args.iter().map(String::as_str).collect();
    let work = async {
        match *words {
            // `cargo bench` runs every bench; this one needs a cluster.
            [] => println!("run this with `cargo xtask bench-etcd`"),
            ["fill", keys, address] => cases::fill(keys.parse().unwrap(), address).await,
            ["ready", address, ref key @ ..] if key.len() < 2 => {
                cases::wait_until_ready(address, key.first().copied()).await;
            }
            [case, in_flight, operations, addresses, pids] => {
                let pids: Vec<_> = pids.split(',').map(|pid| pid.parse().unwrap()).collect();
                let addresses: Vec<_> = addresses.split(',').collect();
                let (in_flight, operations) = (in_flight.parse().unwrap(), operations.parse());
                load(case, in_flight, operations.unwrap(), &addresses, &pids).await;
            }
            _ => panic!("usage: load CASE IN_FLIGHT OPERATIONS ADDRESSES PIDS"),
        }
    };
    tokio::time::timeout(DEADLINE, work).await.expect("the benchmark timed out");
}

async fn load(case: &str, in_flight: usize, operations: usize, addresses: &[&str], pids: &[u32]) {
    let mut connections = Vec::new();
    for number in 0..in_flight.div_ceil(IN_FLIGHT_PER_CONNECTION) {
        connections.push(BenchConnection::open(addresses[number % addresses.len()]).await);
    }
    if case == "watch" {
        return watchers::load(&connections, operations, pids).await;
    }
    let case = LoadCase::parse(case);
    let per_client = operations.div_ceil(in_flight);
    // Warm up, so that buffers have grown and keys exist before the measurement.
    run(case, &connections, in_flight, per_client.div_ceil(10)).await;
    let (cpu_before, started) = (cpu::seconds(pids), Instant::now());
    let latencies = run(case, &connections, in_flight, per_client).await;
    report(latencies, started.elapsed(), cpu::seconds(pids) - cpu_before);
}

/// Runs `in_flight` clients with `per_client` sequential operations each, and returns the
/// latencies.
async fn run(
    case: LoadCase,
    connections: &[BenchConnection],
    in_flight: usize,
    per_client: usize,
) -> Vec<Duration> {
    let client = |number: usize| {
        tokio::spawn(cases::run_client(
            case,
            connections[number % connections.len()].clone(),
            number,
            per_client,
        ))
    };
    let clients: Vec<_> = (0..in_flight).map(client).collect();
    let mut latencies = Vec::with_capacity(in_flight * per_client);
    for client in clients {
        latencies.extend(client.await.unwrap());
    }
    latencies
}

fn report(mut latencies: Vec<Duration>, elapsed: Duration, cpu_seconds: f64) {
    latencies.sort_unstable();
    let count = latencies.len() as f64;
    let quantile_ms =
        |quantile: f64| latencies[((count - 1.0) * quantile) as usize].as_secs_f64() * 1e3;
    println!(
        "{{\"operations\": {count}, \"per_s\": {:.0}, \"p50_ms\": {:.3}, \"p99_ms\": {:.3}, \
         \"cpu_us\": {:.2}}}",
        count / elapsed.as_secs_f64(),
        quantile_ms(0.50),
        quantile_ms(0.99),
        cpu_seconds * 1e6 / count,
    );
}
