//! A local Synod or etcd cluster for benchmarks.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::child::ChildGuard;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClusterKind {
    Etcd,
    Synod,
}

/// A running cluster. Dropping it kills the members.
pub(super) struct BenchCluster {
    pub(super) name: &'static str,
    members: Vec<BenchMember>,
}

struct BenchMember {
    program: PathBuf,
    arguments: Vec<String>,
    address: String,
    stderr_path: PathBuf,
    process: process::Child,
}

impl BenchCluster {
    /// Starts the members with empty data directories, and waits until all are ready.
    pub(super) fn start(
        name: &'static str,
        kind: ClusterKind,
        size: usize,
        program: &Path,
        dir: &Path,
        load_client: &Path,
    ) -> anyhow::Result<Self> {
        let ports = free_ports(2 * size)?;
        let (clients, peers) = ports.split_at(size);
        let peer_urls: Vec<_> =
            (0..size).map(|n| format!("n{n}=http://127.0.0.1:{}", peers[n])).collect();
        let mut cluster = Self { name, members: Vec::new() };
        for number in 0..size {
            let data = dir.join(format!("{name}-{number}"));
            let arguments =
                arguments(kind, number, clients[number], peers[number], &peer_urls, &data);
            let stderr_path = dir.join(format!("{name}-{number}.errors"));
            let process = spawn(program, &arguments, &stderr_path)?;
            let address = format!("127.0.0.1:{}", clients[number]);
            let program = program.to_owned();
            cluster.members.push(BenchMember { program, arguments, address, stderr_path, process });
        }
        cluster.members.iter().try_for_each(|member| member.wait_ready(load_client, &[]))?;
        Ok(cluster)
    }

    pub(super) fn addresses(&self) -> String {
        let addresses = self.members.iter().map(|member| member.address.as_str());
        addresses.collect::<Vec<_>>().join(",")
    }

    pub(super) fn pids(&self) -> String {
        let pids = self.members.iter().map(|member| member.process.id().to_string());
        pids.collect::<Vec<_>>().join(",")
    }

    /// Returns the mean memory per member. Excludes mapped files, which the kernel can reclaim.
    pub(super) fn memory_mib(&self) -> anyhow::Result<f64> {
        let mut sum = 0.0;
        for member in &self.members {
            let status = fs::read_to_string(format!("/proc/{}/status", member.process.id()))?;
            let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
            let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<f64>().ok());
            sum += kib.context("RssAnon not found in the process status")? / 1024.0;
        }
        Ok(sum / self.members.len() as f64)
    }

    /// Writes `keys` keys.
    pub(super) fn fill(&self, load_client: &Path, keys: u32) -> anyhow::Result<()> {
        run(load_client, &["fill", &keys.to_string(), &self.members[0].address])
    }

    /// Stops the last member and starts it again; returns the seconds until it serves the last key.
    pub(super) fn restart_one(&mut self, load_client: &Path, keys: u32) -> anyhow::Result<f64> {
        let member = self.members.last_mut().expect("a cluster has a member");
        let pid = Pid::from_child(&member.process);
        kill_process(pid, Signal::TERM)?;
        member.process.wait()?;
        let started = Instant::now();
        member.process = spawn(&member.program, &member.arguments, &member.stderr_path)?;
        member.wait_ready(load_client, &[&format!("fill-{:08}", keys - 1)])?;
        Ok(started.elapsed().as_secs_f64())
    }
}

impl BenchMember {
    /// Waits until the member serves a linearizable read, and has `key` if one is given.
    fn wait_ready(&self, load_client: &Path, key: &[&str]) -> anyhow::Result<()> {
        let arguments = [&["ready", &self.address], key].concat();
        run(load_client, &arguments).with_context(|| {
            let errors = fs::read_to_string(&self.stderr_path).unwrap_or_default();
            let last = errors.lines().last().unwrap_or("no error output");
            format!("{} is not ready: {last}", self.program.display())
        })
    }
}

impl Drop for BenchCluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            // The process may have exited already.
            let _ = member.process.kill();
            let _ = member.process.wait();
        }
    }
}

pub(crate) fn arguments(
    kind: ClusterKind,
    number: usize,
    client: u16,
    peer: u16,
    peer_urls: &[String],
    data: &Path,
) -> Vec<String> {
    let (name, peer_urls) = (format!("n{number}"), peer_urls.join(","));
    let (client, peer) = (format!("127.0.0.1:{client}"), format!("127.0.0.1:{peer}"));
    let rest = match kind {
        ClusterKind::Synod => format!(
            "server --name {name} --initial-cluster {peer_urls} --listen-client {client} \
             --listen-peer {peer}"
        ),
        ClusterKind::Etcd => format!(
            "--name {name} --initial-cluster {peer_urls} --log-level error \
             --listen-client-urls http://{client} --advertise-client-urls http://{client} \
             --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer}"
        ),
    };
    let data = ["--data-dir".to_owned(), data.display().to_string()];
    data.into_iter().chain(rest.split_whitespace().map(str::to_owned)).collect()
}

fn spawn(
    program: &Path,
    arguments: &[String],
    stderr_path: &Path,
) -> anyhow::Result<process::Child> {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(stderr_path)?);
    command.spawn().with_context(|| format!("failed to start {}", program.display()))
}

/// Runs the load client to completion.
fn run(load_client: &Path, arguments: &[&str]) -> anyhow::Result<()> {
    ChildGuard::start_and_read(load_client, arguments)?.wait()
}

/// Returns currently free ports, because members need each other's ports before they start. If
/// another process takes one in the meantime, the member fails to start.
pub(crate) fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    let listeners: Vec<_> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    let ports = listeners.iter().map(|listener| Ok(listener.local_addr()?.port()));
    let ports: Vec<_> = ports.collect::<anyhow::Result<_>>()?;
    ensure!(ports.len() == count, "no free ports");
    Ok(ports)
}
