//! Logs, counters, diagnoses, commands and the console across nodes.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Child;

use super::{TestCluster, TestNode, wait_until};
use crate::home::{CliOutput, TestHome, kill};

const MANIFEST: &str = r#"
app = "shop"

[service.near]
artifact = "dist"
run = ["sh", "-c", "echo first; exec ./service"]
ports.http = "auto"
place.require = "gateway=true"

[service.far]
artifact = "dist"
run = ["sh", "-c", "echo second >> $LINES_FILE; tail -f $LINES_FILE & exec ./service"]
ports.http = "auto"
needs = ["near"]
data = "state"
env = { LINES_FILE = "@LINES@", COLOUR = "red" }
place.require = "tier=far"
"#;

/// Runs `near` on `s1`, and `far` on `w1`. `far` prints what is appended to the file `lines` of `w1`.
fn start_app() -> TestCluster {
    let cluster = TestCluster::start(1, 1);
    let (server, lines) = (cluster.node("s1"), cluster.node("w1").path("lines"));
    server.ok(&["node", "label", "w1", "tier=far"]);
    let manifest = MANIFEST.replace("@LINES@", lines.to_str().unwrap());
    server.up(&server.portable_manifest(&manifest)).expect_code(0);
    cluster
}

/// A machine outside the cluster.
struct Laptop {
    home: TestHome,
    token: String,
}

struct BackgroundCommand {
    child: Child,
    output: PathBuf,
}

impl Laptop {
    fn new(server: &TestNode, role: &str) -> Self {
        Self { home: TestHome::new(), token: server.ok(&["access", "add", role, "--role", role]) }
    }

    fn run(&self, args: &[&str]) -> CliOutput {
        CliOutput(self.home.command(args).env("SYNOD_ACCESS_TOKEN", &self.token).output().unwrap())
    }

    fn spawn(&self, args: &[&str], input: &[u8]) -> BackgroundCommand {
        let [stdin, output] = ["stdin", args[0]].map(|name| self.home.path(name));
        fs::write(&stdin, input).unwrap();
        let (file, mut command) = (File::create(&output).unwrap(), self.home.command(args));
        command.env("SYNOD_ACCESS_TOKEN", &self.token).stdin(File::open(stdin).unwrap());
        let child = command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        BackgroundCommand { child, output }
    }
}

impl BackgroundCommand {
    #[track_caller]
    fn wait_for(&self, needle: &str) -> String {
        let read = || fs::read_to_string(&self.output).unwrap();
        wait_until(&format!("the command prints {needle:?}"), || read().contains(needle));
        read()
    }
}

impl Drop for BackgroundCommand {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
fn assert_contains(text: &str, needle: &str) {
    assert!(text.contains(needle), "{needle:?} is not in:\n{text}");
}

#[test]
fn commands_cover_all_nodes_and_name_a_silent_one() {
    let cluster = start_app();
    let (viewer, worker) = (Laptop::new(cluster.node("s1"), "viewer"), cluster.node("w1"));
    let table = viewer.run(&["ps"]).stdout();
    let nodes: Vec<_> = table.lines().take(3).filter_map(|line| line.rsplit(' ').next()).collect();
    assert_eq!(nodes, ["NODE", "w1", "s1"]);
    let follow = viewer.spawn(&["logs", "--app", "shop", "--follow"], b"");
    assert_contains(follow.wait_for("second").split("second").next().unwrap(), "first");
    let top = cluster.node("s1").json(&["top"]);
    assert!(top["services"][0]["memory_bytes"].as_u64() > Some(0), "{top}");

    let daemon = worker.daemon_pid();
    kill(daemon, "STOP");
    follow.wait_for("node w1 did not respond");
    writeln!(File::options().append(true).open(worker.path("lines")).unwrap(), "third").unwrap();
    let logs = viewer.run(&["logs", "--app", "shop"]);
    logs.expect_code(0);
    logs.expect_stderr("node w1 did not respond");
    assert_contains(&logs.stdout(), "first");
    viewer.run(&["top"]).expect_stderr("node w1 did not respond");
    viewer.run(&["doctor"]).expect_code(1);
    wait_until("why names the data", || {
        viewer.run(&["why", "far"]).stdout().contains("w1 is not responding, and has its data")
    });
    assert_contains(&viewer.run(&["why"]).stdout(), "node w1 is lost");

    kill(daemon, "CONT");
    assert_eq!(follow.wait_for("third").matches("second").count(), 1);
}

#[test]
fn exec_forwards_streams_signals_and_exit_code() {
    let cluster = start_app();
    let operator = Laptop::new(cluster.node("s1"), "operator");
    let output = operator.run(&["exec", "far", "sh", "-c", "echo $COLOUR; echo oh >&2; exit 9"]);
    output.expect_code(9);
    assert_eq!([output.stdout(), output.stderr()], ["red\n", "oh\n"]);
    operator.run(&["exec", "near", "no-such-program"]).expect_code(127);
    assert_contains(&operator.run(&["env", "far"]).stdout(), "export COLOUR=");

    let input = vec![0xff; 8 << 20];
    let mut copy = operator.spawn(&["exec", "far", "cat"], &input);
    assert!(copy.child.wait().unwrap().success() && fs::read(&copy.output).unwrap() == input);

    // Unread input delays neither a signal nor the clean-up after a disconnect.
    let idle = ["exec", "far", "sh", "-c", "echo $$; exec sleep 600"];
    for (signal, code) in [("TERM", Some(143)), ("KILL", None)] {
        let mut command = operator.spawn(&idle, &input);
        let process = PathBuf::from("/proc").join(command.wait_for("\n").trim()).join("cwd");
        kill(command.child.id(), signal);
        assert_eq!(command.child.wait().unwrap().code(), code);
        wait_until("the command ends", || !process.exists());
    }

    let viewer = Laptop::new(cluster.node("s1"), "viewer");
    viewer.run(&["exec", "far", "true"]).expect_stderr("needs the role operator");
    viewer.run(&["env", "far"]).expect_stderr("needs the role operator");
}

/// Sends a request as a page of the console would, and returns the whole response.
fn browse(host: &str, request_line: &str, cookie: &str) -> String {
    let port: u16 = host.rsplit(':').next().unwrap().parse().unwrap();
    let (mut stream, mut response) =
        (TcpStream::connect(("127.0.0.1", port)).unwrap(), String::new());
    let headers = format!("host: {host}\r\norigin: http://{host}\r\ncookie: {cookie}\r\n");
    write!(stream, "{request_line} HTTP/1.1\r\n{headers}connection: close\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn relayed_console_has_the_role_of_the_token() {
    let cluster = start_app();
    for (role, outcome) in [("viewer", "HTTP/1.1 403"), ("operator", "You restarted near")] {
        let laptop = Laptop::new(cluster.node("s1"), role);
        let console = laptop.spawn(&["console"], b"");
        let output = console.wait_for("Ctrl-C");
        let link = output.lines().find_map(|line| line.strip_prefix("http://")).unwrap();
        let (host, query) = link.split_once('/').unwrap();
        assert_contains(&browse(host, "GET /nodes", ""), "HTTP/1.1 401");
        for path in ["/assets/", "/assets/a/b", "/assets/../nodes", "/assets//"] {
            assert!(!browse(host, &format!("GET {path}"), "").contains("shop"), "{path}");
        }
        let redirect = browse(host, &format!("GET /{query}"), "");
        let cookie = redirect.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
        for (request, expected) in [
            ("GET /assets/console.css", "HTTP/1.1 200"),
            ("GET /nodes", "shop/far slot 0"),
            ("GET /changes", "node w1 joined as a worker"),
            ("POST /do/restart?app=shop&service=near", outcome),
        ] {
            assert_contains(&browse(host, request, cookie), expected);
        }
        cluster.node("s1").ok(&["access", "remove", role]);
        wait_until("the token is refused", || {
            browse(host, "GET /nodes", cookie).starts_with("HTTP/1.1 401")
        });
    }
}

#[test]
fn remote_doctor_reaches_all_members_and_ports() {
    let cluster = TestCluster::start(2, 0);
    let report = Laptop::new(cluster.node("s1"), "viewer").run(&["doctor"]).stdout();
    assert_contains(&report, "2 of 2 voters respond");
    assert_contains(&report, "the nodes that respond reach each other");
    assert!(!report.contains("synod server --join"), "{report}");
}
