//! Tests services that are not restarted, and what commands report about them.

use std::fs;

use crate::home::TestHome;

const APP: &str = r#"
app = "shop"

[service.migrate]
run = ["sh", "-c", "echo >> $SYNOD_APP.runs; test -e $SYNOD_APP.fixed"]
restart.when = "never"

[service.web]
run = ["sh", "-c", "exec $TEST_SERVICE"]
ports.http = "auto"
needs = ["migrate:done"]
"#;

#[test]
fn service_runs_again_only_on_request() {
    let home = TestHome::new();
    let manifest = home.manifest("app.toml", APP);
    let runs = || fs::read(home.path("shop.runs")).unwrap().len();
    let state = || home.instances(Some("migrate")).remove(0)["state"].take();
    let failed = home.run(["up", "--detach", manifest.to_str().unwrap()]);
    failed.expect_code(1);
    failed.expect_stderr("is not restarted");
    assert_eq!((state(), runs()), ("failed".into(), 1));

    fs::write(home.path("shop.fixed"), "").unwrap();
    for _ in 0..2 {
        home.up(&manifest);
        assert_eq!((state(), runs()), ("done".into(), 2));
    }
    home.run(["restart", "migrate"]).expect_code(0);
    assert_eq!(runs(), 3);
}

#[test]
fn why_names_the_variable_that_overrides_an_env_file() {
    let home = TestHome::new();
    let text = r#"
        app = "shop"
        [service.server]
        run = ["sh", "-c", "exec python3 -m http.server --bind 127.0.0.1 $SERVER_PORT"]
        env_file = "server.env"
        ports.http = "auto"
        restart.when = "never"
    "#;
    fs::write(home.path("server.env"), "SERVER_PORT=0\n").unwrap();
    home.run(["up", "--detach", home.manifest("app.toml", text).to_str().unwrap()]).expect_code(1);
    let report = home.run(["why", "server"]).stdout();
    assert!(report.contains("env.SERVER_PORT"), "{report}");
}
