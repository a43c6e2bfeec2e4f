//! A build that lies, among three honest ones. `cargo xtask liar` makes it and names it in `SYNOD_LIAR`.

use std::path::Path;
use std::{env, fs};

use serde_json::json;

use super::parties::Parties;
use crate::skipped::skipped;

#[test]
fn a_member_that_lies_is_outvoted_named_and_convicted() {
    let Some(liar) = env::var_os("SYNOD_LIAR") else {
        return skipped("no build that lies; see `cargo xtask liar`");
    };
    let mut parties = Parties::led_by(Path::new(&liar));
    parties.done("writer", "kv put price 42");
    parties.fleet.eventually("all", "the liar is named", || {
        let got = parties.json("reader", "kv get price");
        assert_eq!(got["keys"][0]["value"], "42");
        assert!(!got["vouchers"].as_array().unwrap().contains(&json!("n1")), "{got}");
        (got["dissenters"] == json!(["n1"])).then_some(())
    });

    // It has proposed two batches for one place, and is the primary no more.
    let evidence = parties.fleet.eventually("all", "there is evidence", || {
        let ran = parties.run("nobody", "evidence get n1");
        ran.0.status.success().then(|| ran.stdout())
    });
    fs::write(parties.path("n1.json"), evidence).unwrap();
    parties.fleet.eventually("all", "another primary", || {
        (parties.json("nobody", "roster show")["primary"] == "n2").then_some(())
    });
    parties.done("writer", "kv put price 43");
    assert_eq!(parties.done("reader", "kv get price").stdout(), "43");

    ["n1", "n2", "n3", "n4"].into_iter().for_each(|name| parties.fleet.kill(name));
    assert_eq!(parties.json("nobody", "evidence verify n1.json")["member"], "n1");
}
