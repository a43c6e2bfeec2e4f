//! Tests `up` against a running daemon that is from release 0.1.0, or is shutting down.

use std::fs::{self, DirBuilder};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixListener;
use std::thread;

use crate::home::TestHome;

/// Spawns a fake daemon that sends `response` (`STATUS|BODY`) to the first apply request, and then
/// exits.
fn fake_daemon(home: &TestHome, response: &'static str) -> thread::JoinHandle<()> {
    let socket = home.data_dir().join("api.sock");
    DirBuilder::new().mode(0o700).create(home.data_dir()).expect("a directory");
    let listener = UnixListener::bind(&socket).expect("a socket");
    thread::spawn(move || {
        loop {
            let (mut stream, _) = listener.accept().expect("a connection");
            let mut reader = BufReader::new(stream.try_clone().expect("a copy"));
            let (mut request_line, mut length) = (String::new(), 0);
            reader.read_line(&mut request_line).expect("a request");
            for line in reader.by_ref().lines().map_while(Result::ok).take_while(|l| !l.is_empty())
            {
                let line = line.to_lowercase();
                length =
                    line.strip_prefix("content-length: ").map_or(length, |n| n.parse().expect("n"));
            }
            reader.read_exact(&mut vec![0; length]).expect("a body");
            let is_apply = request_line.contains("/v1/apply");
            if is_apply {
                fs::remove_file(&socket).expect("remove socket");
            }
            let (status, body) = if is_apply {
                response.split_once('|').expect("STATUS|BODY")
            } else {
                ("200", VERSION)
            };
            let length = body.len();
            write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}")
                .expect("write response");
            if is_apply {
                return;
            }
        }
    })
}

const VERSION: &str = r#"{"version":"0.1.0"}"#;

const APP: &str = "app = \"a\"\n[service.db]\nrun = \"sleep 1000\"\ndata = \"db\"\n";

#[test]
fn old_daemon_error_suggests_restart() {
    let home = TestHome::new();
    let error_response = r#"422|{"type":"urn:synod:problem:invalid-body","title":"The body does not fit","status":422,"detail":"Failed to deserialize the JSON body into the target type: unknown field `format`, expected one of `app`, `builds`, `orphan_after_ms`, `force` at line 1 column 9","code":"invalid-body"}"#;
    let daemon = fake_daemon(&home, error_response);
    let manifest = home.manifest("a.toml", APP);
    let output = home.run(["up", manifest.to_str().expect("text"), "--detach"]);
    daemon.join().expect("fake daemon panicked");
    output.expect_code(1);
    output.expect_stderr("`synod daemon restart` finishes the upgrade");
    output.expect_stderr("`data`");
}

#[test]
fn starts_new_daemon_if_old_one_exits() {
    let home = TestHome::new();
    let daemon =
        fake_daemon(&home, r#"503|{"title":"The daemon has ended","status":503,"code":"ended"}"#);
    home.up(&home.manifest("a.toml", APP));
    daemon.join().expect("fake daemon panicked");
    home.instance("db");
}
