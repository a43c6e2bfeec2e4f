//! Tests that traffic continues while the gateway or the daemon crashes or is upgraded.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use crate::home::{TestHome, WAIT_TIMEOUT, get, kill};
use crate::stale_copies::copy_dir;

/// An echo server for HTTP, upgraded connections and plain TCP.
pub(crate) const ECHO_SCRIPT: &str = r#"
import os, socketserver, sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Http(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_): pass
    def do_POST(self):
        self.answer(self.rfile.read(int(self.headers["content-length"])))
    def do_GET(self):
        if self.headers.get("upgrade"):
            self.send_response(101)
            self.send_header("connection", "upgrade")
            self.send_header("upgrade", "websocket")
            self.end_headers()
            while byte := self.connection.recv(1): self.connection.sendall(byte)
            self.close_connection = True
        else:
            self.answer(b"here")
    def answer(self, body):
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

class Tcp(socketserver.BaseRequestHandler):
    def handle(self):
        while byte := self.request.recv(1): self.request.sendall(byte)

class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True

at = ("127.0.0.1", int(os.environ["PORT"]))
(ThreadingHTTPServer(at, Http) if sys.argv[1] == "http" else Server(at, Tcp)).serve_forever()
"#;

const MANIFEST: &str = r#"
app = "talk"

[service.echo]
run = "python3 echo.py http"
ports = { http = "auto" }

[service.database]
run = "python3 echo.py tcp"
ports = { tcp = { port = "auto", proto = "tcp" } }
"#;

const HOST: &str = "echo.talk.localhost";

fn start_echo_app() -> TestHome {
    let home = TestHome::new();
    fs::write(home.path("echo.py"), ECHO_SCRIPT).expect("a script");
    home.up(&home.manifest("talk.toml", MANIFEST));
    home
}

/// Returns the pids of the running gateways, oldest first.
pub(crate) fn gateway_pids(home: &TestHome) -> Vec<u32> {
    let is_gateway = |pid: &u32| {
        let command = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&command).contains("\0proxy\0--control\0")
    };
    home.processes().into_iter().filter(is_gateway).collect()
}

#[track_caller]
fn expect_echo(stream: &mut TcpStream) {
    stream.write_all(b"x").expect("write to socket");
    let mut byte = [0];
    stream.read_exact(&mut byte).expect("read response");
    assert_eq!(&byte, b"x");
}

pub(crate) fn connect(port: u16, initial_data: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("connect");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
    stream.write_all(initial_data.as_bytes()).expect("write to socket");
    stream
}

fn connect_websocket(port: u16) -> TcpStream {
    let head = format!(
        "GET / HTTP/1.1\r\nhost: {HOST}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n"
    );
    let mut stream = connect(port, &head);
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("read response");
        response.push(byte[0]);
    }
    assert!(response.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&response));
    stream
}

/// Returns the gateway's port for the database, from the service's environment.
fn database_port(home: &TestHome) -> u16 {
    let output = home.run(["env", "database"]);
    output.expect_code(0);
    let variables = output.stdout();
    let (_, port) = variables.split_once("DATABASE_PORT='").expect("DATABASE_PORT is set");
    port.split('\'').next().and_then(|port| port.parse().ok()).expect("a port")
}

pub(crate) fn wait_for(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting for {description}");
        thread::yield_now();
    }
}

#[test]
fn connections_survive_daemon_crash_and_upgrade() {
    let home = start_echo_app();
    let port = home.gateway_port();
    let mut socket = connect_websocket(port);
    let mut database = connect(database_port(&home), "");
    let upload = format!(
        "POST / HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\ncontent-length: 4\r\n\r\nab"
    );
    let mut upload = connect(port, &upload);
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let stop_guard = StopClientsGuard(&stop);
        let callers: Vec<_> = (0..4)
            .map(|_| {
                scope.spawn(|| {
                    let mut responses = 0;
                    while !stop.load(Ordering::Relaxed) {
                        let (status, body) = get(port, HOST, "/").expect("request succeeds");
                        assert_eq!((status, &*body), (200, "here"));
                        responses += 1;
                    }
                    responses
                })
            })
            .collect();

        let old_pid = home.daemon_pid();
        kill(old_pid, "KILL");
        wait_for("the next daemon", || {
            let output = home.run(["daemon", "status"]);
            output.0.status.success() && home.daemon_pid() != old_pid
        });
        expect_echo(&mut socket);
        expect_echo(&mut database);

        let before = gateway_pids(&home);
        let new_binary = home.path("newer");
        copy_synod(&new_binary);
        restart_daemon_from(&home, &new_binary);
        wait_for("another data plane", || gateway_pids(&home).len() == 2);
        assert!(gateway_pids(&home).contains(&before[0]), "the old gateway is still draining");
        expect_echo(&mut socket);
        expect_echo(&mut database);
        upload.write_all(b"cd").expect("write to socket");
        let mut response = String::new();
        upload.read_to_string(&mut response).expect("read response");
        assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("abcd"), "{response}");

        drop(stop_guard);
        for caller in callers {
            assert!(caller.join().expect("no request failed") > 0);
        }
    });
    drop((socket, database));
    wait_for("the end of the old data plane", || gateway_pids(&home).len() == 1);
    assert_eq!(home.get(HOST, "/").0, 200);
}

/// Stops the client threads on drop, even if the test panics.
struct StopClientsGuard<'a>(&'a AtomicBool);

impl Drop for StopClientsGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Copies with `cp`. If this process opened the file for writing, a child forked by another test
/// could inherit the descriptor, and running the copy would fail with `ETXTBSY`.
fn copy_synod(to: &Path) {
    let copied = Command::new("cp").arg(env!("CARGO_BIN_EXE_synod")).arg(to).status();
    assert!(copied.expect("run cp").success());
}

fn restart_daemon_from(home: &TestHome, program: &Path) {
    restart_with_gateway_port(home, program, 0);
}

fn restart_with_gateway_port(home: &TestHome, program: &Path, port: u16) {
    let mut command = Command::new(program);
    command.args(["daemon", "restart"]).env("SYNOD_DATA_DIR", home.data_dir());
    let output = command.env("SYNOD_GATEWAY_PORT", port.to_string()).output().expect("run command");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn connections_queue_while_gateway_restarts() {
    let home = start_echo_app();
    let port = home.gateway_port();
    let first = gateway_pids(&home)[0];
    kill(first, "KILL");
    assert_eq!(get(port, HOST, "/").expect("queued request succeeds").0, 200);
    // A hung gateway is replaced too.
    let second = gateway_pids(&home)[0];
    kill(second, "STOP");
    // Until the process has stopped, one of its threads could accept the request and lose it.
    wait_for("the gateway to stop", || {
        let stat = fs::read_to_string(format!("/proc/{second}/stat"));
        stat.map_or(true, |stat| stat.contains(") T "))
    });
    assert_eq!(get(port, HOST, "/").expect("queued request succeeds").0, 200);
    // If the gateway keeps crashing, clients get a 503 with the reason.
    wait_for("a 503 response", || {
        gateway_pids(&home).into_iter().for_each(|pid| kill(pid, "KILL"));
        let (status, body) = get(port, HOST, "/").expect("read response");
        assert!(status == 200 || body.contains("is not running"), "{status} {body}");
        status == 503
    });
    wait_for("a gateway that serves", || home.get(HOST, "/").0 == 200);
}

#[test]
fn recovers_when_daemon_and_gateway_both_die() {
    let home = start_echo_app();
    let (port, instances) =
        (home.gateway_port(), [home.instance("echo"), home.instance("database")]);
    for is_daemon_first in [true, false] {
        let old_pid = home.daemon_pid();
        let mut both = [old_pid, gateway_pids(&home)[0]];
        if !is_daemon_first {
            both.reverse();
        }
        both.into_iter().for_each(|pid| kill(pid, "KILL"));
        wait_for("the next daemon", || {
            home.run(["daemon", "status"]).0.status.success() && home.daemon_pid() != old_pid
        });
        assert_eq!(get(port, HOST, "/").expect("queued request succeeds").0, 200);
        assert_eq!([home.instance("echo"), home.instance("database")], instances);
        wait_for("one gateway", || gateway_pids(&home).len() == 1);
    }
    // A daemon that was stopped on purpose is not restarted.
    home.run(["daemon", "stop"]).expect_code(0);
    kill(gateway_pids(&home)[0], "KILL");
    wait_for("the end of the gateway", || gateway_pids(&home).is_empty());
    home.run(["daemon", "status"]).expect_code(3);
}

#[test]
fn restarts_daemon_after_binary_moved() {
    let home = start_echo_app();
    let program = home.path("second");
    copy_synod(&program);
    restart_daemon_from(&home, &program);
    fs::rename(&program, home.path("elsewhere")).expect("a program");
    let old_pid = home.daemon_pid();
    kill(old_pid, "KILL");
    wait_for("the next daemon", || {
        home.run(["daemon", "status"]).0.status.success() && home.daemon_pid() != old_pid
    });
}

#[test]
fn repeated_upgrades_leave_one_gateway() {
    let home = start_echo_app();
    let port = home.gateway_port();
    for name in ["second", "third"] {
        let program = home.path(name);
        copy_synod(&program);
        restart_daemon_from(&home, &program);
    }
    let program = Path::new(env!("CARGO_BIN_EXE_synod"));
    let other = synod_testkit::reserved_address();
    for port in [other.port(), port] {
        restart_with_gateway_port(&home, program, port);
        assert_eq!(home.gateway_port(), port, "the port changes immediately");
    }
    wait_for("one gateway", || gateway_pids(&home).len() == 1);
    // Stop the daemon before the replacement gateway has started.
    kill(gateway_pids(&home)[0], "KILL");
    home.run(["daemon", "stop"]).expect_code(0);
    wait_for("one gateway", || gateway_pids(&home).len() == 1);
    assert_eq!(get(port, HOST, "/").expect("the gateway still serves").0, 200);
    home.run(["daemon", "start"]).expect_code(0);
    assert_eq!(home.gateway_port(), port);
}

#[test]
fn retires_leftover_gateway() {
    let home = start_echo_app();
    let first = gateway_pids(&home)[0];
    // Hide the control socket so that the old gateway is not retired, as if the daemon had died
    // first.
    let control = home.data_dir().join("proxy/1/control.sock");
    let hidden_socket = home.data_dir().join("proxy/1/aside.sock");
    home.run(["daemon", "stop"]).expect_code(0);
    fs::rename(&control, &hidden_socket).expect("a socket");
    fs::write(&control, "").expect("a file");
    home.run(["daemon", "start"]).expect_code(0);
    // `up` returns only once the second gateway routes to the app.
    let other =
        "app = \"other\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\" }\n";
    home.up(&home.manifest("other.toml", other));
    assert_eq!(gateway_pids(&home).len(), 2);
    home.run(["daemon", "stop"]).expect_code(0);
    fs::rename(&hidden_socket, &control).expect("a socket");
    home.run(["daemon", "start"]).expect_code(0);
    wait_for("the old gateway to exit", || gateway_pids(&home).len() == 1);
    assert_ne!(gateway_pids(&home), [first]);
    assert_eq!(home.get(HOST, "/").0, 200);
}

#[test]
fn saturated_gateway_accepts_new_daemon() {
    let home = TestHome::new();
    let synod = env!("CARGO_BIN_EXE_synod");
    let script = format!("ulimit -n 256; exec {synod} daemon start");
    let start = home.command(["daemon", "start"]);
    let start = start.get_envs().filter_map(|(name, value)| Some((name, value?)));
    let started = std::process::Command::new("sh").args(["-c", &script]).envs(start).status();
    assert!(started.expect("a shell").success());
    let (port, before) = (home.gateway_port(), gateway_pids(&home));
    let request = format!("GET / HTTP/1.1\r\nhost: {HOST}\r\n\r\n");
    let clients: Vec<_> = (0..300).map(|_| connect(port, &request)).collect();
    let old_pid = home.daemon_pid();
    kill(old_pid, "KILL");
    wait_for("the next daemon", || {
        home.run(["daemon", "status"]).0.status.success() && home.daemon_pid() != old_pid
    });
    assert_eq!((home.gateway_port(), gateway_pids(&home)), (port, before));
    drop(clients);
}

/// Simulates a reboot, after which the stored instance states are stale.
#[test]
fn dead_instance_is_not_ready_after_reboot() {
    let home = start_echo_app();
    let old_instance = home.instance("echo");
    home.run(["daemon", "stop"]).expect_code(0);
    home.processes().into_iter().for_each(|pid| kill(pid, "KILL"));
    home.up(&home.path("talk.toml"));
    assert_ne!(home.instance("echo"), old_instance);
    assert_eq!(home.get(HOST, "/").0, 200);
}

/// After a rollback, the gateway has seen a higher revision than the store has. A watch that
/// resumed there would miss all changes.
#[test]
fn gateway_follows_rolled_back_store() {
    let home = start_echo_app();
    let (store, old) = (home.data_dir().join("store"), home.path("old"));
    home.run(["daemon", "stop"]).expect_code(0);
    copy_dir(&store, &old);
    home.run(["daemon", "start"]).expect_code(0);
    (0..3).for_each(|_| home.run(["restart", "talk/echo"]).expect_code(0));
    home.run(["daemon", "stop"]).expect_code(0);
    fs::remove_dir_all(&store).expect("remove store");
    copy_dir(&old, &store);
    home.up(&home.path("talk.toml"));
    wait_for("a response", || home.get(HOST, "/").0 == 200);
}
