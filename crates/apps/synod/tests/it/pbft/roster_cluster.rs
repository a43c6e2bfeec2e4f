//! A test cluster with signing keys and a roster, whose clients are `writer` and `reader`.
//!
//! Commands that need no signature use the key name `nobody`, which has no key file.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::home::CliOutput;
use crate::process_cluster::ProcessCluster;

pub(super) struct RosterCluster {
    pub(super) cluster: ProcessCluster,
}

/// A child process that is killed on drop.
pub(super) struct ChildKillGuard(pub(super) Child);

impl RosterCluster {
    /// Creates keys and `roster.toml` for `size` members, without starting them.
    pub(super) fn new(size: usize) -> Self {
        let this = Self { cluster: ProcessCluster::empty() };
        let mut roster = "cluster = 'test'\n".to_owned();
        for name in (1..=size).map(|number| format!("n{number}")) {
            let (key, host) = (this.keygen(&name), this.cluster.address(&name));
            roster += &format!(
                "[member.{name}]\nkey = '{key}'\npeer = '{host}:2380'\nclient = '{host}:7979'\n\
                 operator = 'operator of {name}'\n"
            );
        }
        for (name, access) in [("reader", "read"), ("writer", "write")] {
            roster +=
                &format!("[client.{name}]\nkey = '{}'\naccess = '{access}'\n", this.keygen(name));
        }
        fs::write(this.path("roster.toml"), roster).unwrap();
        this
    }

    /// Starts four PBFT members.
    pub(super) fn start_pbft() -> Self {
        let mut this = Self::new(4);
        ["n1", "n2", "n3", "n4"].into_iter().for_each(|name| this.start(name, name));
        this.await_members();
        this
    }

    /// Starts four PBFT members. The initial primary runs `program`.
    pub(super) fn start_with_primary(program: &Path) -> Self {
        let mut this = Self::new(4);
        this.start_with_binary(program, "n1", "n1");
        ["n2", "n3", "n4"].into_iter().for_each(|name| this.start(name, name));
        this
    }

    /// Starts three Raft members that sign receipts.
    pub(super) fn start_raft() -> Self {
        let mut this = Self::new(3);
        let (initial_cluster, names) = (this.cluster.initial_cluster(3), ["n1", "n2", "n3"]);
        for name in names {
            let key = this.path_string(&format!("{name}.key"));
            this.cluster
                .start(name, &["--initial-cluster", &initial_cluster, "--signing-key", &key]);
        }
        names.into_iter().for_each(|name| this.cluster.wait_until_ready(name));
        this
    }

    /// Starts a member with the latest roster, and waits until it has caught up.
    pub(super) fn start_with_latest_roster(&mut self, name: &str, key: &str) {
        self.run_ok("nobody", "roster export roster.toml");
        self.start(name, key);
        self.await_members();
    }

    /// Writes `NAME.key`, and returns the public key.
    pub(super) fn keygen(&self, name: &str) -> String {
        self.run_ok("nobody", &format!("keygen {name}.key")).stdout().trim().to_owned()
    }

    /// Endorses `change` with each key, and asserts that only the last endorsement applies it.
    /// Passes `--force`, because a member may seem unresponsive on a busy machine.
    pub(super) fn endorse(&self, keys: &[&str], change: &str) {
        let change = &format!("{change} --force");
        for (index, key) in keys.iter().enumerate() {
            assert_eq!(
                self.json(key, change)["in_force"],
                index + 1 == keys.len(),
                "{key}: {change}"
            );
        }
    }

    /// Runs `synod doctor`, and returns `state: detail` for each check.
    pub(super) fn findings(&self) -> BTreeMap<String, String> {
        let output = self.run("nobody", "doctor --output json");
        let all: Vec<BTreeMap<String, String>> = serde_json::from_slice(&output.0.stdout)
            .unwrap_or_else(|_| panic!("{}", output.stderr()));
        all.iter()
            .map(|it| (it["check"].clone(), format!("{}: {}", it["state"], it["detail"])))
            .collect()
    }

    /// Returns a `synod` command that signs with `<key>.key`. `args` is split on spaces.
    pub(super) fn command(&self, key: &str, args: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
        command.args(args.split(' ')).current_dir(self.path("")).stdin(Stdio::null());
        command.env("SYNOD_ROSTER", "roster.toml").env("SYNOD_SIGNING_KEY", format!("{key}.key"));
        command.env("SYNOD_DATA_DIR", self.path("state")).env("TMPDIR", self.path(""));
        command.env_remove("SYNOD_ENDPOINT").env("NO_COLOR", "1");
        command
    }

    pub(super) fn run(&self, key: &str, args: &str) -> CliOutput {
        CliOutput(self.command(key, args).output().unwrap())
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(super) fn run_ok(&self, key: &str, args: &str) -> CliOutput {
        let output = self.run(key, args);
        if !output.0.status.success() {
            self.cluster
                .names()
                .iter()
                .for_each(|name| eprintln!("{name}:\n{}", self.cluster.logs(name)));
        }
        output.expect_code(0);
        output
    }

    #[track_caller]
    pub(super) fn json(&self, key: &str, args: &str) -> Value {
        serde_json::from_slice(&self.run_ok(key, &format!("{args} --output json")).0.stdout)
            .unwrap()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.cluster.path(name)
    }

    pub(super) fn start(&mut self, name: &str, key: &str) {
        self.start_with_binary(Path::new(env!("CARGO_BIN_EXE_synod")), name, key);
    }

    fn start_with_binary(&mut self, program: &Path, name: &str, key: &str) {
        let (roster, key) =
            (self.path_string("roster.toml"), self.path_string(&format!("{key}.key")));
        self.cluster.start_with_binary(
            program,
            name,
            &["--consensus", "pbft", "--roster", &roster, "--signing-key", &key],
        );
    }

    fn await_members(&self) {
        self.cluster.eventually("all", "all members respond and vote", || {
            self.findings()["members"].starts_with("good").then_some(())
        });
    }

    fn path_string(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }
}

impl Drop for ChildKillGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
