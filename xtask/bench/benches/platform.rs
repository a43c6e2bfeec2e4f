//! Measures user-visible latencies and memory: `cargo xtask bench-daemon platform`.
//!
//! - `ready`: from the start of the daemon's process until it responds on its socket.
//! - `idle memory`: the memory of the daemon, the gateway and its shim one second later; shared
//!   pages count once.
//! - `declared to running`: from the moment an instance is written to the store until its process
//!   runs, for instances that are created one at a time by scaling a service up.
//! - `second up`: `synod up` with nothing changed, from start to exit.

mod harness;

use std::fs;
use std::time::{Duration, Instant};

use serde_json::Value;

use harness::{BenchHarness, path, report};

const DAEMON_STARTS: usize = 100;
const INSTANCES: usize = 100;
const UP_RUNS: usize = 100;

fn main() {
    let harness = BenchHarness::new();
    measure_ready(&harness);
    measure_instances(&harness);
}

fn measure_ready(harness: &BenchHarness) {
    let mut times = Vec::new();
    let mut memory = Vec::new();
    for round in 0..DAEMON_STARTS {
        let data_dir = harness.path().join(format!("state-{round}"));
        let start = Instant::now();
        harness.run(&data_dir, &["daemon", "start"]);
        times.push(start.elapsed());
        if round == 0 {
            // Let the daemon settle before measuring its idle memory.
            std::thread::sleep(Duration::from_secs(1));
            memory.push(harness.resident_mib(&data_dir));
        }
        harness.run(&data_dir, &["daemon", "stop"]);
        fs::remove_dir_all(&data_dir).expect("remove data dir");
    }
    report("ready (command line included)", &mut times);
    println!("{:32} {:.1} MiB", "idle memory", memory[0]);
}

fn measure_instances(harness: &BenchHarness) {
    let data_dir = harness.path().join("state-instances");
    let manifest = harness.path().join("app.toml");
    let mut start_latencies = Vec::new();
    for count in 1..=INSTANCES {
        let text =
            format!("app = \"bench\"\n[service.a]\nrun = \"sleep 1000000\"\ninstances = {count}\n");
        fs::write(&manifest, text).expect("write manifest");
        harness.run(&data_dir, &["up", path(&manifest), "--detach"]);
    }
    let ps: Value = serde_json::from_str(&harness.run(&data_dir, &["ps", "--output", "json"]))
        .expect("ps prints JSON");
    for row in ps["instances"].as_array().expect("ps lists instances") {
        let timestamp = |name: &str| row[name].as_u64().expect("a time");
        start_latencies
            .push(Duration::from_millis(timestamp("started_ms") - timestamp("created_ms")));
    }
    report("declared to running", &mut start_latencies);
    let mut up_times = Vec::new();
    for _ in 0..UP_RUNS {
        let start = Instant::now();
        harness.run(&data_dir, &["up", path(&manifest), "--detach"]);
        up_times.push(start.elapsed());
    }
    report("second up, 100 instances", &mut up_times);
    println!("{:32} {:.1} MiB", "memory with 100 instances", harness.resident_mib(&data_dir));
    harness.run(&data_dir, &["down", "bench"]);
}
