//! Runs a cluster of `synod server` processes. Each test gets its own loopback addresses.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use synod_etcd_proto::etcdserverpb::kv_client::KvClient;
use synod_etcd_proto::etcdserverpb::{PutRequest, RangeRequest};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::home::{CliOutput, WAIT_TIMEOUT, http_request_to};

/// Member processes by name. Dropping the cluster kills them.
pub(crate) struct ProcessCluster {
    dir: tempfile::TempDir,
    /// The middle octets of a random /24 within 127.0.0.0/8, so that tests can use the same ports.
    network: [u8; 2],
    members: BTreeMap<String, Child>,
}

impl ProcessCluster {
    /// Creates a cluster with no members.
    pub(crate) fn empty() -> Self {
        let [high, low] = synod_sys::random::bytes::<2>().expect("randomness");
        Self {
            dir: tempfile::tempdir().expect("a temporary directory"),
            network: [high.max(1), low],
            members: BTreeMap::new(),
        }
    }

    /// Starts members n1, n2 and so on, and waits until all are ready.
    pub(crate) fn new(size: usize) -> Self {
        Self::with_args(size, &[])
    }

    /// Like [`new`](Self::new), but passes `extra_args` to each member.
    pub(crate) fn with_args(size: usize, extra_args: &[&str]) -> Self {
        let mut cluster = Self::empty();
        let initial_cluster = cluster.initial_cluster(size);
        let names: Vec<String> = (1..=size).map(|number| format!("n{number}")).collect();
        for name in &names {
            cluster.start(name, &[&["--initial-cluster", &initial_cluster], extra_args].concat());
        }
        names.iter().for_each(|name| cluster.wait_until_ready(name));
        cluster
    }

    /// Returns the value of `--initial-cluster` for `size` members.
    pub(crate) fn initial_cluster(&self, size: usize) -> String {
        let names = (1..=size).map(|number| format!("n{number}"));
        let pairs: Vec<String> =
            names.map(|name| format!("{name}={}", self.peer_url(&name))).collect();
        pairs.join(",")
    }

    /// Starts a member. A restart needs no extra arguments.
    pub(crate) fn start(&mut self, name: &str, extra_args: &[&str]) {
        self.start_with_binary(Path::new(env!("CARGO_BIN_EXE_synod")), name, extra_args);
    }

    /// Starts a member from another binary.
    pub(crate) fn start_with_binary(&mut self, program: &Path, name: &str, extra_args: &[&str]) {
        let log =
            File::options().create(true).append(true).open(self.log_path(name)).expect("a log");
        let mut command = self.server_command(program, name, extra_args);
        let child = command.stdout(Stdio::null()).stderr(log).spawn().expect("spawn synod");
        self.members.insert(name.to_owned(), child);
    }

    /// Starts a member under the program name `etcd`, with etcd's flags and `members` as the
    /// initial cluster.
    pub(crate) fn start_as_etcd(&mut self, name: &str, members: &[&str], extra_args: &[&str]) {
        let etcd = self.path("etcd");
        if !etcd.exists() {
            self.use_etcd(Path::new(env!("CARGO_BIN_EXE_synod")));
        }
        let peer = self.peer_url(name);
        let pairs: Vec<String> =
            members.iter().map(|name| format!("{name}={}", self.peer_url(name))).collect();
        let log =
            File::options().create(true).append(true).open(self.log_path(name)).expect("a log");
        let mut command = Command::new(&etcd);
        command.args(["--name", name, "--data-dir"]).arg(self.data_dir(name));
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &pairs.join(",")]).args(extra_args);
        if !extra_args.contains(&"--listen-client-urls") {
            let client = self.client_url(name);
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        }
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        self.members.insert(name.to_owned(), child.expect("spawn synod"));
    }

    /// Makes [`start_as_etcd`](Self::start_as_etcd) start a real etcd.
    pub(crate) fn use_etcd(&self, program: &Path) {
        std::os::unix::fs::symlink(program, self.path("etcd")).expect("a link");
    }

    /// Runs a member that is expected to fail at startup, and returns its output.
    pub(crate) fn fail_to_start(&self, name: &str, extra_args: &[&str]) -> CliOutput {
        let program = Path::new(env!("CARGO_BIN_EXE_synod"));
        CliOutput(self.server_command(program, name, extra_args).output().expect("spawn synod"))
    }

    fn server_command(&self, program: &Path, name: &str, extra_args: &[&str]) -> Command {
        let address = self.address(name);
        let mut command = Command::new(program);
        command.arg("--data-dir").arg(self.data_dir(name)).arg("server");
        // After the first start, the name is stored in the data directory. A roster also provides
        // it.
        if !self.data_dir(name).join("member-name").exists() && !extra_args.contains(&"--roster") {
            command.args(["--name", name]);
        }
        for (flag, port) in
            [("--listen-client", 2379), ("--listen-peer", 2380), ("--listen-native", 7979)]
        {
            if !extra_args.contains(&flag) {
                command.args([flag, &format!("{address}:{port}")]);
            }
        }
        command.args(extra_args).stdin(Stdio::null());
        command
    }

    /// Kills a member with SIGKILL. Unlike a power loss, this preserves the page cache.
    pub(crate) fn kill(&mut self, name: &str) {
        let mut child = self.members.remove(name).expect("member is running");
        child.kill().expect("kill member");
        child.wait().expect("wait for exit");
    }

    /// Sends SIGTERM to a member, and waits for a clean exit.
    pub(crate) fn stop(&mut self, name: &str) {
        let mut child = self.members.remove(name).expect("member is running");
        let pid = child.id().to_string();
        let signalled = Command::new("kill").args(["-TERM", &pid]).status().expect("run kill");
        assert!(signalled.success());
        let exit_status = child.wait().expect("wait for exit");
        assert!(exit_status.success(), "{name}: {exit_status}\n{}", self.logs(name));
    }

    pub(crate) fn wait_until_ready(&self, name: &str) {
        self.eventually(name, "the member serves clients", || {
            let output = self.synod(name, &["member", "list", "--output", "json"]);
            (output.0.status.code() == Some(0)).then_some(())?;
            let listing: Value = serde_json::from_slice(&output.0.stdout).ok()?;
            let members = listing["members"].as_array()?;
            let member_entry = members.iter().find(|member| member["name"] == name)?;
            member_entry["client_urls"].as_array().filter(|urls| !urls.is_empty()).map(drop)
        });
    }

    /// Adds a member through another one, and waits until it votes.
    pub(crate) fn join(&mut self, name: &str, through: &str) {
        self.start(name, &["--join", &self.peer_url(through)]);
        self.wait_until_ready(name);
        let votes = || self.status(name).filter(|status| status["is_learner"] == false);
        self.eventually(name, "the member is a voter", votes);
    }

    /// Runs a command against a member.
    pub(crate) fn synod(&self, name: &str, args: &[&str]) -> CliOutput {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
        command.args(args).env("SYNOD_ENDPOINT", self.client_url(name)).env("NO_COLOR", "1");
        CliOutput(command.output().expect("run synod"))
    }

    pub(crate) fn pid(&self, name: &str) -> u32 {
        self.members[name].id()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.members.keys().cloned().collect()
    }

    pub(crate) fn data_dir(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn client_url(&self, name: &str) -> String {
        format!("http://{}:2379", self.address(name))
    }

    pub(crate) fn peer_url(&self, name: &str) -> String {
        format!("http://{}:2380", self.address(name))
    }

    /// Returns the member's address for the native protocol.
    pub(crate) fn native_address(&self, name: &str) -> String {
        format!("{}:7979", self.address(name))
    }

    /// Returns a `--store` URL that lists all members.
    pub(crate) fn store_url(&self) -> String {
        let members = self.members.keys().map(|name| self.native_address(name));
        format!("synod://{}", members.collect::<Vec<_>>().join(","))
    }

    /// Fetches the member's `/v1/status`.
    pub(crate) fn status(&self, name: &str) -> Option<Value> {
        let address = format!("{}:2379", self.address(name));
        let (status, body) = http_request_to("GET", &address, &address, "/v1/status").ok()?;
        (status == 200).then(|| serde_json::from_str(&body).expect("JSON"))
    }

    /// Waits for a leader and returns its name.
    pub(crate) fn leader(&self) -> String {
        self.eventually("all", "a leader is elected", || {
            self.names().into_iter().find(|name| {
                self.status(name).is_some_and(|status| status["leader"] == status["id"])
            })
        })
    }

    /// Waits until all running members have the same applied index, and asserts that their digests
    /// match.
    pub(crate) fn converge(&self) {
        self.eventually("all", "the applied indexes match", || {
            let statuses: Option<Vec<Value>> =
                self.names().iter().map(|name| self.status(name)).collect();
            let statuses = statuses?;
            let is_caught_up =
                statuses.windows(2).all(|pair| pair[0]["applied"] == pair[1]["applied"]);
            if is_caught_up {
                let is_same = |pair: &[Value]| pair[0]["digest"] == pair[1]["digest"];
                assert!(statuses.windows(2).all(is_same), "{statuses:#?}");
            }
            is_caught_up.then_some(())
        });
    }

    /// Calls `poll` until it returns a value. Panics with all members' logs on timeout.
    pub(crate) fn eventually<T>(
        &self,
        name: &str,
        description: &str,
        mut poll: impl FnMut() -> Option<T>,
    ) -> T {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Some(value) = poll() {
                return value;
            }
            if Instant::now() > deadline {
                let logs: Vec<String> = self.names().iter().map(|name| self.logs(name)).collect();
                panic!("{name}: timed out waiting for: {description}\n{}", logs.join("\n"));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub(crate) fn wait_for_log(&self, name: &str, needle: &str) {
        self.eventually(name, needle, || self.logs(name).contains(needle).then_some(()));
    }

    pub(crate) fn address(&self, name: &str) -> String {
        let number = name.trim_start_matches('n');
        format!("127.{}.{}.{number}", self.network[0], self.network[1])
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.dir.path().join(format!("{name}.log"))
    }

    /// Returns the member's stderr from all of its runs.
    pub(crate) fn logs(&self, name: &str) -> String {
        std::fs::read_to_string(self.log_path(name)).unwrap_or_default()
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        for child in self.members.values_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// An etcd client that fails over to the next member, as real clients do.
#[derive(Clone)]
pub(crate) struct FailoverClient {
    members: Vec<KvClient<Channel>>,
    next: usize,
}

impl FailoverClient {
    pub(crate) fn new(urls: &[String]) -> Self {
        let connect = |url: &String| {
            let endpoint = Endpoint::from_shared(url.clone()).expect("a URL");
            KvClient::new(endpoint.connect_lazy())
        };
        Self { members: urls.iter().map(connect).collect(), next: 0 }
    }

    /// Puts a key, failing over while members are unavailable. Panics on any other error.
    pub(crate) async fn put(&mut self, key: &str, value: &str) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let index = self.next % self.members.len();
            let (key, value) = (key.as_bytes().to_vec().into(), value.as_bytes().to_vec().into());
            let request = PutRequest { key, value, ..PutRequest::default() };
            match self.members[index].put(request).await {
                Ok(_) => return,
                Err(status) if is_unavailable(&status) && Instant::now() < deadline => {
                    self.next += 1;
                    tokio::task::yield_now().await;
                }
                Err(status) => panic!("a put failed: {status:?}"),
            }
        }
    }

    /// Returns all keys with `prefix`, and their values.
    pub(crate) async fn values(&mut self, prefix: &str) -> BTreeMap<String, String> {
        self.values_after(prefix, 0).await
    }

    /// Like [`values`](Self::values), but only for keys modified after `revision`.
    pub(crate) async fn values_after(
        &mut self,
        prefix: &str,
        revision: i64,
    ) -> BTreeMap<String, String> {
        let mut range_end = prefix.as_bytes().to_vec();
        *range_end.last_mut().expect("a prefix") += 1;
        let (key, range_end) = (prefix.as_bytes().to_vec().into(), range_end.into());
        let request = RangeRequest { key, range_end, ..RangeRequest::default() };
        let index = self.next % self.members.len();
        let response =
            self.members[index].range(request).await.expect("range request").into_inner();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
        let later = response.kvs.iter().filter(|kv| kv.mod_revision > revision);
        later.map(|kv| (text(&kv.key), text(&kv.value))).collect()
    }
}

/// Returns whether the member is unavailable or the connection broke. Only local transport errors
/// have a source.
fn is_unavailable(status: &Status) -> bool {
    status.code() == Code::Unavailable || status.source().is_some()
}
