//! Tests two daemons that share one store.

use crate::home::TestHome;
use crate::process_cluster::ProcessCluster;

const APP: &str = r#"
app = "shop"

[service.db]
run = "$TEST_SERVICE"
ports.http = "auto"
data = "${daemon.dir}/db"
"#;

#[test]
fn moving_app_with_data_requires_force() {
    let cluster = ProcessCluster::new(1);
    let (first, second) = (TestHome::new(), TestHome::new());
    let (manifest, store) = (first.manifest("shop.toml", APP), cluster.store_url());
    let manifest = manifest.to_str().expect("text");
    let up = ["up", manifest, "--detach", "--store", &store];
    first.run(up).expect_code(0);

    for args in [&up[..], &["up", manifest, "--plan"]] {
        let refused = second.run(args);
        refused.expect_code(4);
        refused.expect_stderr("`synod up --force`");
    }
    assert!(!second.data_dir().join("db").exists());

    second.run(["up", manifest, "--detach", "--force"]).expect_code(0);
    assert!(second.data_dir().join("db").exists());
}
