//! Clusters of several nodes on loopback.

mod access;
mod apps;
mod automation;
mod autonomy;
mod deploying;
mod discovery;
mod external;
mod joining;
mod mesh_ca;
mod observing;
mod operating;
mod placement;
mod traffic;

use std::fs;
use std::ops::Deref;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::Value;
use synod_testkit::reserved_address;

use crate::home::{CliOutput, TestHome, WAIT_TIMEOUT, get, kill, test_service_path};

/// One machine. Dropping it kills its processes.
pub(crate) struct TestNode {
    pub(crate) name: String,
    pub(crate) api_port: u16,
    pub(crate) tunnel_port: u16,
    pub(crate) peer_port: u16,
    home: TestHome,
}

impl TestNode {
    /// Returns a machine that belongs to no cluster yet.
    pub(crate) fn new(name: &str) -> Self {
        let [api_port, tunnel_port, peer_port] = [(); 3].map(|()| reserved_address().port());
        Self { name: name.into(), api_port, tunnel_port, peer_port, home: TestHome::new() }
    }

    /// Runs `cluster init` or `join` with this machine's name and addresses.
    pub(crate) fn enter(&self, command: &[&str]) -> CliOutput {
        let Self { name, api_port, tunnel_port, peer_port, .. } = self;
        let flags = format!(
            "--name {name} --advertise 127.0.0.1 --node-port {api_port} \
             --tunnel-port {tunnel_port} --peer-port {peer_port}"
        );
        self.run(command.iter().copied().chain(flags.split(' ')))
    }

    /// Runs a command that must succeed, and returns its trimmed stdout.
    #[track_caller]
    pub(crate) fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        output.expect_code(0);
        output.stdout().trim().to_owned()
    }

    #[track_caller]
    pub(crate) fn json(&self, args: &[&str]) -> Value {
        let text = self.ok(&[args, &["--output", "json"]].concat());
        serde_json::from_str(&text).expect("the command prints JSON")
    }

    /// Writes `app.toml`, beside a directory `dist` that has the test service as `service`.
    pub(crate) fn portable_manifest(&self, text: &str) -> PathBuf {
        if !self.path("dist/service").exists() {
            fs::create_dir_all(self.path("dist")).unwrap();
            fs::copy(test_service_path(), self.path("dist/service")).unwrap();
        }
        self.manifest("app.toml", text)
    }

    /// Sends a `GET` request through this node's gateway.
    pub(crate) fn get(&self, host: &str, path: &str) -> (u16, String) {
        let port = u16::try_from(self.daemon_gateway_port()).unwrap();
        get(port, host, path).expect("the gateway responds")
    }

    /// Kills all processes, including those that others restart meanwhile.
    pub(crate) fn power_off(&self) {
        wait_until("the node's processes end", || {
            let processes = [self.processes(), self.shims()].concat();
            // Suspend all first, so that none reports or restarts another.
            for signal in ["STOP", "KILL"] {
                processes.iter().for_each(|pid| kill(*pid, signal));
            }
            processes.is_empty()
        });
    }

    /// Finds shims by their stderr, since their arguments and variables name no data directory.
    fn shims(&self) -> Vec<u32> {
        let entries = fs::read_dir("/proc").unwrap().flatten().filter(|entry| {
            entry.path().join("fd/2").read_link().is_ok_and(|log| log.starts_with(self.data_dir()))
        });
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
    }
}

impl Deref for TestNode {
    type Target = TestHome;

    fn deref(&self) -> &TestHome {
        &self.home
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        let _ = self.run(["cluster", "leave", "--force"]);
        self.power_off();
        // Otherwise the clean-up of `TestHome` would wait for the servers.
        let _ = fs::remove_dir_all(self.data_dir().join("cluster"));
    }
}

/// The servers are named `s1`, `s2` and so on, and the workers `w1`, `w2`.
pub(crate) struct TestCluster {
    pub(crate) workers: Vec<TestNode>,
    pub(crate) servers: Vec<TestNode>,
}

impl TestCluster {
    pub(crate) fn start(servers: usize, workers: usize) -> Self {
        let mut cluster = Self::init(TestNode::new("s1"));
        (1..servers).for_each(|_| cluster.add_server());
        (0..workers).for_each(|_| cluster.add_worker());
        cluster
    }

    pub(crate) fn init(first: TestNode) -> Self {
        first.enter(&["cluster", "init"]).expect_code(0);
        Self { workers: Vec::new(), servers: vec![first] }
    }

    pub(crate) fn add_server(&mut self) {
        let node = TestNode::new(&format!("s{}", self.servers.len() + 1));
        node.enter(&["join", &self.servers[0].ok(&["cluster", "token", "--server"])])
            .expect_code(0);
        self.servers.push(node);
    }

    pub(crate) fn add_worker(&mut self) {
        let node = TestNode::new(&format!("w{}", self.workers.len() + 1));
        node.enter(&["join", &self.servers[0].ok(&["cluster", "token"])]).expect_code(0);
        self.workers.push(node);
    }

    pub(crate) fn node(&self, name: &str) -> &TestNode {
        let mut nodes = self.servers.iter().chain(&self.workers);
        nodes.find(|node| node.name == name).expect("the cluster has this node")
    }
}

#[track_caller]
pub(crate) fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
