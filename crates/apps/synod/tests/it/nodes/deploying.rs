//! Deployments whose programs and variables move to other machines.

use std::fs;
use std::path::{Path, PathBuf};

use super::{TestCluster, TestNode, wait_until};
use crate::home::CliOutput;

const MANIFEST: &str = r#"
app = "notes"
[service.db]
artifact = "dist"
run = "sh db.sh"
data = "state"
env = { KEY = "${env.NOTES_KEY}", DIR = "${daemon.dir}" }
env_file = "db.env"
"#;

/// Writes a project whose service records its version and variables in `state/out`.
fn write_project(machine: &TestNode, version: &str, extra_keys: &str) {
    fs::create_dir_all(machine.path("dist")).unwrap();
    let script = format!(
        "echo -n {version} $KEY $FROM_FILE $UNRELATED $DIR > $SYNOD_DATA/out; exec sleep 600"
    );
    fs::write(machine.path("dist/db.sh"), script).unwrap();
    fs::write(machine.path(".env"), "NOTES_KEY=hunter2").unwrap();
    fs::write(machine.path("db.env"), "FROM_FILE=swordfish").unwrap();
    machine.manifest("app.toml", &format!("{MANIFEST}{extra_keys}"));
}

fn wait_for_version(node: &TestNode, data: &Path, version: &str) {
    let expected = format!("{version} hunter2 swordfish {}", node.data_dir().display());
    wait_until(&expected, || fs::read_to_string(data.join("out")).is_ok_and(|it| it == expected));
}

fn log_in(cluster: &TestCluster, name: &str) -> TestNode {
    let token = cluster.servers[0].ok(&["access", "add", name, "--role", "operator"]);
    let laptop = TestNode::new(name);
    laptop.ok(&["login", &token, "--name", "prod"]);
    laptop
}

#[track_caller]
fn remote(laptop: &TestNode, command: &str, code: i32) -> CliOutput {
    let output = laptop.shell(&format!("UNRELATED=leaked synod --context prod {command}"));
    output.expect_code(code);
    output
}

fn blobs(server: &TestNode) -> Vec<PathBuf> {
    let paths = fs::read_dir(server.data_dir().join("blobs")).unwrap().map(|it| it.unwrap().path());
    paths.filter(|path| path.extension().is_none()).collect()
}

#[test]
fn two_checkouts_deploy_and_roll_back_one_app() {
    let cluster = TestCluster::start(1, 1);
    let (server, worker) = (cluster.node("s1"), cluster.node("w1"));
    server.ok(&["node", "label", "w1", "disk=ssd"]);
    let (place, data) =
        ("place.require = ['disk=ssd']", worker.data_dir().join("data/notes/state"));
    let [ann, bob] = ["ann", "bob"].map(|name| log_in(&cluster, name));
    write_project(&ann, "one", place);
    remote(&ann, "up --plan", 0);
    remote(&ann, "up -d", 0).expect_stderr("uploaded");
    wait_for_version(worker, &data, "one");
    let release = remote(&ann, "release show 1 --output json", 0).stdout();
    assert!(!release.contains("hunter2") && !release.contains("swordfish"), "{release}");

    let instance = server.instance("db");
    write_project(&bob, "one", place);
    let repeated = remote(&bob, "up -d", 0).stderr();
    assert!(!repeated.contains("uploaded") && !repeated.contains("release"), "{repeated}");
    assert_eq!(server.instance("db"), instance);

    write_project(&bob, "second", place);
    remote(&bob, "up -d", 0);
    wait_for_version(worker, &data, "second");
    remote(&ann, "rollback", 0);
    wait_for_version(worker, &data, "one");
    remote(&bob, "restart db", 0);
    remote(&ann, "down --volumes", 2).expect_stderr("`synod data release APP/SERVICE`");
    remote(&ann, "down", 0).expect_stderr("notes is down");
    ann.expect_nothing_running();
}

#[test]
fn remote_commands_explain_local_urls() {
    const HINT: &str = "work only on the server. To publish";
    let cluster = TestCluster::start(1, 0);
    let laptop = log_in(&cluster, "ann");
    write_project(&laptop, "one", "");
    assert!(!remote(&laptop, "up -d", 0).stderr().contains(HINT));

    let manifest =
        "app = 'site'\n[service.web]\nartifact = 'dist'\nrun = './service'\nports.http = 'auto'";
    laptop.portable_manifest(manifest);
    remote(&laptop, "up -d", 0).expect_stderr(HINT);
    remote(&laptop, "ps", 0).expect_stderr(HINT);
    let server = cluster.node("s1");
    assert!(!server.up(&server.portable_manifest(manifest)).stderr().contains(HINT));
}

#[test]
fn services_that_cannot_run_are_refused() {
    let cluster = TestCluster::start(1, 0);
    let laptop = log_in(&cluster, "ann");
    write_project(&laptop, "one", "");
    fs::write(laptop.path("dist/mac"), b"\xcf\xfa\xed\xfe................").unwrap();
    fs::write(laptop.path("dist/ibm"), b"\x7fELF..............\0\x16").unwrap();
    for (keys, expected) in [
        ("run = 'true'", "add artifact ="),
        (
            "image = 'oci:image'\nvolumes = { './dist' = '/srv' }",
            "/srv is mounted from this machine",
        ),
        ("artifact = 'dist'\nrun = './mac'", "./mac is built for macOS"),
        ("artifact = 'dist'\nrun = './ibm'", "./ibm is built for linux/s390x"),
        ("artifact = 'dist'\nrun = 'echo ${env.NOTES_KEY}'", "pass it in `env`"),
    ] {
        write_project(&laptop, "one", &format!("[service.web]\n{keys}"));
        remote(&laptop, "up -d", 2).expect_stderr(expected);
    }
    assert!(blobs(cluster.node("s1")).is_empty());
}

#[test]
fn data_from_before_the_cluster_stays_in_use() {
    let first = TestNode::new("z1");
    write_project(&first, "one", "");
    first.ok(&["up", "-d"]);
    first.ok(&["down"]);
    let mut cluster = TestCluster::init(first);
    cluster.add_worker();
    let laptop = log_in(&cluster, "ann");
    for version in ["second", "third"] {
        write_project(&laptop, version, "");
        remote(&laptop, "up -d", 0);
        wait_for_version(cluster.node("z1"), &cluster.node("z1").path("state"), version);
    }
}

#[test]
fn servers_copy_blobs_and_replace_damaged_ones() {
    let mut cluster = TestCluster::start(1, 0);
    write_project(cluster.node("s1"), "one", "");
    cluster.node("s1").ok(&["up", "-d"]);
    cluster.add_server();
    let (first, second) = (cluster.node("s1"), cluster.node("s2"));
    wait_until("the new server has the artifact", || blobs(second).len() == 1);

    let copy = blobs(second).remove(0);
    fs::write(&copy, b"\x1f\x8b damaged").unwrap();
    let service = "artifact = 'dist'\nrun = 'sleep 600'\nplace.require = ['gateway!=true']";
    write_project(first, "one", &format!("[service.other]\n{service}"));
    first.ok(&["up", "-d"]);
    // The new server has now found the damage, and used the other copy.
    first.ok(&["up", "-d"]);
    assert_eq!(fs::read(copy).unwrap(), fs::read(&blobs(first)[0]).unwrap());
}
