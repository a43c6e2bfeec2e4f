//! Tests the packages in a new user's environment: outside the checkout, with an empty `HOME`, and
//! with only Synod and Python in `PATH`.

use std::env;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use super::output;
use crate::build;
use crate::outcome::CheckOutcome;

const FETCH_GREETING_SCRIPT: &str = "import sys, urllib.request as r; \
    print(r.urlopen(r.Request(sys.argv[1], headers={'Host': 'hello.localhost'})).read().decode())";

pub(super) fn tarball(tarball: &Path) -> anyhow::Result<()> {
    let prefix = tempfile::tempdir()?;
    output(
        Command::new("tar")
            .args(["--strip-components=1", "-xzf"])
            .arg(tarball)
            .current_dir(&prefix),
    )?;
    run_example(prefix.path()).context("the tarball does not work")
}

pub(super) fn deb(deb: &Path) -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    output(Command::new("dpkg-deb").arg("--extract").args([deb, root.path()]))?;
    run_example(&root.path().join("usr")).context("the Debian package does not work")
}

pub(super) fn systemd(root: &Path, deb: &Path, program: &Path) -> anyhow::Result<CheckOutcome> {
    let lacks_tool = ["debootstrap", "qemu-system-x86_64", "systemd-nspawn"]
        .iter()
        .any(|tool| build::find_program(tool).is_none());
    if lacks_tool || !rustix::process::geteuid().is_root() {
        eprintln!(
            "== THE UNITS WERE NOT TESTED: that requires root, debootstrap, QEMU and systemd-container"
        );
        return Ok(CheckOutcome::Skipped);
    }
    for (script, input) in
        [("packaging/try-systemd.sh", deb), ("packaging/try-cgroup-v2.sh", program)]
    {
        if !Command::new(root.join(script)).arg(input).stdin(Stdio::null()).status()?.success() {
            return Ok(CheckOutcome::Failed);
        }
    }
    Ok(CheckOutcome::Passed)
}

fn run_example(prefix: &Path) -> anyhow::Result<()> {
    let home = tempfile::tempdir()?;
    let (tools, work) = (prefix.join("python"), home.path().join("hello"));
    fs::create_dir(&tools)?;
    fs::create_dir(&work)?;
    // The `python3` in `PATH` may be a wrapper script that needs the full `PATH`.
    let python = output(Command::new("python3").args(["-c", "import sys; print(sys.executable)"]))?;
    symlink(python.trim(), tools.join("python3"))?;
    let path = env::join_paths([prefix.join("bin"), tools])?;
    let run = |program: &str, args: &[&str]| {
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("HOME", home.path())
            .env("PATH", &path)
            .env("SYNOD_GATEWAY_PORT", "0");
        output(command.args(args).current_dir(&work))
    };
    run("synod", &["init", "--example"])?;
    let greeting = run("synod", &["up", "--detach"]).and_then(|_| {
        let ps: serde_json::Value =
            serde_json::from_str(&run("synod", &["ps", "--output", "json"])?)?;
        run(
            "python3",
            &["-c", FETCH_GREETING_SCRIPT, &format!("http://127.0.0.1:{}", ps["gateway_port"])],
        )
    });
    let down = run("synod", &["down"]);
    let greeting = greeting?;
    ensure!(greeting.starts_with("Hello from api-"), "the example responded with {greeting:?}");
    down.map(drop)
}
