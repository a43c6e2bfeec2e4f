//! Runs a Restate server on free ports, in a temporary directory.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::Stdio;
use std::time::Duration;

use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::sleep;

pub struct Server {
    admin: SocketAddr,
    ingress: SocketAddr,
    process: Child,
    _dir: TempDir,
}

impl Server {
    /// Starts the server and waits until it is healthy.
    pub async fn start(program: &str) -> Self {
        let dir = tempfile::tempdir_in(".").expect("a directory on a disk");
        let [admin, ingress, node] = free_addresses();
        let process = Command::new(program)
            .args(["--node-name", "one", "--base-dir"])
            .arg(dir.path())
            .env("RESTATE_ADMIN__BIND_ADDRESS", admin.to_string())
            .env("RESTATE_INGRESS__BIND_ADDRESS", ingress.to_string())
            .env("RESTATE_BIND_ADDRESS", node.to_string())
            .env("RESTATE_DISABLE_TELEMETRY", "true")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("restate-server starts");
        let health = format!("http://{admin}/health");
        while !reqwest::get(&health).await.is_ok_and(|response| response.status().is_success()) {
            sleep(Duration::from_millis(50)).await;
        }
        Self { admin, ingress, process, _dir: dir }
    }

    /// Registers the saga's endpoint.
    pub async fn register(&self, checkout: SocketAddr) {
        let request = reqwest::Client::new()
            .post(format!("http://{}/deployments", self.admin))
            .header("content-type", "application/json")
            .body(format!(r#"{{"uri":"http://{checkout}"}}"#));
        let response = request.send().await.and_then(|response| response.error_for_status());
        response.expect("register deployment");
    }

    pub fn ingress(&self) -> SocketAddr {
        self.ingress
    }

    /// Returns the server's CPU time.
    pub fn cpu_ms(&self) -> u64 {
        let stat = self.read("stat");
        let (_, fields) = stat.rsplit_once(") ").expect("parse /proc file");
        let ticks = fields.split(' ').skip(11).take(2);
        // A clock tick is 10 ms on all machines that we benchmark on.
        ticks.map(|ticks| 10 * ticks.parse::<u64>().expect("a number")).sum()
    }

    pub fn memory_mib(&self) -> u64 {
        let status = self.read("status");
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        kib.expect("parse /proc file") / 1024
    }

    fn read(&self, name: &str) -> String {
        let pid = self.process.id().expect("server is running");
        fs::read_to_string(format!("/proc/{pid}/{name}")).expect("server is running")
    }
}

fn free_addresses() -> [SocketAddr; 3] {
    let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    // Bind all three before releasing any, so that the ports differ.
    [bind(), bind(), bind()].map(|listener| listener.local_addr().expect("local address"))
}
