//! Tests one Byzantine member among three honest ones. `cargo xtask liar` builds its binary and
//! sets `SYNOD_LIAR`.

use std::path::Path;
use std::{env, fs};

use serde_json::json;

use super::roster_cluster::RosterCluster;
use crate::skipped::skipped;

#[test]
fn tolerates_and_identifies_byzantine_member() {
    let Some(byzantine_binary) = env::var_os("SYNOD_LIAR") else {
        return skipped("SYNOD_LIAR is not set; see `cargo xtask liar`");
    };
    let mut pbft = RosterCluster::start_with_primary(Path::new(&byzantine_binary));
    pbft.run_ok("writer", "kv put price 42");
    pbft.cluster.eventually("all", "n1 is reported as a dissenter", || {
        let got = pbft.json("reader", "kv get price");
        assert_eq!(got["keys"][0]["value"], "42");
        assert!(!got["vouchers"].as_array().unwrap().contains(&json!("n1")), "{got}");
        (got["dissenters"] == json!(["n1"])).then_some(())
    });

    // n1 has proposed two batches for one sequence number, and is replaced as primary.
    let evidence = pbft.cluster.eventually("all", "there is evidence", || {
        let output = pbft.run("nobody", "evidence get n1");
        output.0.status.success().then(|| output.stdout())
    });
    fs::write(pbft.path("n1.json"), evidence).unwrap();
    pbft.cluster.eventually("all", "another primary", || {
        (pbft.json("nobody", "roster show")["primary"] == "n2").then_some(())
    });
    pbft.run_ok("writer", "kv put price 43");
    assert_eq!(pbft.run_ok("reader", "kv get price").stdout(), "43");

    ["n1", "n2", "n3", "n4"].into_iter().for_each(|name| pbft.cluster.kill(name));
    assert_eq!(pbft.json("nobody", "evidence verify n1.json")["member"], "n1");
}
