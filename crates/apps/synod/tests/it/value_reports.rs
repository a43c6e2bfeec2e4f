//! Tests what `ps`, `why`, `doctor`, the metrics and the console report about configurations and
//! secrets.

use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::time::Instant;

use crate::console::ConsoleLink;
use crate::home::{TestHome, WAIT_TIMEOUT};

/// With the mode `bad`, `web` refuses to reload and `worker` exits.
const APP: &str = r#"
app = "shop"
config.mode.value = "good"
secret.key.generate = "32B"

[service.web]
run = ["python3", "-c", '''
import http.server, os
class Web(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        is_bad = "bad" in open(os.environ["SYNOD_FILES"] + "/mode").read()
        self.send_response(422 if is_bad and self.path == "/reload" else 200)
        self.end_headers()
    do_POST = do_GET
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Web).serve_forever()
''']
ports.http = "auto"
health.ready = "http:/"
files = { mode = "config.mode", key = "secret.key" }
reload = "http:/reload"

[service.worker]
run = ["sh", "-c", "test ${config.mode} = good && exec $TEST_SERVICE"]
ports.http = "auto"
health.ready = "http:/healthz"
"#;

/// Returns the text of `read` once it contains all of `needles`.
#[track_caller]
fn wait_for_all(read: impl Fn() -> String, needles: &[&str]) -> String {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let text = read();
        let Some(missing) = needles.iter().find(|needle| !text.contains(**needle)) else {
            return text;
        };
        assert!(Instant::now() < deadline, "`{missing}` is missing from {text}");
    }
}

fn metrics(home: &TestHome) -> String {
    let mut stream = UnixStream::connect(home.data_dir().join("api.sock")).unwrap();
    write!(stream, "GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn broken_configuration_is_reported_with_its_undo() {
    let home = &TestHome::new();
    let stdout = |command: &'static str| move || home.run(command.split(' ')).stdout();
    let link = ConsoleLink::find_in(&home.up(&home.manifest("app.toml", APP)).stderr());
    let cookie = link.open();
    home.shell("USER=a-tester synod config set mode bad --message 'try it' --no-wait")
        .expect_code(0);

    let undo = "synod config rollback mode 1 --app shop";
    wait_for_all(stdout("why web"), &["shop/web failed to reload its files", "422", undo]);
    wait_for_all(stdout("why worker"), &["last change before the failure: release 2", undo]);
    let lines = ["web uses config mode v2, secret key v1", "is behind, with config mode v1: "];
    assert!(!wait_for_all(stdout("ps web"), &lines).contains("worker"));
    let web = home.instances(Some("web")).remove(0);
    assert!(web["behind"] == true && web["bindings"]["configs"]["mode"]["version"] == 1, "{web}");
    let gauges = [
        r#"synod_release_number{app="shop"} 2"#,
        r#"synod_config_version{app="shop",config="mode"} 2"#,
        r#"synod_instances_behind{app="shop",service="web"} 1"#,
    ];
    wait_for_all(|| metrics(home), &gauges);
    for (path, text) in [
        ("/", undo),
        ("/changes", "release 2 by a-tester: config mode v2"),
        ("/config?name=mode", "config mode v1"),
        ("/configs", "2 behind"),
        ("/diff", "+bad"),
        ("/releases", "try it"),
        ("/service?name=web", "config.mode.version"),
    ] {
        link.wait_for_text(&cookie, path, text);
    }

    home.shell(undo).expect_code(0);
    wait_for_all(stdout("why web"), &["is healthy"]);
    assert!(!stdout("ps")().contains("behind"));
}

#[test]
fn rotation_and_key_problems_are_reported() {
    let home = &TestHome::new();
    let link = ConsoleLink::find_in(&home.up(&home.manifest("app.toml", APP)).stderr());
    let cookie = link.open();
    let expect_finding = |code, detail| {
        let output = home.run(["doctor"]);
        output.expect_code(code);
        assert!(output.stdout().contains(detail), "{}", output.stdout());
    };
    home.run(["secret", "rotate", "key"]).expect_code(0);
    let finish = "synod secret rotate key --finish --app shop";
    expect_finding(0, finish);
    assert!(metrics(home).contains(r#"synod_secret_rotation_open{app="shop",secret="key"} 1"#));
    link.wait_for_text(&cookie, "/secret?name=key", finish);
    link.wait_for_text(&cookie, "/changes", "secret key v2 (rotating from v1); changed: web ");
    home.shell(finish).expect_code(0);
    expect_finding(0, "no running app has an unfinished rotation");

    let key_file = home.data_dir().join("root.key");
    fs::set_permissions(&key_file, Permissions::from_mode(0o644)).unwrap();
    expect_finding(1, "chmod 600");
    fs::write(&key_file, "x").unwrap();
    expect_finding(1, "damaged");
    fs::remove_file(&key_file).unwrap();
    expect_finding(1, "lacks the key of shop/key");
    assert!(home.run(["why"]).stdout().starts_with("secret shop/key cannot be decrypted"));
    assert!(!home.run(["why", "worker"]).stdout().contains("secret"));
    link.wait_for_text(&cookie, "/secrets", "unreadable");
}
