//! A fleet with keys and a roster. Its clients are `writer` and `reader`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::fleet::Fleet;
use crate::home::Ran;

pub(super) struct Parties {
    pub(super) fleet: Fleet,
}

/// A command that runs until it is dropped.
pub(super) struct Running(pub(super) Child);

impl Parties {
    /// Keys and `roster.toml` for so many members, none of which runs.
    pub(super) fn founded(size: usize) -> Self {
        let parties = Self { fleet: Fleet::empty() };
        let mut roster = "cluster = 'test'\n".to_owned();
        for name in (1..=size).map(|number| format!("n{number}")) {
            let (key, host) = (parties.keygen(&name), parties.fleet.address(&name));
            roster += &format!(
                "[member.{name}]\nkey = '{key}'\npeer = '{host}:2380'\nclient = '{host}:7979'\n\
                 operator = 'operator of {name}'\n"
            );
        }
        for (name, access) in [("reader", "read"), ("writer", "write")] {
            roster += &format!(
                "[client.{name}]\nkey = '{}'\naccess = '{access}'\n",
                parties.keygen(name)
            );
        }
        fs::write(parties.path("roster.toml"), roster).unwrap();
        parties
    }

    /// Four members under PBFT.
    pub(super) fn started() -> Self {
        let mut parties = Self::founded(4);
        ["n1", "n2", "n3", "n4"].into_iter().for_each(|name| parties.start(name, name));
        parties.await_members();
        parties
    }

    /// Four members, of which the first primary runs another build.
    pub(super) fn led_by(program: &Path) -> Self {
        let mut parties = Self::founded(4);
        parties.start_by(program, "n1", "n1");
        ["n2", "n3", "n4"].into_iter().for_each(|name| parties.start(name, name));
        parties
    }

    /// Three members under Raft, which sign receipts.
    pub(super) fn under_raft() -> Self {
        let mut parties = Self::founded(3);
        let (founders, names) = (parties.fleet.founders(3), ["n1", "n2", "n3"]);
        for name in names {
            let key = parties.text_path(&format!("{name}.key"));
            parties.fleet.start(name, &["--initial-cluster", &founders, "--signing-key", &key]);
        }
        names.into_iter().for_each(|name| parties.fleet.wait_until_ready(name));
        parties
    }

    /// Starts a member with the newest roster, and waits until it keeps up.
    pub(super) fn start_anew(&mut self, name: &str, key: &str) {
        self.done("nobody", "roster export roster.toml");
        self.start(name, key);
        self.await_members();
    }

    /// Writes `NAME.key`, and answers the public key.
    pub(super) fn keygen(&self, name: &str) -> String {
        self.done("nobody", &format!("keygen {name}.key")).stdout().trim().to_owned()
    }

    /// Has these keys endorse a change. The last one brings it into force. On a busy machine a member
    /// may seem silent, which is no reason to refuse here.
    pub(super) fn endorse(&self, keys: &[&str], change: &str) {
        let change = &format!("{change} --force");
        for (at, key) in keys.iter().enumerate() {
            assert_eq!(self.json(key, change)["in_force"], at + 1 == keys.len(), "{key}: {change}");
        }
    }

    /// `state: detail` of each check of the doctor.
    pub(super) fn findings(&self) -> BTreeMap<String, String> {
        let ran = self.run("nobody", "doctor --output json");
        let all: Vec<BTreeMap<String, String>> =
            serde_json::from_slice(&ran.0.stdout).unwrap_or_else(|_| panic!("{}", ran.stderr()));
        all.iter()
            .map(|it| (it["check"].clone(), format!("{}: {}", it["state"], it["detail"])))
            .collect()
    }

    /// The command with these words, which signs with `KEY.key`.
    pub(super) fn command(&self, key: &str, words: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
        command.args(words.split(' ')).current_dir(self.path("")).stdin(Stdio::null());
        command.env("SYNOD_ROSTER", "roster.toml").env("SYNOD_SIGNING_KEY", format!("{key}.key"));
        command.env("SYNOD_DATA_DIR", self.path("state")).env("TMPDIR", self.path(""));
        command.env_remove("SYNOD_ENDPOINT").env("NO_COLOR", "1");
        command
    }

    pub(super) fn run(&self, key: &str, words: &str) -> Ran {
        Ran(self.command(key, words).output().unwrap())
    }

    /// Runs a command that must succeed.
    #[track_caller]
    pub(super) fn done(&self, key: &str, words: &str) -> Ran {
        let ran = self.run(key, words);
        if !ran.0.status.success() {
            self.fleet
                .names()
                .iter()
                .for_each(|name| eprintln!("{name}:\n{}", self.fleet.told(name)));
        }
        ran.expect_code(0);
        ran
    }

    #[track_caller]
    pub(super) fn json(&self, key: &str, words: &str) -> Value {
        serde_json::from_slice(&self.done(key, &format!("{words} --output json")).0.stdout).unwrap()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.fleet.path(name)
    }

    pub(super) fn start(&mut self, name: &str, key: &str) {
        self.start_by(Path::new(env!("CARGO_BIN_EXE_synod")), name, key);
    }

    fn start_by(&mut self, program: &Path, name: &str, key: &str) {
        let (roster, key) = (self.text_path("roster.toml"), self.text_path(&format!("{key}.key")));
        self.fleet.start_by(
            program,
            name,
            &["--consensus", "pbft", "--roster", &roster, "--signing-key", &key],
        );
    }

    fn await_members(&self) {
        self.fleet.eventually("all", "all answer and vote", || {
            self.findings()["members"].starts_with("good").then_some(())
        });
    }

    fn text_path(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
