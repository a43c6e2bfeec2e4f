//! A test app whose services subscribe to orders, and the client that places them.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Instant;

use serde_json::Value;

use crate::home::{TestHome, WAIT_TIMEOUT, kill};

/// An idempotent subscriber: it stores each subject's position with its data, and skips
/// redeliveries.
const SUBSCRIBER_SCRIPT: &str = r#"
import http.server, os, threading

file, known, one_at_a_time = os.environ["SYNOD_DATA"] + "/seen", {}, threading.Lock()
if os.path.exists(file):
    for line in open(file):
        subject, position, _ = line.split()
        known[subject] = int(position)

class Listener(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        subject, position = self.headers["ce-subject"], int(self.headers["ce-position"])
        with one_at_a_time:
            if position > known.get(subject, 0):
                with open(file, "a") as seen:
                    seen.write(f"{subject} {position} {self.headers['ce-id']}\n")
                known[subject] = position
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Listener).serve_forever()
"#;

/// Returns the manifest section for a read model of orders. The program's argument only identifies
/// the process.
fn subscriber_manifest(name: &str) -> String {
    format!(
        "[service.{name}]\nrun = \"python3 listener.py {name}\"\nports.http = \"auto\"\ndata = \"{name}\"\n\
         restart.backoff = \"10ms..100ms\"\n\
         [subscription.{name}]\non = \"order.*\"\nto = \"{name}:/events\"\nkey = \"subject\"\n\
         from = \"start\"\nbackoff = \"10ms..100ms\"\n"
    )
}

/// A shop whose services subscribe to orders.
pub(super) struct OrderShop {
    pub(super) home: TestHome,
    subscribers: &'static [&'static str],
    /// The ids of acknowledged orders, by subject, in publish order.
    placed_orders: BTreeMap<String, Vec<String>>,
    pub(super) order_count: usize,
}

impl OrderShop {
    pub(super) fn new(subscribers: &'static [&'static str], options: &[&str]) -> Self {
        let home = TestHome::new();
        fs::write(home.path("listener.py"), SUBSCRIBER_SCRIPT).expect("a script");
        let services: String = subscribers.iter().map(|name| subscriber_manifest(name)).collect();
        let manifest = home.manifest("app.toml", &format!("app = \"shop\"\n{services}"));
        let manifest = manifest.to_str().expect("text");
        home.run([&["up", manifest, "--detach"], options].concat()).expect_code(0);
        Self { home, subscribers, placed_orders: BTreeMap::new(), order_count: 0 }
    }

    /// Publishes an order, retrying until it is acknowledged.
    pub(super) fn place_order(&mut self) {
        let (id, subject) = (self.order_count.to_string(), (self.order_count % 3).to_string());
        self.order_count += 1;
        let event = format!(
            r#"{{"specversion":"1.0","id":"{id}","source":"/shop","type":"order.placed","subject":"{subject}"}}"#
        );
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while self.request("POST", "/events", &event).is_none() {
            assert!(Instant::now() < deadline, "timed out placing order {id}");
        }
        self.placed_orders.entry(subject).or_default().push(id);
    }

    /// Calls the app's events API. Returns `None` on a connection error or a server error.
    fn request(&self, method: &str, path: &str, body: &str) -> Option<Value> {
        let mut stream = UnixStream::connect(self.home.data_dir().join("api.sock")).ok()?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
        let head = format!(
            "{method} /v1/apps/shop{path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
             content-type: application/cloudevents+json\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        stream.write_all(format!("{head}{body}").as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        assert!(!head.starts_with("HTTP/1.1 4"), "{response}");
        serde_json::from_str(body).ok().filter(|_| head.starts_with("HTTP/1.1 200"))
    }

    /// Kills the process with `args` in its command line, if any.
    pub(super) fn kill(&self, args: &[&str]) {
        self.home.process_with(args).into_iter().for_each(|pid| kill(pid, "KILL"));
    }

    /// Waits until every subscriber has every order. Asserts that each order was applied once and
    /// in order, and is stored once.
    pub(super) fn check(&self) {
        self.subscribers.iter().for_each(|name| self.check_directory(name));
        let deadline = Instant::now() + WAIT_TIMEOUT;
        // Positions have no gaps, so the last position is the number of events.
        let end = loop {
            // Retry, because the daemon or the leader may just have been killed.
            match self.request("GET", "/events?after=end", "") {
                Some(end) => break end,
                None => assert!(Instant::now() < deadline, "timed out reading the last position"),
            }
        };
        assert_eq!(end["position"], self.order_count, "each order is there once: {end}");
    }

    /// Rebuilds a subscriber's read model, and asserts that it has the same orders.
    pub(super) fn check_rebuilt(&self, name: &str) {
        self.home.run(["projection", "rebuild", name, "--wait"]).expect_code(0);
        self.check_directory(&format!("{name}.1"));
    }

    fn check_directory(&self, directory: &str) {
        let (file, deadline) =
            (self.home.path(directory).join("seen"), Instant::now() + WAIT_TIMEOUT);
        loop {
            let seen = fs::read_to_string(&file).unwrap_or_default();
            let received = seen.lines().count();
            if received >= self.order_count {
                return assert_eq!(by_subject(&seen), self.placed_orders, "orders in {directory}");
            }
            assert!(
                Instant::now() < deadline,
                "{directory} has {received} of {} orders",
                self.order_count
            );
        }
    }
}

/// Parses `SUBJECT POSITION ID` lines, and groups the ids by subject.
fn by_subject(seen: &str) -> BTreeMap<String, Vec<String>> {
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in seen.lines() {
        let [subject, _, id] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        all.entry(subject.to_owned()).or_default().push(id.to_owned());
    }
    all
}
