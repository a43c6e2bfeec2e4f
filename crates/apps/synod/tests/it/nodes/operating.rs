//! `synod node` and `synod data`.

use std::fs;

use serde_json::json;

use super::{TestCluster, TestNode, wait_until};

/// `db` appends to a file at each start, and serves the file's contents as `$STARTS`.
const APP: &str = r#"
app = "notes"

[service.db]
artifact = "dist"
run = ["sh", "db.sh"]
ports = { http = "auto" }
data = "db"

[service.web]
artifact = "dist"
run = "./service"
ports = { http = "auto" }
"#;
const DB_SCRIPT: &str =
    r#"printf x >> "$SYNOD_DATA/starts"; STARTS=$(cat "$SYNOD_DATA/starts") exec ./service"#;

/// Starts a server and a worker, with all instances on the worker.
fn cluster_with_app() -> TestCluster {
    let cluster = TestCluster::start(1, 1);
    let server = cluster.node("s1");
    let manifest = server.portable_manifest(APP);
    fs::write(server.path("dist/db.sh"), DB_SCRIPT).unwrap();
    server.ok(&["node", "cordon", "s1"]);
    server.up(&manifest);
    server.ok(&["node", "uncordon", "s1"]);
    cluster
}

#[track_caller]
fn refuses(server: &TestNode, command: &str, code: i32, reason: &str) {
    let output = server.run(command.split(' '));
    output.expect_code(code);
    output.expect_stderr(reason);
}

/// Starts `db`, and returns the number of starts that its directory has recorded.
fn start_db(server: &TestNode) -> usize {
    server.up(&server.path("app.toml"));
    let (status, starts) = server.get("db.notes.localhost", "/env/STARTS");
    assert_eq!(status, 200, "{starts}");
    starts.trim().len()
}

#[test]
fn a_node_is_removed_once_its_instances_and_data_have_moved() {
    let cluster = cluster_with_app();
    let server = cluster.node("s1");
    server.ok(&["node", "label", "w1", "zone=a", "disk=ssd"]);
    assert_eq!(server.json(&["node", "label", "w1", "disk-"])["labels"], json!({ "zone": "a" }));
    refuses(server, "node show w9", 3, "there is no node");
    refuses(server, "node drain w1", 4, "notes/db slot 0");
    refuses(server, "node remove w1", 4, "notes/db slot 0");
    refuses(server, "data move db --to s1", 4, "synod stop notes/db");

    server.ok(&["stop", "db"]);
    assert!(
        server
            .ok(&["data", "move", "db", "--to", "s1"])
            .contains("node w1 keeps the previous copy")
    );
    assert_eq!(start_db(server), 2);

    refuses(server, "node remove w1", 4, "synod node drain w1");
    assert_eq!(server.json(&["node", "drain", "w1"])["instances"], json!([]));
    server.ok(&["node", "remove", "w1"]);
    assert_eq!(server.get("web.notes.localhost", "/pid").0, 200);
    refuses(server, "node remove s1 --force", 4, "only live server");
}

#[test]
fn joining_under_the_name_of_a_removed_data_node_needs_adopt_data() {
    let cluster = cluster_with_app();
    let (server, worker) = (cluster.node("s1"), cluster.node("w1"));
    server.ok(&["node", "remove", "w1", "--force"]);
    worker.ok(&["cluster", "leave"]);

    let token = server.ok(&["cluster", "token"]);
    TestNode::new("w1").enter(&["join", &token]).expect_stderr("had the data of notes/db slot 0");
    worker.enter(&["join", &token, "--adopt-data"]).expect_code(0);
    assert_eq!(start_db(server), 2);
}

#[test]
fn an_export_replaces_the_data_of_a_removed_node() {
    let cluster = cluster_with_app();
    let server = cluster.node("s1");
    server.ok(&["stop", "db"]);
    server.ok(&["data", "export", "db", "db.tar"]);
    let archive = fs::read(server.path("db.tar")).unwrap();
    for len in [0, 512, 1030, archive.len() - 1024] {
        fs::write(server.path("short.tar"), &archive[..len]).unwrap();
        refuses(server, "data import db short.tar", 4, "nothing was changed");
    }
    assert_eq!(start_db(server), 2);

    server.ok(&["node", "remove", "w1", "--force"]);
    assert_eq!(server.json(&["data", "ls"])["slots"][0]["node"], "w1");
    refuses(server, "data import db db.tar", 4, "--to NODE");
    server.ok(&["data", "import", "db", "db.tar", "--to", "s1"]);
    assert_eq!(start_db(server), 2, "the archive has one start");

    refuses(server, "data release db", 4, "synod stop");
    server.ok(&["stop", "db"]);
    server.ok(&["data", "release", "db"]);
    assert_eq!(start_db(server), 1);
}

#[test]
fn a_slot_waits_after_a_restore_has_undone_its_move() {
    let cluster = cluster_with_app();
    let server = cluster.node("s1");
    server.ok(&["stop", "db"]);
    server.ok(&["data", "move", "db", "--to", "s1"]);
    assert_eq!(start_db(server), 2);
    server.ok(&["snapshot", "save", "--with-key", "backup"]);
    server.ok(&["stop", "db"]);
    server.ok(&["data", "move", "db", "--to", "w1"]);
    assert_eq!(start_db(server), 3);

    server.ok(&["cluster", "leave", "--force"]);
    server.ok(&["snapshot", "restore", "backup"]);
    server.enter(&["cluster", "init"]).expect_stderr("had the data of notes/db slot 0");
    server.enter(&["cluster", "init", "--adopt-data"]).expect_code(0);
    server.wait_for("db", "the reason", |rows| {
        rows.iter().any(|row| row.to_string().contains("data move notes/db --slot 0 --to w1"))
    });
    server.ok(&["stop", "db"]);
    refuses(server, "data export db db.tar", 4, "was moved to node w1");
    wait_until("the worker is back", || {
        server.run(["data", "move", "db", "--to", "w1"]).stdout().contains("nothing was copied")
    });
    assert_eq!(start_db(server), 4);

    server.ok(&["stop", "db"]);
    server.ok(&["data", "release", "db"]);
    server.ok(&["node", "cordon", "w1"]);
    assert_eq!(start_db(server), 1);
}

#[test]
fn shared_and_linked_directories_stay_in_place() {
    let cluster = TestCluster::start(1, 1);
    let server = cluster.node("s1");
    let (shared, disk) = (cluster.node("w1").path("shared"), server.path("disk"));
    server.portable_manifest(&APP.replace(r#""db""#, &format!("'{}'", shared.display())));
    fs::write(server.path("dist/db.sh"), DB_SCRIPT).unwrap();
    server.ok(&["node", "cordon", "w1"]);
    assert_eq!(start_db(server), 1);
    server.ok(&["stop", "db"]);
    server.ok(&["data", "export", "db", "db.tar"]);

    fs::rename(&shared, &disk).unwrap();
    std::os::unix::fs::symlink(&disk, &shared).unwrap();
    refuses(server, "data import db db.tar", 4, "is a symbolic link");
    fs::remove_file(&shared).unwrap();

    fs::create_dir(&shared).unwrap();
    server.ok(&["data", "import", "db", "db.tar", "--to", "w1"]);
    assert!(shared.join("starts").exists());
    server.ok(&["down", "--all"]);
    server.ok(&["data", "release", "notes/db"]);
    assert!(shared.join("starts").exists());
}

#[test]
fn a_renamed_service_keeps_its_data() {
    let cluster = cluster_with_app();
    let server = cluster.node("s1");
    server.ok(&["node", "cordon", "w1"]);
    let manifest = server.path("app.toml");
    let original = fs::read_to_string(&manifest).unwrap();
    fs::write(&manifest, original.replace("service.db", "service.store")).unwrap();
    server.up(&manifest);
    let binding = json!({ "app": "notes", "service": "store", "slot": 0, "node": "w1" });
    assert_eq!(server.json(&["data", "ls"])["slots"], json!([binding]));

    server.ok(&["stop", "store"]);
    server.ok(&["data", "move", "store", "--to", "s1"]);
    fs::write(&manifest, original).unwrap();
    assert_eq!(start_db(server), 3);
}
