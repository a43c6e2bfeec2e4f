//! Tests that commands return only when their work is complete, or report why it is not.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use crate::home::TestHome;

/// After SIGTERM, the service exits only once the file `end` exists.
const SLOW_STOP_APP: &str = r#"
app = "slow"
[service.db]
run = ["sh", "-c", "trap 'while [ ! -e end ]; do sleep 0.05; done; exit 0' TERM; echo trapped; while :; do sleep 0.05; done"]
health.ready = "log:trapped"
stop.grace = "10m"
"#;

/// Starts the app, and spawns a `synod stop` that blocks on it.
fn spawn_blocked_stop(home: &TestHome) -> Child {
    home.up(&home.manifest("slow.toml", SLOW_STOP_APP));
    let stop = home.command(["stop", "db"]).stderr(Stdio::piped()).spawn().expect("run command");
    home.wait_for("db", "the stopping state", |rows| {
        rows.iter().any(|row| row["state"] == "stopping")
    });
    stop
}

#[test]
fn stop_waits_for_exit() {
    let home = TestHome::new();
    let mut stop = spawn_blocked_stop(&home);
    assert_eq!(stop.try_wait().expect("poll child"), None);
    let output = home.run(["stop", "db", "--wait", "10ms"]);
    output.expect_code(5);
    output.expect_stderr("db has not stopped after 10ms");
    output.expect_stderr("the operation continues");
    home.run(["stop", "db", "--no-wait"]).expect_code(0);
    home.run_until_stderr(&["down", "--wait", "10ms"], &["slow is not down after 10ms"])
        .expect_code(5);
    fs::write(home.path("end"), "").expect("write file");
    assert_eq!(stop.wait().expect("wait for exit").code(), Some(0));
    // The daemon exits with its last app, even though `down` did not wait.
    home.expect_nothing_running();
}

/// The worker needs the database during its shutdown.
#[test]
fn stops_dependents_first() {
    let home = TestHome::new();
    let service = |name: &str, on_term: &str| {
        let run = format!(
            "trap '{on_term}; echo {name} >> order; exit 0' TERM; echo trapped; \
             while :; do sleep 0.05; done"
        );
        format!(
            "[service.{name}]\nrun = [\"sh\", \"-c\", \"{run}\"]\nhealth.ready = \"log:trapped\"\n"
        )
    };
    let worker = service("worker", "while [ ! -e end ]; do sleep 0.05; done");
    let text = format!("app = \"last\"\n{}{worker}needs = [\"db\"]\n", service("db", ":"));
    home.up(&home.manifest("last.toml", &text));
    let mut stop = home.command(["stop", "db", "worker"]).spawn().expect("run command");
    home.wait_for("worker", "the stopping state", |rows| {
        rows.iter().any(|row| row["state"] == "stopping")
    });
    fs::write(home.path("end"), "").expect("write file");
    assert_eq!(stop.wait().expect("wait for exit").code(), Some(0));
    assert_eq!(fs::read_to_string(home.path("order")).expect("both wrote"), "worker\ndb\n");
}

#[test]
fn restart_waits_until_old_instance_is_gone() {
    let home = TestHome::new();
    home.up(&home.manifest("slow.toml", SLOW_STOP_APP));
    fs::write(home.path("end"), "").expect("write file");
    let (old, _) = home.instance("db");
    home.run(["restart", "db"]).expect_code(0);
    let rows = home.instances(Some("db"));
    assert!(rows.len() == 1 && rows[0]["ready"] == true && rows[0]["id"] != *old, "{rows:#?}");
    home.run(["stop", "db"]).expect_code(0);
    assert!(home.run(["ps"]).stdout().contains("slow/db is stopped"));
}

/// Reads the command's stderr until a line contains `needle`.
fn read_until(command: &mut Child, needle: &str) {
    let mut stderr = BufReader::new(command.stderr.as_mut().expect("stderr is piped")).lines();
    let found = stderr.by_ref().map_while(Result::ok).any(|line| line.contains(needle));
    assert!(found, "{needle:?} was not printed");
}

#[test]
fn explains_long_wait() {
    let home = TestHome::new();
    let mut stop = spawn_blocked_stop(&home);
    read_until(&mut stop, "  db: ");
    let manifest_with_data = "app = \"NAME\"\n[service.a]\nrun = \"sleep 1000\"\ndata = \"data\"\n";
    home.up(&home.manifest("first.toml", &manifest_with_data.replace("NAME", "first")));
    let second = home.manifest("second.toml", &manifest_with_data.replace("NAME", "second"));
    let up = ["up", second.to_str().expect("text"), "--detach"];
    let mut up = home.command(up).stderr(Stdio::piped()).spawn().expect("run command");
    read_until(&mut up, "which service a of app first");
    home.run(["down", "first"]).expect_code(0);
    assert_eq!(up.wait().expect("wait for exit").code(), Some(0));
    fs::write(home.path("end"), "").expect("write file");
    assert_eq!(stop.wait().expect("wait for exit").code(), Some(0));
}

#[test]
fn service_name_prefers_app_in_current_directory() {
    let home = TestHome::new();
    let app = |name: &str| format!("app = \"{name}\"\n[service.a]\nrun = \"sleep 1000\"\n");
    home.up(&home.manifest("other.toml", &app("other")));
    home.up(&home.manifest("app.toml", &app("own")));
    home.run(["logs", "a"]).expect_code(0);
    home.run(["stop", "a"]).expect_code(0);
    let remaining = home.instances(Some("a"));
    assert!(remaining.len() == 1 && remaining[0]["app"] == "other", "{remaining:#?}");
}

#[test]
fn stop_reports_conflicting_restart() {
    let home = TestHome::new();
    let stop = spawn_blocked_stop(&home);
    home.run(["restart", "db", "--no-wait"]).expect_code(0);
    let stop = stop.wait_with_output().expect("wait for exit");
    let stderr = String::from_utf8_lossy(&stop.stderr);
    assert_eq!(stop.status.code(), Some(4), "{stderr}");
    assert!(stderr.contains("slow/db was started again by another command"), "{stderr}");
    fs::write(home.path("end"), "").expect("write file");
}

/// `a` sorts first and has failed permanently. `b` never becomes ready, however long it takes to
/// fail.
const TWO_FAILURES_APP: &str = r#"
app = "bad"
[service.a]
kind = "task"
run = "false"
restart.tries = 1
[service.b]
run = "false"
health.ready = "log:never"
restart.backoff = "10ms"
"#;

#[test]
fn restart_reports_failure_of_requested_service() {
    let home = TestHome::new();
    home.manifest("app.toml", TWO_FAILURES_APP);
    home.run(["up", "app.toml", "--detach"]).expect_code(1);
    home.wait_for("a", "its failure", |rows| rows.iter().any(|row| row["failures"] == 1));
    let output = home.run(["restart", "b"]);
    output.expect_code(1);
    output.expect_stderr("bad/b keeps failing");
}

/// `a` fails once. `b` fails repeatedly, but only after `up` has reported `a` in its stderr file.
const SEQUENTIAL_FAILURES_APP: &str = r#"
app = "bad"
[service.a]
run = ["sh", "-c", "echo no licence; exit 1"]
health.ready = "log:never"
restart.backoff = "1h"
[service.b]
run = ["sh", "-c", "until grep -q 'lines of bad/a' up.log; do sleep 0.05; done; echo no licence; exit 1"]
health.ready = "log:never"
restart.backoff = "10ms"
"#;

#[test]
fn prints_each_failure_once() {
    let home = TestHome::new();
    home.manifest("app.toml", SEQUENTIAL_FAILURES_APP);
    let stderr = fs::File::create(home.path("up.log")).expect("write file");
    let up =
        home.command(["up", "app.toml", "--detach"]).stderr(stderr).status().expect("run command");
    let stderr = fs::read_to_string(home.path("up.log")).expect("read stderr");
    assert_eq!(up.code(), Some(1), "{stderr}");
    assert!(stderr.contains("then run `synod up` again"), "{stderr}");
    assert_eq!(stderr.matches("no licence").count(), 2, "{stderr}");
}

#[test]
fn reports_task_failure_immediately() {
    let home = TestHome::new();
    let task = "[service.init]\nkind = \"task\"\nrun = ['sh', '-c', 'echo no table; exit 1']\n\
                restart.backoff = \"1h\"\n";
    let manifest = home.manifest("app.toml", &format!("app = \"bad\"\n{task}"));
    let args = ["up", manifest.to_str().expect("text"), "--detach", "--wait", "2s"];
    let failed = "bad/init has failed; retrying for up to 2s";
    let up = home.run_until_stderr(&args, &["no table", failed]);
    up.expect_code(5);
    up.expect_stderr("`synod down` stops the app");
}

#[test]
fn restart_gives_up_on_failing_dependency() {
    let home = TestHome::new();
    let task =
        "[service.init]\nkind = \"task\"\nrun = \"test -e fine\"\nrestart.backoff = \"10ms\"\n";
    let service = "[service.db]\nrun = \"sleep 1000\"\nneeds = [\"init\"]\n";
    fs::write(home.path("fine"), "").expect("write file");
    home.up(&home.manifest("app.toml", &format!("app = \"bad\"\n{task}{service}")));
    fs::remove_file(home.path("fine")).expect("remove file");
    home.run(["restart", "init", "--no-wait"]).expect_code(0);
    home.wait_for("init", "its failures", |rows| {
        rows.iter().any(|row| row["failures"].as_u64() > Some(3))
    });
    let output = home.run(["restart", "db"]);
    output.expect_code(1);
    output.expect_stderr("bad/init keeps failing");
}

/// Emits escape sequences that set the title and clear the screen, in its log and its probe
/// response.
const ESCAPE_SEQUENCES_APP: &str = r#"
app = "escapes"
[service.web]
run = ["python3", "-u", "-c", '''
import http.server, os
print("\033]0;title\007\033[2J\033[31mred")
class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(503)
        self.end_headers()
        self.wfile.write(b"\033]0;title\007\033[2Jwhy")
    def log_message(self, *args):
        pass
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Answer).serve_forever()
''']
ports.http = "auto"
health.ready = "http:/"
"#;

#[test]
fn escapes_terminal_control_sequences() {
    let home = TestHome::new();
    let manifest = home.manifest("app.toml", ESCAPE_SEQUENCES_APP);
    let manifest = manifest.to_str().expect("text");
    home.run(["up", manifest, "--detach", "--wait", "10ms"]).expect_code(5);
    home.wait_for("web", "the probe response", |rows| {
        rows.iter().any(|row| row["reason"].as_str().is_some_and(|reason| reason.ends_with("why")))
    });
    let pty = "import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) >> 8)";
    for (args, expected) in [(["ps"].as_slice(), "why"), (&["logs"], "\x1b[31mred")] {
        let mut command = Command::new("python3");
        command.args(["-c", pty, env!("CARGO_BIN_EXE_synod")]).args(args);
        command.env("SYNOD_DATA_DIR", home.data_dir()).env_remove("NO_COLOR");
        let output =
            command.current_dir(home.path("")).stdin(Stdio::null()).output().expect("run command");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains(expected) && text.contains("\\u{1b}]0;title"), "{args:?}: {text:?}");
        assert!(!text.contains("\x1b]") && !text.contains("\x1b[2J"), "{args:?}: {text:?}");
    }
}
