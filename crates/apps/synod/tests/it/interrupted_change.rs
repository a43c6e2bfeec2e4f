//! Kills the daemon during changes of a configuration.

use std::fs;
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::home::{TestHome, WAIT_TIMEOUT, get, kill};

/// Serves the content that it last loaded, and the current content of its file.
const SERVICE: &str = r#"
import http.server, os, signal

def read():
    return open(os.environ["SYNOD_FILES"] + "/value").read()

def load(*_):
    global loaded
    loaded = read()

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = f"{loaded} {read()}".encode()
        self.send_response(200)
        self.send_header("content-length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        load()
        self.do_GET()

load()
signal.signal(signal.SIGHUP, load)
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"#;

const SERVICES: [(&str, &str); 3] =
    [("rolled", "roll"), ("signalled", "signal:HUP"), ("called", "http:/reload")];

/// The delays only vary the point of the kill; the assertions hold for any delay.
const KILL_DELAYS_MS: [u64; 8] = [10, 20, 30, 40, 60, 100, 200, 400];

/// Returns the loaded and the stored value of each service.
fn values(port: u16) -> Vec<String> {
    let bodies = SERVICES.map(|(name, _)| {
        let (status, body) = get(port, &format!("{name}.crash.localhost"), "/").unwrap();
        assert_eq!(status, 200, "{name}: {body}");
        body
    });
    bodies.join(" ").split(' ').map(str::to_owned).collect()
}

#[test]
fn change_is_atomic_and_completes_after_kill() {
    let home = TestHome::new();
    fs::write(home.path("service.py"), SERVICE).unwrap();
    let services = SERVICES.map(|(name, reload)| {
        format!(
            "[service.{name}]\nrun = 'python3 service.py'\nports.http = 'auto'\n\
             files.value = 'config.value'\nreload = '{reload}'\n"
        )
    });
    let manifest = format!("app = 'crash'\n[config.value]\nvalue = 'v0'\n{}", services.concat());
    home.up(&home.manifest("app.toml", &manifest));
    let port = home.gateway_port();
    let reloaded = || [home.instance("signalled"), home.instance("called")];
    let instances = reloaded();

    let mut old = "v0".to_owned();
    // The last round kills the daemon after the command has succeeded.
    for (round, delay_ms) in KILL_DELAYS_MS.map(Some).into_iter().chain([None]).enumerate() {
        let new = format!("v{}", round + 1);
        fs::write(home.path("new.txt"), &new).unwrap();
        let daemon = home.daemon_pid();
        let mut set = home.command(["config", "set", "value", "--file", "new.txt", "--no-wait"]);
        let mut set = set.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        match delay_ms {
            Some(delay_ms) => std::thread::sleep(Duration::from_millis(delay_ms)),
            None => assert!(set.wait().unwrap().success()),
        }
        kill(daemon, "KILL");
        let is_acknowledged = set.wait().unwrap().success();
        let during = values(port);
        assert!(during.iter().all(|value| *value == old || *value == new), "{during:?}");

        home.run(["daemon", "start"]).expect_code(0);
        let stored = home.run(["config", "get", "value"]).stdout().trim().to_owned();
        let must_be_new = is_acknowledged || during.contains(&new);
        assert!(stored == new || (stored == old && !must_be_new), "{stored}, after {during:?}");
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while values(port).iter().any(|value| *value != stored) {
            assert!(Instant::now() < deadline, "{:?} should all be {stored}", values(port));
        }
        home.wait_for("rolled", "the old instance to exit", |rows| rows.len() == 1);
        old = stored;
    }
    assert_eq!(reloaded(), instances);
}
