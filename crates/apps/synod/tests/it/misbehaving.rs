//! Tests the output for services that crash or flood their logs.

use crate::home::TestHome;

#[test]
fn crashing_service_is_never_ready() {
    let home = TestHome::new();
    let manifest = home.manifest(
        "brief.toml",
        "app = \"brief\"\n[service.a]\nrun = \"sh -c 'echo a last word; exit 3'\"\n\
         restart = { backoff = \"10ms..20ms\" }\n\
         [service.b]\nrun = \"sleep 1000\"\nneeds = [\"a\"]\n",
    );
    let output = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    output.expect_code(1);
    output.expect_stderr("a last word");
    output.expect_stderr("exited with code 3");
    assert!(home.instances(Some("b")).iter().all(|row| row["started_ms"].is_null()));
}

#[test]
fn failure_omits_logs_of_running_instances() {
    let home = TestHome::new();
    let run = "if [ $SYNOD_SLOT = 0 ]; then echo all is well; touch printed; exec sleep 1000; fi; \
               until [ -e printed ]; do :; done; echo a last word; exit 3";
    let manifest = home.manifest(
        "pair.toml",
        &format!(
            "app = \"pair\"\n[service.a]\nrun = [\"sh\", \"-c\", \"{run}\"]\ninstances = 2\n\
             health.ready = \"log:never\"\nrestart = {{ backoff = \"10ms..20ms\" }}\n"
        ),
    );
    let output = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    output.expect_code(1);
    output.expect_stderr("a last word");
    assert!(!output.stderr().contains("all is well"), "{}", output.stderr());
}

#[test]
fn logs_terminates_for_flooding_service() {
    let home = TestHome::new();
    let manifest =
        home.manifest("flood.toml", "app = \"flood\"\n[service.a]\nrun = \"yes a-line\"\n");
    home.up(&manifest);
    let output = home.run(["logs", "a", "--tail", "3"]);
    output.expect_code(0);
    assert_eq!(output.stdout().lines().filter(|line| line.ends_with("a-line")).count(), 3);
    home.run(["down", "flood"]).expect_code(0);
    home.expect_nothing_running();
}
