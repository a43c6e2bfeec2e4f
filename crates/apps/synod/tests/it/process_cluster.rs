//! Members of one cluster as processes on loopback, each test on addresses of its own.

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

/// Processes by name. Dropping it kills them.
pub(crate) struct ProcessCluster {
    dir: tempfile::TempDir,
    /// All of 127.0.0.0/8 is this machine, so tests need not share its ports.
    network: [u8; 2],
    members: BTreeMap<String, Child>,
}

impl ProcessCluster {
    /// Nobody yet.
    pub(crate) fn empty() -> Self {
        let [high, low] = synod_sys::random::bytes::<2>().expect("randomness");
        Self {
            dir: tempfile::tempdir().expect("a temporary directory"),
            network: [high.max(1), low],
            members: BTreeMap::new(),
        }
    }

    /// A cluster of n1, n2 and so on, each of which is up and has found the others.
    pub(crate) fn new(size: usize) -> Self {
        Self::with_args(size, &[])
    }

    /// The same, of members with these arguments.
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

    /// Names and peer URLs, as each member of a new cluster is told them.
    pub(crate) fn initial_cluster(&self, size: usize) -> String {
        let names = (1..=size).map(|number| format!("n{number}"));
        let pairs: Vec<String> =
            names.map(|name| format!("{name}={}", self.peer_url(&name))).collect();
        pairs.join(",")
    }

    /// Starts a member; one that was there before needs no further arguments.
    pub(crate) fn start(&mut self, name: &str, extra_args: &[&str]) {
        self.start_with_binary(Path::new(env!("CARGO_BIN_EXE_synod")), name, extra_args);
    }

    /// Starts a member of another build.
    pub(crate) fn start_with_binary(&mut self, program: &Path, name: &str, extra_args: &[&str]) {
        let log =
            File::options().create(true).append(true).open(self.log_path(name)).expect("a log");
        let mut command = self.server_command(program, name, extra_args);
        let child = command.stdout(Stdio::null()).stderr(log).spawn().expect("the binary starts");
        self.members.insert(name.to_owned(), child);
    }

    /// Starts a member by the name of etcd, with etcd's flags, as one of a cluster of these.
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
        self.members.insert(name.to_owned(), child.expect("the binary starts"));
    }

    /// Has [`start_as_etcd`](Self::start_as_etcd) start a real etcd.
    pub(crate) fn use_etcd(&self, program: &Path) {
        std::os::unix::fs::symlink(program, self.path("etcd")).expect("a link");
    }

    /// Starts a member that will not come up, and returns what it said.
    pub(crate) fn fail_to_start(&self, name: &str, extra_args: &[&str]) -> CliOutput {
        let program = Path::new(env!("CARGO_BIN_EXE_synod"));
        CliOutput(
            self.server_command(program, name, extra_args).output().expect("the binary starts"),
        )
    }

    fn server_command(&self, program: &Path, name: &str, extra_args: &[&str]) -> Command {
        let address = self.address(name);
        let mut command = Command::new(program);
        command.arg("--data-dir").arg(self.data_dir(name)).arg("server");
        // After its first start the directory remembers what it is called. A roster says it too.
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

    /// Ends a member as a power cut of its machine would, but for what the kernel has.
    pub(crate) fn kill(&mut self, name: &str) {
        let mut child = self.members.remove(name).expect("it runs");
        child.kill().expect("it can be killed");
        child.wait().expect("it ends");
    }

    /// Asks a member to end, and waits until it has.
    pub(crate) fn stop(&mut self, name: &str) {
        let mut child = self.members.remove(name).expect("it runs");
        let pid = child.id().to_string();
        let signalled = Command::new("kill").args(["-TERM", &pid]).status().expect("kill is there");
        assert!(signalled.success());
        let exit_status = child.wait().expect("it ends");
        assert!(exit_status.success(), "{name}: {exit_status}\n{}", self.logs(name));
    }

    pub(crate) fn wait_until_ready(&self, name: &str) {
        self.eventually(name, "it serves clients", || {
            let output = self.synod(name, &["member", "list", "--output", "json"]);
            (output.0.status.code() == Some(0)).then_some(())?;
            let listing: Value = serde_json::from_slice(&output.0.stdout).ok()?;
            let members = listing["members"].as_array()?;
            let own = members.iter().find(|member| member["name"] == name)?;
            own["client_urls"].as_array().filter(|urls| !urls.is_empty()).map(drop)
        });
    }

    /// Adds a member through another one, and waits until it votes.
    pub(crate) fn join(&mut self, name: &str, through: &str) {
        self.start(name, &["--join", &self.peer_url(through)]);
        self.wait_until_ready(name);
        let votes = || self.status(name).filter(|status| status["is_learner"] == false);
        self.eventually(name, "it votes", votes);
    }

    /// Runs a command against a member.
    pub(crate) fn synod(&self, name: &str, args: &[&str]) -> CliOutput {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
        command.args(args).env("SYNOD_ENDPOINT", self.client_url(name)).env("NO_COLOR", "1");
        CliOutput(command.output().expect("the binary runs"))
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

    /// Where a member speaks with native clients.
    pub(crate) fn native_address(&self, name: &str) -> String {
        format!("{}:7979", self.address(name))
    }

    /// All members as a store for a daemon.
    pub(crate) fn store_url(&self) -> String {
        let members = self.members.keys().map(|name| self.native_address(name));
        format!("synod://{}", members.collect::<Vec<_>>().join(","))
    }

    /// `GET /v1/status` of a member.
    pub(crate) fn status(&self, name: &str) -> Option<Value> {
        let address = format!("{}:2379", self.address(name));
        let (status, body) = http_request_to("GET", &address, &address, "/v1/status").ok()?;
        (status == 200).then(|| serde_json::from_str(&body).expect("JSON"))
    }

    /// The name of the member that leads.
    pub(crate) fn leader(&self) -> String {
        self.eventually("all", "someone leads", || {
            self.names().into_iter().find(|name| {
                self.status(name).is_some_and(|status| status["leader"] == status["id"])
            })
        })
    }

    /// Waits until all members that run have applied the same, and compares what they hold.
    pub(crate) fn converge(&self) {
        self.eventually("all", "the members are level", || {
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

    /// Asks again until there is an answer.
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
                panic!("{name}: never: {description}\n{}", logs.join("\n"));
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

    /// What a member has said.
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

/// An etcd client that goes to the next member when one is away, as those people use do.
#[derive(Clone)]
pub(crate) struct FailoverClient {
    members: Vec<KvClient<Channel>>,
    next: usize,
}

impl FailoverClient {
    /// A client of these URLs.
    pub(crate) fn new(urls: &[String]) -> Self {
        let connect = |url: &String| {
            let endpoint = Endpoint::from_shared(url.clone()).expect("a URL");
            KvClient::new(endpoint.connect_lazy())
        };
        Self { members: urls.iter().map(connect).collect(), next: 0 }
    }

    /// Puts a key. What is refused because a member is away is tried at the next; anything else is a
    /// failed request.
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

    /// The values of all keys with this prefix.
    pub(crate) async fn values(&mut self, prefix: &str) -> BTreeMap<String, String> {
        self.values_after(prefix, 0).await
    }

    /// The same of those that were written after a revision.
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
            self.members[index].range(request).await.expect("it can be read").into_inner();
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
        let later = response.kvs.iter().filter(|kv| kv.mod_revision > revision);
        later.map(|kv| (text(&kv.key), text(&kv.value))).collect()
    }
}

/// Whether the member is away, or went while it was asked: then the error has a source here, and is
/// nothing that the member has said.
fn is_unavailable(status: &Status) -> bool {
    status.code() == Code::Unavailable || status.source().is_some()
}
