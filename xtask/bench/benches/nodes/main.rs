//! Joins hollow nodes to a cluster, and measures how fast instances are placed and become known.
//!
//! `cargo xtask bench-nodes` starts the servers, and passes the numbers of nodes and instances.

mod hollow;

use std::fmt::Write;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use synod_task::Tasks;
use tokio::sync::watch;
use tokio::time::timeout;

use hollow::{HollowNode, Observations};

const INSTANCES_PER_SERVICE: usize = 100;
const ROUNDS: usize = 300;
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

fn main() -> Result<()> {
    let counts: Vec<usize> = env::args().filter_map(|word| word.parse().ok()).collect();
    let [nodes, instances] = counts[..] else {
        eprintln!("run this with `cargo xtask bench-nodes`");
        return Ok(());
    };
    synod_task::block_on(&tokio::runtime::Runtime::new()?, run(nodes, instances))
}

async fn run(node_count: usize, instances: usize) -> Result<()> {
    let (observations, tasks) = (watch::Sender::<Observations>::default(), Tasks::new());
    let mut nodes = Vec::new();
    for number in 0..node_count {
        let (name, token) = (format!("h{number}"), synod(&["cluster", "token"])?);
        nodes.push(HollowNode::join(&name, token.trim(), node_count, &observations, &tasks).await?);
        synod(&["node", "label", &name, "hollow=true"])?;
    }
    fs::write("app.toml", manifest(instances)?)?;

    println!("{instances} instances on {node_count} hollow nodes");
    let started = Instant::now();
    synod(&["up", "--detach", "app.toml"])?;
    let up = started.elapsed();
    let burst = take_delays(&observations, instances).await?;
    let placed = observations.borrow().last_placement.context("nothing was placed")?;
    println!("  all placed: {:.2?}; `synod up` returns: {up:.2?}", placed - started);
    report("while all start at once", burst);

    let mut single = Vec::new();
    for node in nodes.iter().filter(|node| node.has_instance()).cycle().take(ROUNDS) {
        node.register_again().await?;
        single.extend(take_delays(&observations, 1).await?);
    }
    report("one at a time", single);
    let lost = nodes.iter().filter(|node| node.has_lost_lease()).count();
    ensure!(lost == 0, "the leases of {lost} nodes expired");
    Ok(())
}

/// Waits until `count` registrations have reached every node, and returns the times they took.
async fn take_delays(
    observations: &watch::Sender<Observations>,
    count: usize,
) -> Result<Vec<Duration>> {
    let mut receiver = observations.subscribe();
    let arrived = timeout(WAIT_TIMEOUT, receiver.wait_for(|seen| seen.delays.len() >= count));
    drop(arrived.await.context("some registrations did not reach every node")??);
    let mut delays = Vec::new();
    observations.send_modify(|seen| delays.append(&mut seen.delays));
    Ok(delays)
}

fn report(case: &str, mut delays: Vec<Duration>) {
    delays.sort_unstable();
    let [p50, p99] = [50, 99].map(|percent| delays[delays.len() * percent / 100]);
    println!("  a ready instance is known to every node, {case}: p50 {p50:.1?}, p99 {p99:.1?}");
}

fn manifest(instances: usize) -> Result<String> {
    let mut text = "app = 'hollow'\n".to_owned();
    for first in (0..instances).step_by(INSTANCES_PER_SERVICE) {
        let count = INSTANCES_PER_SERVICE.min(instances - first);
        writeln!(text, "[service.s{first}]\ninstances = {count}\nports.http = 'auto'")?;
        writeln!(text, "artifact = 'dist'\nrun = 'sleep 1'\nplace.require = 'hollow=true'")?;
    }
    Ok(text)
}

/// Blocks the main thread. The nodes run on the runtime's threads.
fn synod(args: &[&str]) -> Result<String> {
    let output = Command::new(env::var("SYNOD_BINARY")?).args(args).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`synod {}` failed: {errors}", args.join(" "));
    Ok(String::from_utf8(output.stdout)?)
}
