//! Changing what runs.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::Value;

use crate::home::{Home, ask};

fn app(env: &str) -> String {
    format!(
        "app = \"roll\"\n[service.a]\nrun = \"$OBEDIENT\"\nports = {{ http = \"auto\" }}\n\
         instances = 2\nenv = {{ MARK = \"{env}\" }}\n\
         [service.b]\nrun = \"$OBEDIENT\"\nports = {{ http = \"auto\" }}\n"
    )
}

#[test]
fn a_change_touches_only_what_differs_and_loses_no_request() {
    let home = Home::new();
    let manifest = home.manifest("roll.toml", &app("one"));
    home.up(&manifest);
    let untouched = home.instance("b");
    let port = home.gateway_port();
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut answers = 0;
            while !over.load(Ordering::Relaxed) {
                // The gateway may not send this one again, so that no instance may break it off.
                let asked = ask("POST", port, "a.roll.localhost", "/slow/50");
                let (status, body) = asked.expect("an answer");
                assert_eq!(status, 200, "no request is lost in a rolling update: {body}");
                answers += 1;
            }
            answers
        });
        home.manifest("roll.toml", &app("two"));
        let plan = home.run(["up", manifest.to_str().expect("text"), "--plan"]);
        plan.expect_code(0);
        assert!(plan.stdout().contains('a') && plan.stdout().contains("env"), "{}", plan.stdout());
        home.up(&manifest);
        // The last of them ends after the new ones are ready, and must lose nothing either.
        home.wait_for("a", "the old instances to go", |rows| rows.len() == 2);
        over.store(true, Ordering::Relaxed);
        assert!(load.join().expect("the load ran") > 0);
    });
    assert_eq!(home.get("a.roll.localhost", "/env/MARK"), (200, "two".into()));
    assert_eq!(home.instance("b"), untouched);
}

#[test]
fn a_new_version_that_fails_right_after_it_was_ready_leaves_the_old_one_serving() {
    let home = Home::new();
    let write = |order: &str, mark: &str| {
        let text = format!(
            "app = \"brief\"\n[service.a]\nrun = \"$OBEDIENT {order}\"\nports.http = \"auto\"\n\
             env.MARK = \"{mark}\"\nrestart.backoff = \"1h\"\n"
        );
        home.manifest("brief.toml", &text)
    };
    let manifest = write("say=hello", "one");
    home.up(&manifest);
    let (old, _) = home.instance("a");
    write("exit-after=300", "two");
    // Whether it sees that end or not.
    home.run(["up", manifest.to_str().expect("text"), "--detach", "--wait", "1s"]);
    home.wait_for("a", "the failure", |rows| {
        let is_back = |row: &Value| row["id"] == *old && row["state"] == "ready";
        rows.iter().any(is_back) && rows.iter().any(|row| row["failures"] == 1)
    });
    assert_eq!(home.get("a.brief.localhost", "/env/MARK"), (200, "one".into()));

    // What the old one has printed is no reason.
    write("exit=4", "three");
    let args = ["up", manifest.to_str().expect("text"), "--detach", "--wait", "1s"];
    let ran = home.run_until_said(&args, &["exited with code 4"]);
    assert!(!ran.stderr().contains("hello"), "{}", ran.stderr());
}

#[test]
fn who_changed_it_hears_what_runs_while_the_new_version_fails() {
    let home = Home::new();
    let write = |option: &str| {
        let service = |name: &str, more: &str| {
            let run = format!("run = \"$OBEDIENT {option}\"\nports.http = \"auto\"\n");
            format!("[service.{name}]\n{run}{more}restart.backoff = \"1h\"\n")
        };
        let alone = service("alone", "data = \"files\"\n");
        home.manifest("app.toml", &format!("app = \"news\"\n{}{alone}", service("web", "")))
    };
    let manifest = write("");
    home.up(&manifest);
    let (web, _) = home.instance("web");
    write("exit=4");
    let args = ["up", manifest.to_str().expect("text"), "--detach", "--wait", "3s"];
    let serves = format!("; meanwhile {web} serves");
    home.run_until_said(&args, &[serves.as_str(), "; nothing of it runs meanwhile"]).expect_code(5);
    let ps = home.run(["ps"]).stdout();
    assert!(ps.contains("news/alone fails, and nothing of it runs"), "{ps}");
    assert!(!ps.contains("news/web fails"), "{ps}");
    write("");
    home.up(&manifest);
}

#[test]
fn a_changed_task_gets_the_directory_that_it_prepares() {
    let home = Home::new();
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
    assert_ne!(home.instance("db"), before, "it ended for the task");
    let marks = fs::read_to_string(home.path("db/marks")).expect("the task wrote there");
    assert_eq!(marks, "one\ntwo\n");
}

#[test]
fn scaling_restarts_nobody() {
    let home = Home::new();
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
fn a_stopped_service_stays_stopped_until_up() {
    let home = Home::new();
    let manifest = home.manifest("roll.toml", &app("one"));
    home.up(&manifest);
    home.run(["stop", "b"]).expect_code(0);
    home.wait_for("b", "nothing", <[_]>::is_empty);
    assert_eq!(home.get("b.roll.localhost", "/").0, 503);
    let ps = home.run(["ps", "roll"]).stdout();
    assert!(ps.contains("roll/b is stopped"), "{ps}");
    home.up(&manifest);
    home.instance("b");
}

#[test]
fn an_app_under_a_new_name_warns_of_the_old_one() {
    let home = Home::new();
    let manifest = home.manifest("roll.toml", &app("one"));
    home.up(&manifest);
    home.manifest("roll.toml", &app("one").replace("\"roll\"", "\"stone\""));
    home.up(&manifest).expect_stderr("synod down roll");
}

#[test]
fn up_gives_up_on_a_new_version_that_keeps_failing_beside_the_old_one() {
    let home = Home::new();
    let write = |option: &str| {
        let text = format!(
            "app = \"bad\"\n[service.a]\nrun = \"$OBEDIENT {option}\"\nports.http = \"auto\"\n\
             restart.backoff = \"10ms..200ms\"\n"
        );
        home.manifest("app.toml", &text)
    };
    home.up(&write(""));
    let old = home.instance("a");
    write("exit=4");
    let ran = home.run(["up", "--detach", "--wait", "30s"]);
    ran.expect_code(1);
    ran.expect_stderr("bad/a keeps failing");
    assert_eq!(home.instance("a"), old);
}

#[test]
fn a_service_that_gets_a_new_need_is_told_its_address() {
    let home = Home::new();
    let web = "app = \"grown\"\n[service.web]\nrun = \"$OBEDIENT\"\nports.http = \"auto\"\n";
    home.up(&home.manifest("app.toml", web));
    let api = "needs = [\"api\"]\n[service.api]\nrun = \"$OBEDIENT\"\nports.http = \"auto\"\n";
    home.up(&home.manifest("app.toml", &format!("{web}{api}")));
    let (status, url) = home.get("web.grown.localhost", "/env/API_URL");
    assert!(status == 200 && url.starts_with("http://"), "{status} {url}");
}
