//! The rights of nodes and users, and commands with `--context`.

mod client;
mod store;

use std::io::{self, ErrorKind};

use serde_json::Value;

pub(super) use self::store::readable_records;
use super::{TestCluster, TestNode, wait_until};
use crate::home::CliOutput;
use client::PortClient;

/// `web` runs on the worker `w1`, and `db` on the server.
const MANIFEST: &str = r#"
app = "shop"
secret.web.generate = "16B"
secret.db.generate = "16B"
config.web.file = "settings.toml"
config.db.file = "settings.toml"

[service.web]
artifact = "dist"
run = "./service"
ports.http = "auto"
place.require = "tier=web"
env = { PLAIN = "hunter2", KEY = "${secret.web}", MODE = "${config.web.mode}" }

[service.db]
artifact = "dist"
run = "./service"
ports.http = "auto"
place.require = "gateway=true"
env = { PLAIN = "hunter2", KEY = "${secret.db}", MODE = "${config.db.mode}" }
"#;

/// A request, and the callers that may send it.
const RIGHTS: &[(&str, &str)] = &[
    ("POST /v1/join", "anonymous worker server viewer operator admin"),
    ("GET /v1/worker/secrets/shop/web/1", "worker"),
    ("GET /v1/worker/secrets/shop/web/2", ""),
    ("GET /v1/worker/secrets/shop/db/1", "server"),
    ("GET /v1/worker/configs/shop/web/1", "worker"),
    ("GET /v1/worker/configs/shop/db/1", "server"),
    ("GET /v1/worker/env/shop/web/{web}", "worker"),
    ("GET /v1/worker/env/shop/db/{db}", "server"),
    ("GET /v1/worker/gateway-credentials", "server"),
    ("GET /v1/local/facts", "server"),
    ("GET /v1/apps/shop", "server viewer operator admin"),
    ("GET /v1/apps/shop/logs", "server viewer operator admin"),
    ("GET /v1/apps/shop/secrets", "server viewer operator admin"),
    ("GET /v1/nodes", "server viewer operator admin"),
    ("GET /metrics", "server viewer operator admin"),
    ("GET /v1/apps/shop/keys", "server operator admin"),
    ("POST /v1/apply", "server operator admin"),
    ("POST /v1/apps/other/rollback", "server operator admin"),
    ("POST /v1/apps/other/secrets/db", "server operator admin"),
    ("DELETE /v1/apps/other", "server operator admin"),
    ("PUT /v1/blobs/other", "server operator admin"),
    ("POST /v1/view/exec/other", "server operator admin"),
    ("POST /v1/view/variables/other", "server operator admin"),
    ("POST /v1/join-tokens", "server admin"),
    ("POST /v1/nodes/other", "server admin"),
    ("DELETE /v1/nodes/other", "server admin"),
    ("POST /v1/access-tokens", "server admin"),
    ("POST /v1/members", "server admin"),
    ("GET /v1/root-key", "server admin"),
    ("GET /v1/snapshot", "server admin"),
];

fn deploy(cluster: &TestCluster) {
    let server = cluster.node("s1");
    server.ok(&["node", "label", "w1", "tier=web"]);
    server.manifest("settings.toml", "mode = 'fast'");
    server.up(&server.portable_manifest(MANIFEST));
}

#[test]
fn each_caller_has_exactly_its_routes() {
    let cluster = TestCluster::start(1, 2);
    let [s1, w1, w2] = ["s1", "w1", "w2"].map(|name| cluster.node(name));
    deploy(&cluster);
    let on_worker = |caller| PortClient::for_worker(w1, caller).open("GET /v1/local/facts").0;
    assert_eq!([s1, w2].map(on_worker), [200, 403]);

    let [viewer, operator, admin] =
        ["viewer", "operator", "admin"].map(|role| PortClient::user(s1, role));
    let removed = PortClient::node(s1, w2, "node.pem");
    s1.ok(&["node", "remove", "w2", "--force"]);
    wait_until("w2 is refused", || removed.open("POST /v1/join").0 == 403);
    let callers = [
        ("anonymous", &PortClient::anonymous(s1)),
        ("tunnel", &PortClient::node(s1, s1, "tunnel.pem")),
        ("removed", &removed),
        ("worker", &PortClient::node(s1, w1, "node.pem")),
        ("server", &PortClient::node(s1, s1, "node.pem")),
        ("viewer", &viewer),
        ("operator", &operator),
        ("admin", &admin),
    ];
    let [web, db] = ["web", "db"].map(|service| s1.instances(Some(service)).remove(0));
    let version = |instance: &Value| instance["version"].as_str().unwrap().to_owned();
    for (request, allowed) in RIGHTS {
        let request = request.replace("{web}", &version(&web)).replace("{db}", &version(&db));
        for (name, client) in callers {
            let expected: &[u16] = match allowed.split(' ').any(|allowed| allowed == name) {
                true if request.starts_with("GET") => &[200],
                // The handler may miss the body or the object.
                true => &[200, 400, 404, 415, 422],
                false if name == "anonymous" => &[401],
                false => &[403],
            };
            let (status, _) = client.open(&request);
            assert!(expected.contains(&status), "{request} as {name}: {status}");
        }
    }

    s1.up(&s1.portable_manifest(&MANIFEST.replace("hunter2", "hunter22")));
    assert!(operator.get("/v1/apps/shop/manifest").contains("hunter2"));
    for path in ["", "/manifest", "/releases", "/releases/1", "/releases/2/diff"] {
        assert!(!viewer.get(&format!("/v1/apps/shop{path}")).contains("hunter2"), "{path}");
    }

    let (status, mut stream) = viewer.open("GET /v1/apps/shop/watch");
    assert_eq!(status, 200);
    s1.ok(&["access", "remove", "viewer"]);
    assert_eq!(viewer.open("GET /v1/apps").0, 401);
    let end = io::copy(&mut stream, &mut io::sink()).unwrap_err();
    assert_eq!(end.kind(), ErrorKind::UnexpectedEof);
}

#[test]
fn context_follows_the_servers_and_starts_no_daemon() {
    let (mut cluster, laptop) = (TestCluster::start(1, 0), TestNode::new("laptop"));
    let add = |args: &[&str]| cluster.node("s1").ok(&[&["access", "add"], args].concat());
    let ada = add(&["ada", "--role", "operator"]);
    let viewer = add(&["ci", "--role", "viewer"]);
    let expired = add(&["old", "--role", "admin", "--ttl", "0s"]);
    cluster.add_server();
    cluster.add_server();
    let run = |line: &str| laptop.run(line.split(' '));
    let with_token = |token: &str, line: &str| {
        let mut command = laptop.command(line.split(' '));
        CliOutput(command.env("SYNOD_ACCESS_TOKEN", token).output().unwrap())
    };

    laptop.run(["login", &expired]).expect_code(6);
    assert_eq!(laptop.json(&["login", &ada, "--name", "prod"])["role"], "operator");
    laptop.portable_manifest(
        "app = 'shop'\n[service.web]\nartifact = 'dist'\nrun = './service'\nports.http = 'auto'",
    );
    run("--context prod up --detach").expect_code(0);
    with_token(&viewer, "restart web").expect_code(6);
    with_token("", "up --detach").expect_code(2);
    run("--context prod access ls").expect_stderr("needs the role admin");
    run("--context prod daemon stop").expect_code(2);

    // The tokens name only this server.
    cluster.node("s1").power_off();
    wait_until("another server lists ada's release", || {
        with_token(&viewer, "release ls --output json").stdout().contains(r#""author": "ada""#)
    });

    run("logout prod").expect_code(0);
    run("--context prod ps").expect_code(3);
    laptop.expect_nothing_running();
}
