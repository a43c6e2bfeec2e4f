//! Tests a daemon that stores its apps in an external cluster.

use synod_base::ClusterId;
use synod_crypto::ClusterCa;

use crate::as_etcd::issue_certificate;
use crate::home::TestHome;
use crate::process_cluster::ProcessCluster;
use crate::secured_cluster::SecuredCluster;

const APP: &str = r#"
app = "guest"

[service.api]
run = "$TEST_SERVICE say=hello"
ports = { http = "auto" }
health.ready = "http:/healthz"
"#;

#[test]
fn daemon_fails_over_to_another_member() {
    // Declared first, so that it is dropped after the daemon that uses it.
    let mut cluster = ProcessCluster::new(3);
    let home = TestHome::new();
    let manifest = home.manifest("guest.toml", APP);
    let (manifest, store) = (manifest.to_str().expect("text"), cluster.store_url());
    home.run(["up", manifest, "--detach", "--store", &store]).expect_code(0);
    assert!(!home.data_dir().join("store").exists(), "the daemon has no store of its own");
    let (first, _) = home.instance("api");

    // The daemon tries the members in order, so it is connected to n1.
    cluster.kill("n1");
    home.run(["restart", "api"]).expect_code(0);
    home.wait_for("api", "a new instance is ready", |rows| {
        rows.iter().any(|row| row["ready"] == true && row["id"] != first.as_str())
    });

    let other = home.run(["up", manifest, "--detach", "--store", "own"]);
    other.expect_code(4);
    other.expect_stderr(&store);
    // Switching stores is also rejected while only the instances are running.
    home.run(["daemon", "stop"]).expect_code(0);
    home.run(["up", manifest, "--detach", "--store", "own"]).expect_code(4);
    home.run(["down", "guest"]).expect_code(0);
    home.expect_nothing_running();
    // The next daemon remembers the store.
    home.run(["up", manifest, "--plan"]).expect_code(0);
}

#[test]
fn unreachable_store_is_not_saved() {
    let home = TestHome::new();
    let manifest = home.manifest("guest.toml", APP);
    let manifest = manifest.to_str().expect("text");
    // Port 1 is closed.
    let output = home.run(["up", manifest, "--detach", "--store", "etcd://127.0.0.1:1"]);
    output.expect_code(5);
    output.expect_stderr("the store etcd://127.0.0.1:1 cannot be used");
    home.run(["up", manifest, "--detach"]).expect_code(0);
    assert!(home.data_dir().join("store").exists(), "the daemon has a store of its own");
}

#[tokio::test(flavor = "multi_thread")]
async fn uses_etcd_store_with_auth() {
    let secured = SecuredCluster::start();
    let password = secured.enable_auth().await;
    let home = TestHome::new();
    let manifest = home.manifest("guest.toml", APP);
    let manifest = manifest.to_str().expect("text");
    let (url, file) = (secured.tls_url(), &secured.pem_file);
    let tls_url = format!("{url}?cacert={file}&cert={file}&key={file}");
    let unauthorized = home.run(["up", manifest, "--detach", "--store", &tls_url]);
    unauthorized.expect_code(5);
    unauthorized.expect_stderr("permission denied");
    let store = format!("{tls_url}&user=root&password-file={password}");
    home.run(["up", manifest, "--detach", "--store", &store]).expect_code(0);
    // The gateway records its addresses in the store, which has no client sessions.
    let (status, body) = home.get("api.guest.localhost", "/");
    assert_eq!(status, 200, "{body}");
    for table in ["[config.limit]\nvalue = '1'", "[secret.db]\ngenerate = '16B'"] {
        home.manifest("guest.toml", &format!("{APP}\n{table}"));
        let refused = home.run(["up", manifest, "--detach"]);
        refused.expect_stderr("does not support configurations, secrets and releases");
    }
    for noun in ["config", "release", "secret"] {
        let refused = home.run([noun, "ls", "--app", "guest"]);
        refused.expect_stderr("does not support configurations, secrets and releases");
    }
    // The next daemon remembers the credentials.
    home.run(["daemon", "stop"]).expect_code(0);
    home.run(["down", "guest"]).expect_code(0);
    home.expect_nothing_running();
}

#[test]
fn uses_store_with_client_certificates() {
    let mut cluster = ProcessCluster::empty();
    let (address, file) = (cluster.address("n1"), cluster.path("pem"));
    let authority = ClusterCa::create(ClusterId::new(1)).expect("an authority");
    issue_certificate(&authority, 1, std::slice::from_ref(&address), &file);
    let file = file.to_str().expect("UTF-8 path");
    cluster.start("n1", &["--client-cert", file, "--client-key", file, "--client-ca", file]);
    let home = TestHome::new();
    let manifest = home.manifest("guest.toml", APP);
    // The store URL is saved with absolute paths, which may contain special characters.
    std::fs::create_dir(home.path("r&d")).expect("created");
    std::fs::copy(file, home.path("r&d/ca.pem")).expect("copied");
    let store = format!("synod://{address}:7979?cacert=r%26d/ca.pem&cert={file}&key={file}");
    let manifest = manifest.to_str().expect("text");
    home.run(["up", manifest, "--detach", "--store", &store]).expect_code(0);
    home.run(["down", "guest"]).expect_code(0);
    home.expect_nothing_running();
}
