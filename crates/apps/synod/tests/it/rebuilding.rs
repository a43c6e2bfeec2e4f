//! Tests rebuilding a read model under concurrent publishes and reads.

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use crate::home::{TestHome, WAIT_TIMEOUT, get, kill};

/// Stores events in SQLite by position. `GET` returns the row count and the name of the data
/// directory.
const READ_MODEL_SCRIPT: &str = r#"
import http.server, os, sqlite3, threading

path = os.path.join(os.environ["SYNOD_DATA"], "rows.db")
database = sqlite3.connect(path, check_same_thread=False)
database.execute("CREATE TABLE IF NOT EXISTS rows (position INTEGER PRIMARY KEY, id TEXT)")
database.execute("PRAGMA synchronous = OFF")
lock = threading.Lock()

class List(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"] or 0))
        row = (int(self.headers["ce-position"]), self.headers["ce-id"])
        with lock, database:
            database.execute("INSERT OR IGNORE INTO rows VALUES (?, ?)", row)
        self.send_response(204)
        self.end_headers()

    def do_GET(self):
        with lock:
            count = database.execute("SELECT count(*) FROM rows").fetchone()[0]
        answer = f"{count} {os.path.basename(os.environ['SYNOD_DATA'])}".encode()
        self.send_response(200)
        self.send_header("content-length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), List).serve_forever()
"#;

const APP: &str = r#"
app = "shop"

[service.list]
run = "python3 list.py"
ports.http = "auto"
data = "rows"
restart.backoff = "10ms"

[subscription.list]
on = "order.*"
to = "list:/events"
from = "start"
"#;

fn publish(home: &TestHome, id: u64) {
    let body =
        format!(r#"{{"specversion":"1.0","id":"{id}","source":"/test","type":"order.placed"}}"#);
    let mut stream =
        UnixStream::connect(home.data_dir().join("api.sock")).expect("the daemon runs");
    let head = format!(
        "POST /v1/apps/shop/events HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: application/cloudevents+json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(format!("{head}{body}").as_bytes()).expect("send request");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("read response");
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

/// Returns the read model's row count and directory name.
fn read(port: u16) -> (u64, String) {
    let (status, response) = get(port, "list.shop.localhost", "/").expect("the gateway responds");
    assert_eq!(status, 200, "{response}");
    let (count, directory) = response.split_once(' ').expect("two words");
    (count.parse().expect("a number"), directory.to_owned())
}

/// Returns the rows of the database in `directory`.
fn rows(directory: &Path) -> Vec<String> {
    let read = "import sqlite3, sys\n\
        for row in sqlite3.connect(sys.argv[1]).execute('SELECT * FROM rows'): print(*row)";
    let mut python = Command::new("python3");
    let output =
        python.args(["-c", read]).arg(directory.join("rows.db")).output().expect("run python3");
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

#[test]
fn rebuild_preserves_rows_and_keeps_serving() {
    const INITIAL_EVENTS: u64 = 200;
    let home = TestHome::new();
    fs::write(home.path("list.py"), READ_MODEL_SCRIPT).expect("a script");
    let manifest = home.path("app.toml");
    fs::write(&manifest, APP).expect("a manifest");
    home.up(&manifest);
    for id in 0..INITIAL_EVENTS {
        publish(&home, id);
    }

    let (stop, published, port) =
        (AtomicBool::new(false), AtomicU64::new(INITIAL_EVENTS), home.gateway_port());
    let deadline = Instant::now() + WAIT_TIMEOUT;
    thread::scope(|scope| {
        scope.spawn(|| {
            // Publish each event only once the previous one is readable, so that the rebuild can
            // catch up.
            while !stop.load(Ordering::Relaxed) {
                publish(&home, published.load(Ordering::Relaxed));
                let count = published.fetch_add(1, Ordering::Relaxed) + 1;
                while read(port).0 < count {
                    assert!(Instant::now() < deadline, "{:?} of {count}", read(port));
                }
            }
        });
        scope.spawn(|| {
            // Both instances serve for a moment. The new one must never lag behind the old one.
            let (mut old, mut new) = (0, 0);
            while !stop.load(Ordering::Relaxed) {
                let (count, directory) = read(port);
                let last = if directory == "rows" { &mut old } else { &mut new };
                assert!(count >= *last, "{count} rows in {directory}, and {last} before");
                *last = count;
                assert!(new == 0 || new >= old, "{new} of {old}");
            }
        });
        let rebuilt = home.run(["projection", "rebuild", "list", "--wait"]);
        stop.store(true, Ordering::Relaxed);
        rebuilt.expect_code(0);
    });
    let published = published.into_inner();
    while read(port) != (published, "rows.1".to_owned()) {
        assert!(Instant::now() < deadline, "{:?} of {published}", read(port));
    }
    home.wait_for("list", "the old instance to go", |rows| rows.len() == 1);
    let (old, new) = (rows(&home.path("rows")), rows(&home.path("rows.1")));
    assert!(old.len() as u64 >= INITIAL_EVENTS && new.len() as u64 == published);
    assert_eq!(old, new[..old.len()], "each event once, in the same order");

    // Later starts use the new directory, and pruning removes the old one.
    kill(home.instance("list").1, "KILL");
    home.run(["projection", "prune", "list"]).expect_code(0);
    while home.path("rows").exists() {
        assert!(Instant::now() < deadline, "the old directory stays");
    }
    home.run(["down", "shop"]).expect_code(0);
    home.up(&manifest);
    assert_eq!(read(port), (published, "rows.1".to_owned()));
    let listed = home.run(["projection", "ls"]).stdout();
    assert!(listed.contains("rows.1") && listed.contains(&published.to_string()), "{listed}");
}
