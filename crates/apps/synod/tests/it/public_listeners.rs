//! Tests the public listeners of a real daemon.

use std::fs;
use std::net::TcpListener;

use serde_json::Value;

use crate::data_plane::{ECHO_SCRIPT, gateway_pids, wait_for};
use crate::home::{CliOutput, TestHome, get, kill};

const MANIFEST: &str = r#"
app = "talk"
service.echo = { run = "python3 echo.py http", ports = { http = "auto" } }
route.plain = { host = "plain.test", to = "echo" }
route.secure = { host = "secure.test", tls = "local", to = "echo" }
"#;

/// Follows the redirect to HTTPS, opens a WebSocket, and uses it after running a command.
const CLIENT_SCRIPT: &str = r#"
import http.client, socket, ssl, subprocess, sys, urllib.parse
plain = http.client.HTTPConnection("127.0.0.1", int(sys.argv[1]), timeout=60)
plain.request("GET", "/", headers={"host": f"secure.test:{plain.port}"})
url = urllib.parse.urlsplit(plain.getresponse().headers["location"])
raw = socket.create_connection(("127.0.0.1", url.port), 60)
tls = ssl._create_unverified_context().wrap_socket(raw, server_hostname=url.hostname)
tls.sendall(b"GET / HTTP/1.1\r\nhost: secure.test\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
assert tls.recv(4096).startswith(b"HTTP/1.1 101")
subprocess.run(sys.argv[2:], check=True)
tls.sendall(b"x")
assert tls.recv(1) == b"x"
"#;

fn ports(home: &TestHome) -> Vec<u16> {
    let status = home.run(["daemon", "status", "--output", "json"]).stdout();
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let urls = status["health"]["gateway_listen"].as_array().into_iter().flatten();
    urls.filter_map(|url| url.as_str()?.rsplit(':').next()?.parse().ok()).collect()
}

#[test]
fn public_listeners_are_validated_remembered_and_survive_restarts() {
    let home = TestHome::new();
    fs::write(home.path("echo.py"), ECHO_SCRIPT).expect("a script");
    fs::write(home.path("client.py"), CLIENT_SCRIPT).expect("a script");
    let manifest = home.manifest("app.toml", MANIFEST);
    let with_listen = |listen: &str, command: &str| -> CliOutput {
        home.shell(&format!("SYNOD_GATEWAY_LISTEN='{listen}' synod {command}"))
    };
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = format!("http://{}", taken.local_addr().expect("an address"));
    with_listen(&taken, "test -- true").expect_code(0);

    home.up(&manifest);
    with_listen("http://127.0.0.1:0,https://127.0.0.1:0", "daemon restart").expect_code(0);
    let bound = ports(&home);
    for (listen, code, message) in [
        ("localhost:80", 2, "is not a listener"),
        ("http://127.0.0.1:0?proxy-protocol", 2, "SYNOD_TRUSTED_PROXIES"),
        (&taken, 4, "the port is in use"),
    ] {
        let output = with_listen(listen, "daemon restart");
        output.expect_code(code);
        output.expect_stderr(message);
    }
    let status = |host| get(bound[0], host, "/").expect("the gateway responds").0;
    assert_eq!((status("plain.test"), status("echo.talk.localhost")), (200, 404));
    let client = |command: &str| home.shell(&format!("python3 client.py {} {command}", bound[0]));
    wait_for("the certificate", || client("true").0.status.success());

    wait_for("the first gateway to exit", || gateway_pids(&home).len() == 1);
    let replaced = gateway_pids(&home)[0];
    // The changed setting starts a new gateway, as an upgrade does.
    client("env SYNOD_TRUSTED_PROXIES=192.0.2.1 synod daemon restart").expect_code(0);
    wait_for("the replaced gateway to exit", || !gateway_pids(&home).contains(&replaced));
    let old = gateway_pids(&home)[0];
    assert_eq!(ports(&home), bound);
    kill(old, "KILL");
    wait_for("the gateway to exit", || !gateway_pids(&home).contains(&old));
    client("true").expect_code(0);
    client(&format!("sh -c 'kill -KILL {}'", home.daemon_pid())).expect_code(0);
    assert_eq!(status("plain.test"), 200);

    with_listen("", "daemon restart").expect_code(0);
    assert!(ports(&home).is_empty());
    wait_for("the port to close", || TcpListener::bind(("127.0.0.1", bound[0])).is_ok());
}
