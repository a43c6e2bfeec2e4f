//! Upgrades from a release to this build.
//!
//! `cargo xtask takeover` builds each release and names it in `SYNOD_RELEASED`. Without it, the tests that
//! need a released binary are skipped.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use synod_remote::{RemoteOptions, RemoteStore};
use synod_store::{Append, Error, Op, SYNOD, Store, StreamRecord, Txn};

use crate::advice::assert_advice;
use crate::cluster::WriteLoad;
use crate::home::{CliOutput, TestHome, kill};
use crate::process_cluster::ProcessCluster;
use crate::released::copy_golden;
use crate::skipped::skipped;

/// Returns a manifest with every kind of service: with and without ports, replicated, and a task.
fn app(mark: &str) -> String {
    format!(
        "app = \"old\"\n\
         [service.api]\nrun = \"$TEST_SERVICE\"\nports = {{ http = \"auto\" }}\ninstances = 2\n\
         needs = [\"seed\"]\nhealth.ready = \"http:/healthz\"\nhealth.live = \"http:/healthz\"\n\
         env = {{ MARK = \"{mark}\", WORKER = \"${{route.web.url}}\" }}\n\
         [service.plain]\nrun = \"$TEST_SERVICE\"\nports = {{ main = {{ port = \"auto\", proto = \"tcp\" }} }}\n\
         [service.worker]\nrun = \"sh worker\"\nneeds = [\"api\"]\n\
         dir = \"src\"\nbuild = \"echo built >> ../builds.txt\"\n\
         [service.seed]\nkind = \"task\"\nrun = \"echo seeded\"\n\
         [route.web]\nto = \"api\"\n"
    )
}

/// Writes the app's manifest and its build input.
fn write_app(home: &TestHome, mark: &str) -> PathBuf {
    let script = home.path("src/worker");
    if !script.exists() {
        fs::create_dir(home.path("src")).expect("a directory");
        fs::write(script, "exec sleep 1000\n").expect("a script");
    }
    home.manifest("old.toml", &app(mark))
}

/// Returns the released binary, or reports the test as skipped.
fn released_binary() -> Option<PathBuf> {
    let program = env::var_os("SYNOD_RELEASED").map(PathBuf::from);
    if program.is_none() {
        skipped("no release to take over from; see `cargo xtask takeover`");
    }
    program
}

/// Runs the released binary in the test's environment.
fn run_old(home: &TestHome, released_path: &Path, args: &[&str]) -> CliOutput {
    let template = home.command(args);
    let mut command = Command::new(released_path);
    command.args(args).stdin(std::process::Stdio::null());
    command.envs(template.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.current_dir(template.get_current_dir().expect("working directory is set"));
    CliOutput(command.output().expect("the released program runs"))
}

/// Returns all instances, without the fields that can change without a restart.
fn instances(home: &TestHome) -> Vec<Value> {
    let mut rows = home.instances(None);
    for row in &mut rows {
        let row = row.as_object_mut().expect("a row is an object");
        // The gateway's port may change.
        row.remove("url");
        // The 0.1.0 daemon does not report addresses.
        row.remove("addresses");
    }
    rows
}

#[test]
fn takes_over_running_app() {
    let Some(released_path) = released_binary() else { return };
    let home = TestHome::new();
    let manifest = write_app(&home, "one");
    let manifest = manifest.to_str().expect("text");
    run_old(&home, &released_path, &["up", manifest, "--detach"]).expect_code(0);
    write_app(&home, "two");
    run_old(&home, &released_path, &["up", manifest, "--detach"]).expect_code(0);
    home.wait_for("api", "the old instances to go", |rows| rows.len() == 2);
    // New CLI, old daemon.
    let before = instances(&home);
    assert_eq!(before.len(), 5, "{before:#?}");
    let environment = home.get("old.localhost", "/env/WORKER").1;

    assert_advice("SYN-0012", &["synod daemon restart"]);
    home.run(["daemon", "restart"]).expect_code(0);
    assert_eq!(instances(&home), before, "same processes, same ports, nothing restarted");
    assert_eq!(home.get("old.localhost", "/env/MARK"), (200, "two".into()));
    assert_eq!(home.get("old.localhost", "/env/WORKER").1, environment);
    let plan = home.run(["up", manifest, "--plan"]);
    assert!(plan.stdout().contains("nothing to change"), "{}", plan.stdout());
    home.up(Path::new(manifest));
    assert_eq!(instances(&home), before, "an unchanged manifest changes nothing");
    let builds = fs::read_to_string(home.path("builds.txt")).expect("read build log");
    assert_eq!(builds, "built\n", "unchanged sources are not rebuilt");
    assert!(home.run(["logs", "seed"]).stdout().contains("seeded"));

    // Old CLI, new daemon.
    let ps = run_old(&home, &released_path, &["ps", "--output", "json"]);
    ps.expect_code(0);
    let ps: Value = serde_json::from_slice(&ps.0.stdout).expect("JSON");
    assert_eq!(ps["instances"].as_array().map(Vec::len), Some(5), "{ps:#}");
    run_old(&home, &released_path, &["up", manifest, "--detach"]).expect_code(0);
    assert_eq!(instances(&home), before);

    home.run(["restart", "worker"]).expect_code(0);
    home.wait_for("worker", "a new instance", |rows| {
        rows.len() == 1 && rows[0]["ready"] == true && !before.contains(&rows[0])
    });
    home.run(["down"]).expect_code(0);
    home.expect_nothing_running();
}

#[test]
fn finishes_update_started_by_old_release() {
    let Some(released_path) = released_binary() else { return };
    let home = TestHome::new();
    let text = |delay: u32| {
        format!(
            "app = \"slow\"\n[service.api]\nrun = \"$TEST_SERVICE ready-after={delay}\"\n\
             ports = {{ http = \"auto\" }}\nhealth.ready = \"http:/healthz\"\n"
        )
    };
    let manifest = home.manifest("slow.toml", &text(0));
    let manifest = manifest.to_str().expect("text");
    run_old(&home, &released_path, &["up", manifest, "--detach"]).expect_code(0);
    let (id, _) = home.instance("api");
    home.manifest("slow.toml", &text(3000));
    // Return before the new instance is ready.
    run_old(&home, &released_path, &["up", manifest, "--detach", "--wait", "1ms"]);
    home.wait_for("api", "the new instance", |rows| {
        rows.iter().any(|row| row["id"] != id.as_str())
    });
    home.run(["daemon", "restart"]).expect_code(0);
    home.wait_for("api", "the new instance alone", |rows| {
        rows.len() == 1 && rows[0]["id"] != id.as_str() && rows[0]["ready"] == true
    });
    assert_eq!(home.get("api.slow.localhost", "/healthz").0, 200);
}

#[test]
fn upgrades_local_members_one_by_one() {
    let Some(released_path) = released_binary() else { return };
    let home = TestHome::new();
    let manifest = write_app(&home, "one");
    let manifest = manifest.to_str().expect("text");
    run_old(&home, &released_path, &["up", manifest, "--detach", "--members", "3"]).expect_code(0);
    let before = instances(&home);
    home.run(["daemon", "restart"]).expect_code(0);
    assert_eq!(instances(&home), before, "same processes, same ports, nothing restarted");
    for name in ["n1", "n2", "n3"] {
        let is_member = |pid: &u32| {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&line).contains(&format!("\0server\0--name\0{name}\0"))
        };
        let old = home.processes().into_iter().find(is_member).expect("member is running");
        // The replacement runs the new build.
        kill(old, "KILL");
        let deadline = std::time::Instant::now() + crate::home::WAIT_TIMEOUT;
        loop {
            let listed = home.run(["member", "list", "--output", "json"]);
            let doctor = home.run(["doctor"]);
            let successor = home.processes().into_iter().find(is_member);
            if successor.is_some_and(|pid| pid != old)
                && listed.0.status.success()
                && doctor.0.status.success()
            {
                break;
            }
            assert!(std::time::Instant::now() < deadline, "{}{}", doctor.stdout(), doctor.stderr());
        }
    }
    assert_eq!(instances(&home), before);
    let plan = home.run(["up", manifest, "--plan"]);
    assert!(plan.stdout().contains("nothing to change"), "{}", plan.stdout());
    home.run(["down"]).expect_code(0);
}

#[test]
fn opens_first_release_data_dir() {
    let home = TestHome::new();
    let released_path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../testdata/released/data");
    copy_golden(&released_path, &home.data_dir());
    home.run(["daemon", "start"]).expect_code(0);
    let ps = home.ps();
    let state = |service: &str| {
        let services = ps["services"].as_array().expect("a list").iter();
        let mut found = services.filter(|row| row["service"] == service);
        found.next().expect("find service")["state"].clone()
    };
    assert_eq!((state("seed"), state("idle")), ("done".into(), "stopped".into()));
    assert_eq!(ps["instances"][0]["id"], "seed-0-5", "the task did not run again");
    assert!(home.run(["logs", "seed"]).stdout().contains("seeded"));
    home.run(["down", "small"]).expect_code(0);
}

/// Appends a record through a member.
async fn append(cluster: &ProcessCluster, name: &str) -> Result<(), Error> {
    let store = RemoteStore::connect(RemoteOptions::new([cluster.native_address(name)])).await?;
    let record = StreamRecord { kind: "said".into(), body: name.into(), ..StreamRecord::default() };
    let append = Append::new(SYNOD, "talk", vec![record]);
    loop {
        match store.txn(Txn::new(vec![Op::Append(append.clone())])).await {
            // The member has only just started.
            Err(Error::Busy) => tokio::task::yield_now().await,
            result => return result.map(drop),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_can_be_used_once_the_last_member_is_upgraded() {
    let Some(released_path) = released_binary() else { return };
    let mut cluster = ProcessCluster::empty();
    let initial_cluster = cluster.initial_cluster(3);
    let initial_cluster = ["--initial-cluster", &initial_cluster];
    cluster.start_with_binary(&released_path, "n1", &initial_cluster);
    cluster.start_with_binary(&released_path, "n2", &initial_cluster);
    cluster.start("n3", &initial_cluster);
    cluster.names().iter().for_each(|name| cluster.wait_until_ready(name));
    let load = WriteLoad::start(&cluster);
    // First two members run the old release, then one does.
    for upgraded in ["n1", "n2"] {
        for (name, remedy) in [("n2", "upgrade every member"), ("n3", "once every voter runs")] {
            let refused =
                append(&cluster, name).await.expect_err("old members do not support streams");
            assert!(refused.to_string().contains(remedy), "{name}: {refused}");
        }
        cluster.stop(upgraded);
        cluster.start(upgraded, &[]);
        cluster.wait_until_ready(upgraded);
    }
    for name in cluster.names() {
        while let Err(refused) = append(&cluster, &name).await {
            let is_early = refused.to_string().contains("once every voter runs");
            assert!(is_early, "{name}: {refused}");
        }
    }
    load.check(&cluster).await;
}
