//! Tests updates of a running app.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::Value;

use crate::home::{TestHome, http_request};

fn app(env: &str) -> String {
    format!(
        "app = \"roll\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = {{ http = \"auto\" }}\n\
         instances = 2\nenv = {{ MARK = \"{env}\" }}\n\
         [service.b]\nrun = \"$TEST_SERVICE\"\nports = {{ http = \"auto\" }}\n"
    )
}

#[test]
fn rolling_update_is_minimal_and_loses_no_request() {
    let home = TestHome::new();
    let manifest = home.manifest("roll.toml", &app("one"));
    home.up(&manifest);
    let untouched = home.instance("b");
    let port = home.gateway_port();
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut responses = 0;
            while !stop.load(Ordering::Relaxed) {
                // The gateway does not retry a POST, so a request that an instance aborts fails the
                // test.
                let result = http_request("POST", port, "a.roll.localhost", "/slow/50");
                let (status, body) = result.expect("read response");
                assert_eq!(status, 200, "no request is lost in a rolling update: {body}");
                responses += 1;
            }
            responses
        });
        home.manifest("roll.toml", &app("two"));
        let plan = home.run(["up", manifest.to_str().expect("text"), "--plan"]);
        plan.expect_code(0);
        assert!(plan.stdout().contains('a') && plan.stdout().contains("env"), "{}", plan.stdout());
        home.up(&manifest);
        // The last old instance exits after the new ones are ready, and must not drop requests
        // either.
        home.wait_for("a", "the old instances to go", |rows| rows.len() == 2);
        stop.store(true, Ordering::Relaxed);
        assert!(load.join().expect("the load ran") > 0);
    });
    assert_eq!(home.get("a.roll.localhost", "/env/MARK"), (200, "two".into()));
    assert_eq!(home.instance("b"), untouched);
}

#[test]
fn old_version_serves_if_new_one_crashes_after_ready() {
    let home = TestHome::new();
    let write = |option: &str, mark: &str| {
        let text = format!(
            "app = \"brief\"\n[service.a]\nrun = \"$TEST_SERVICE {option}\"\nports.http = \"auto\"\n\
             env.MARK = \"{mark}\"\nrestart.backoff = \"1h\"\n"
        );
        home.manifest("brief.toml", &text)
    };
    let manifest = write("say=hello", "one");
    home.up(&manifest);
    let (old, _) = home.instance("a");
    write("exit-after=300", "two");
    // `up` may or may not observe the crash, so ignore its exit code.
    home.run(["up", manifest.to_str().expect("text"), "--detach", "--wait", "1s"]);
    home.wait_for("a", "the failure", |rows| {
        let is_back = |row: &Value| row["id"] == *old && row["state"] == "ready";
        rows.iter().any(is_back) && rows.iter().any(|row| row["failures"] == 1)
    });
    assert_eq!(home.get("a.brief.localhost", "/env/MARK"), (200, "one".into()));

    // The failure report must not include the old instance's output.
    write("exit=4", "three");
    let args = ["up", manifest.to_str().expect("text"), "--detach", "--wait", "1s"];
    let output = home.run_until_stderr(&args, &["exited with code 4"]);
    assert!(!output.stderr().contains("hello"), "{}", output.stderr());
}

#[test]
fn failed_update_reports_serving_instances() {
    let home = TestHome::new();
    let write = |option: &str| {
        let service = |name: &str, extra: &str| {
            let run = format!("run = \"$TEST_SERVICE {option}\"\nports.http = \"auto\"\n");
            format!("[service.{name}]\n{run}{extra}restart.backoff = \"1h\"\n")
        };
        let alone = service("alone", "data = \"files\"\n");
        home.manifest("app.toml", &format!("app = \"news\"\n{}{alone}", service("web", "")))
    };
    let manifest = write("");
    home.up(&manifest);
    let (web, _) = home.instance("web");
    write("exit=4");
    let args = ["up", manifest.to_str().expect("text"), "--detach", "--wait", "3s"];
    let serves = format!("; {web} is still serving");
    home.run_until_stderr(&args, &[serves.as_str(), "; no instance is running"]).expect_code(5);
    let ps = home.run(["ps"]).stdout();
    assert!(ps.contains("news/alone is failing and has no running instance"), "{ps}");
    assert!(!ps.contains("news/web is failing"), "{ps}");
    write("");
    home.up(&manifest);
}

#[test]
fn changed_task_stops_service_sharing_its_data() {
    let home = TestHome::new();
    let app = |mark: &str| {
        format!(
            "app = \"notes\"\n[service.init]\nkind = \"task\"\nrun = [\"sh\", \"-c\", \"echo {mark} \
             >> $SYNOD_DATA/marks\"]\ndata = \"db\"\n\
             [service.db]\nrun = \"sleep 1000\"\ndata = \"db\"\nneeds = [\"init\"]\n"
        )
    };
    let manifest = home.manifest("notes.toml", &app("one"));
    home.up(&manifest);
    let before = home.instance("db");
    home.manifest("notes.toml", &app("two"));
    home.up(&manifest);
    assert_ne!(home.instance("db"), before, "db was stopped for the task");
    let marks = fs::read_to_string(home.path("db/marks")).expect("the task wrote there");
    assert_eq!(marks, "one\ntwo\n");
}

#[test]
fn scaling_keeps_existing_instances() {
    let home = TestHome::new();
    let manifest = home.manifest("roll.toml", &app("one"));
    home.up(&manifest);
    let before: Vec<_> = home.instances(Some("a")).iter().map(|row| row["pid"].clone()).collect();
    home.manifest("roll.toml", &app("one").replace("instances = 2", "instances = 3"));
    home.up(&manifest);
    let after: Vec<_> = home.instances(Some("a")).iter().map(|row| row["pid"].clone()).collect();
    assert_eq!(after.len(), 3);
    assert!(before.iter().all(|pid| after.contains(pid)), "{before:?} {after:?}");
}

#[test]
fn stopped_service_stays_stopped_until_up() {
    let home = TestHome::new();
    let manifest = home.manifest("roll.toml", &app("one"));
    home.up(&manifest);
    home.run(["stop", "b"]).expect_code(0);
    home.wait_for("b", "all instances to exit", <[_]>::is_empty);
    assert_eq!(home.get("b.roll.localhost", "/").0, 503);
    let ps = home.run(["ps", "roll"]).stdout();
    assert!(ps.contains("roll/b is stopped"), "{ps}");
    home.up(&manifest);
    home.instance("b");
}

#[test]
fn renamed_app_warns_of_old_name() {
    let home = TestHome::new();
    let manifest = home.manifest("roll.toml", &app("one"));
    home.up(&manifest);
    home.manifest("roll.toml", &app("one").replace("\"roll\"", "\"stone\""));
    home.up(&manifest).expect_stderr("synod down roll");
}

#[test]
fn up_gives_up_on_crashing_version() {
    let home = TestHome::new();
    let write = |option: &str| {
        let text = format!(
            "app = \"bad\"\n[service.a]\nrun = \"$TEST_SERVICE {option}\"\nports.http = \"auto\"\n\
             restart.backoff = \"10ms..200ms\"\n"
        );
        home.manifest("app.toml", &text)
    };
    home.up(&write(""));
    let old = home.instance("a");
    write("exit=4");
    let output = home.run(["up", "--detach", "--wait", "30s"]);
    output.expect_code(1);
    output.expect_stderr("bad/a keeps failing");
    assert_eq!(home.instance("a"), old);
}

#[test]
fn new_dependency_adds_address_variable() {
    let home = TestHome::new();
    let web = "app = \"grown\"\n[service.web]\nrun = \"$TEST_SERVICE\"\nports.http = \"auto\"\n";
    home.up(&home.manifest("app.toml", web));
    let api = "needs = [\"api\"]\n[service.api]\nrun = \"$TEST_SERVICE\"\nports.http = \"auto\"\n";
    home.up(&home.manifest("app.toml", &format!("{web}{api}")));
    let (status, url) = home.get("web.grown.localhost", "/env/API_URL");
    assert!(status == 200 && url.starts_with("http://"), "{status} {url}");
}
