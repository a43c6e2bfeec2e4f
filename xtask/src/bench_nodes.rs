//! Measures a cluster on loopback: an idle worker's memory, the replacement of a killed node, and
//! many hollow nodes.
//!
//! This module runs the real nodes. The hollow ones are `nodes`, a bench of `xtask/bench`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};
use serde_json::Value;

use crate::bench_etcd::cluster::free_ports;
use crate::{build, cargo, disk};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(120);
const MANIFEST: &str = r#"
app = "moved"

[service.idle]
artifact = "dist"
run = "sleep 100000"
place.require = "real=true"
"#;

#[derive(clap::Args)]
pub(crate) struct BenchNodesOptions {
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=5))]
    servers: u32,
    /// Hollow nodes, which join and report like workers but start no process.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    nodes: u32,
    /// Instances on all hollow nodes together.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..))]
    instances: u32,
    /// The program with the hollow nodes [default: a fresh release build].
    #[arg(long, value_name = "FILE")]
    client: Option<PathBuf>,
}

pub(crate) fn run(root: &Path, options: &BenchNodesOptions) -> Result<()> {
    let synod = build::synod(root, "release")?;
    let client = match &options.client {
        Some(file) => std::path::absolute(file)?,
        None => build::bench(root, "synod-bench", "nodes", "release")?,
    };
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let parent = std::path::absolute(cargo::target_dir(root))?;
    fs::create_dir_all(&parent)?;
    let dir = tempfile::Builder::new().prefix("bench-nodes-").tempdir_in(parent)?;
    disk::ensure_on_disk(dir.path())?;
    println!("{}", disk::sync_times(dir.path())?);
    fs::create_dir(dir.path().join("dist"))?;
    fs::write(dir.path().join("dist/empty"), "")?;
    fs::write(dir.path().join("app.toml"), MANIFEST)?;

    let start = |name: &str, command: &str| RealNode::start(&synod, dir.path(), name, command);
    let first = start("s1", "cluster init")?;
    let join = |name: &str, flags: &str| {
        start(name, &format!("join {}", first.run(&format!("cluster token {flags}"))?))
    };
    let _servers = (2..=options.servers)
        .map(|number| join(&format!("s{number}"), "--server"))
        .collect::<Result<Vec<_>>>()?;
    let worker = join("w1", "")?;
    // Run an app first, so that all of the worker's components have started.
    for command in ["node label w1 real=true", "up --detach app.toml", "down --all"] {
        first.run(command)?;
    }
    println!("{}", worker.describe_memory());
    println!("a killed node's instance is replaced: {:.1?}", replacement_time(&first, &worker)?);

    let counts = [options.nodes, options.instances].map(|count| count.to_string());
    let status = first.command(&client).args(counts).env("SYNOD_BINARY", &synod).status()?;
    ensure!(status.success(), "the hollow nodes failed");
    Ok(())
}

fn replacement_time(server: &RealNode<'_>, worker: &RealNode<'_>) -> Result<Duration> {
    server.run("up --detach app.toml")?;
    server.run("node label s1 real=true")?;
    let started = Instant::now();
    worker.kill();
    let is_replacement = |row: &Value| row["ready"] == true && row["node"] == "s1";
    loop {
        let ps: Value = serde_json::from_str(&server.run("ps --output json")?)?;
        if ps["instances"].as_array().is_some_and(|rows| rows.iter().any(is_replacement)) {
            break;
        }
        ensure!(started.elapsed() < REPLACEMENT_TIMEOUT, "the instance was not replaced: {ps}");
        sleep(POLL_INTERVAL);
    }
    let elapsed = started.elapsed();
    server.run("node remove w1 --force")?;
    server.run("down --all")?;
    Ok(elapsed)
}

/// A server or worker. Dropping it kills its processes.
struct RealNode<'a> {
    synod: &'a Path,
    dir: &'a Path,
    data_dir: PathBuf,
}

impl<'a> RealNode<'a> {
    fn start(synod: &'a Path, dir: &'a Path, name: &str, command: &str) -> Result<Self> {
        let (node, ports) = (Self { synod, dir, data_dir: dir.join(name) }, free_ports(3)?);
        node.run(&format!(
            "{command} --name {name} --advertise 127.0.0.1 --node-port {} --tunnel-port {} \
             --peer-port {}",
            ports[0], ports[1], ports[2]
        ))?;
        Ok(node)
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.dir).env("SYNOD_DATA_DIR", &self.data_dir);
        command.env("SYNOD_GATEWAY_PORT", "0").env("XDG_CONFIG_HOME", self.dir);
        command.env_remove("SYNOD_CONTEXT").env_remove("SYNOD_ACCESS_TOKEN");
        command
    }

    fn run(&self, words: &str) -> Result<String> {
        let output = self.command(self.synod).args(words.split_whitespace()).output();
        let output = output.with_context(|| format!("failed to start {}", self.synod.display()))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`synod {words}` failed: {errors}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Returns the processes that name this node's data directory, and the shims that write to it.
    fn processes(&self) -> Vec<i32> {
        let needle = self.data_dir.to_string_lossy();
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        let has_open_file = |pid: i32| {
            let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
            files
                .flat_map(|file| file.path().read_link())
                .any(|path| path.starts_with(&self.data_dir))
        };
        let is_own = |pid: &i32| match read(*pid, "cmdline") {
            command if command.ends_with("\0shim\0") => has_open_file(*pid),
            command => command.contains(&*needle) || read(*pid, "environ").contains(&*needle),
        };
        pids.filter(is_own).collect()
    }

    /// The processes share one executable, so its pages count once, as in the largest process.
    fn describe_memory(&self) -> String {
        let statuses: Vec<_> = self.processes().iter().map(|pid| read(*pid, "status")).collect();
        let mib = |field: &'static str| {
            let lines = statuses.iter().filter_map(move |status| status.split_once(field));
            lines.filter_map(|(_, rest)| {
                Some(rest.split_whitespace().next()?.parse::<f64>().ok()? / 1024.0)
            })
        };
        let (private, code) = (mib("RssAnon:").sum::<f64>(), mib("RssFile:").fold(0.0, f64::max));
        let (total, count) = (private + code, statuses.len());
        format!(
            "an idle worker: {total:.1} MiB in {count} processes, of which {code:.1} MiB is code"
        )
    }

    /// Repeats, because a node's processes restart each other.
    fn kill(&self) {
        while let pids @ [_, ..] = &*self.processes() {
            // Suspend all first, or the daemon could still report its instance's exit.
            for signal in [Signal::STOP, Signal::KILL] {
                for pid in pids.iter().copied().filter_map(Pid::from_raw) {
                    let _ = kill_process(pid, signal);
                }
            }
        }
    }
}

impl Drop for RealNode<'_> {
    fn drop(&mut self) {
        self.kill();
    }
}

fn read(pid: i32, file: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default())
        .into_owned()
}
