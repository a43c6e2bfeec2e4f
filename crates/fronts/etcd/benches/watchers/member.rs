//! Runs the member in a child process of the benchmark's own executable.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use synod_etcd::{EtcdFront, EtcdFrontOptions};
use synod_member::Member;
use synod_serve::{ConnectionLimit, ConnectionMetrics, FrontListener, FrontServer};
use synod_task::Tasks;

/// The child process, which is stopped on drop.
pub(crate) struct BenchServer {
    process: Child,
    pub(crate) address: String,
}

impl BenchServer {
    pub(crate) fn start() -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        let command = command.arg("serve").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut address = String::new();
        let output = process.stdout.take().unwrap();
        BufReader::new(output).read_line(&mut address).unwrap();
        Self { process, address: address.trim().into() }
    }

    /// Returns the resident set size in bytes.
    pub(crate) fn memory(&self) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id()));
        let status = status.expect("the member runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() << 10
    }
}

impl Drop for BenchServer {
    fn drop(&mut self) {
        // The child exits when its stdin closes.
        drop(self.process.stdin.take());
        self.process.wait().unwrap();
    }
}

/// Serves until stdin closes.
pub(crate) async fn serve() {
    let directory = tempfile::tempdir().unwrap();
    let member = Member::open(synod_member::MemberOptions::new(directory.path())).unwrap();
    let (store, cluster) = (Arc::new(member.store()), Arc::new(member.cluster()));
    let tasks = Tasks::new();
    let front = EtcdFront::new(store, cluster, EtcdFrontOptions::default(), &tasks).await.unwrap();
    let listener = FrontListener::tcp(([127, 0, 0, 1], 0).into()).await.unwrap();
    println!("{}", listener.address().unwrap());
    let limit = ConnectionLimit::new(usize::MAX);
    FrontServer::new("etcd", [listener], &limit, front)
        .start(&ConnectionMetrics::default(), &tasks);
    let stdin_closed =
        tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new()));
    stdin_closed.await.unwrap().unwrap();
    tasks.cancel();
    member.shutdown().await;
}
