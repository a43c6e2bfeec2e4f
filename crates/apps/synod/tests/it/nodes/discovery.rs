//! Consul's API and DNS on the daemon, alone and in a cluster.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use serde_json::{Value, json};
use synod_testkit::reserved_address;

use super::{TestCluster, TestNode, wait_until};
use crate::home::{CliOutput, WAIT_TIMEOUT, get};
use crate::process_cluster::ProcessCluster;

const TOKEN: &str = "a-management-token";
const APP: &str = r#"
app = "shop"

[service.web]
run = "$TEST_SERVICE"
ports = { http = "auto" }
"#;

/// The two listeners of a node.
struct Listeners {
    api: SocketAddr,
    dns: SocketAddr,
}

impl Listeners {
    fn enable(node: &TestNode, variables: &str) -> Self {
        let (api, dns) = (reserved_address(), reserved_address());
        restart(node, &format!("SYNOD_LISTEN_CONSUL={api} SYNOD_LISTEN_DNS={dns} {variables}"))
            .expect_code(0);
        Self { api, dns }
    }

    fn send_raw(&self, method: &str, path: &str, body: &str) -> String {
        let (mut stream, mut response) = (connect(self.api), String::new());
        let headers = format!(
            "host: localhost\r\nauthorization: Bearer {TOKEN}\r\ncontent-length: {}",
            body.len()
        );
        write!(stream, "{method} /v1/{path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").unwrap();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    fn index(&self, path: &str) -> u64 {
        let response = self.send_raw("GET", path, "").to_lowercase();
        let index = response.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
        index.expect(&response).parse().unwrap()
    }

    fn send(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let response = self.send_raw(method, path, body);
        (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.into())
    }

    #[track_caller]
    fn ok(&self, method: &str, path: &str, body: &str) -> Value {
        let (status, text) = self.send(method, path, body);
        assert_eq!(status, 200, "{path}: {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Returns the port of the first SRV record.
    fn port_of(&self, name: &str) -> Option<u16> {
        let mut query = b"\0\0id\0\0\0\x01\0\0\0\0\0\0".to_vec();
        query.extend(
            name.split('.').flat_map(|label| [label.len() as u8].into_iter().chain(label.bytes())),
        );
        query.extend([0, 0, 33, 0, 1]);
        query[1] = query.len() as u8 - 2;
        let (mut stream, mut response) = (connect(self.dns), Vec::new());
        stream.write_all(&query).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        stream.read_to_end(&mut response).unwrap();
        let (answers, port) = (response[9], query.len() + 16);
        (answers > 0).then(|| u16::from_be_bytes([response[port], response[port + 1]]))
    }

    fn wait_for_web(&self) {
        wait_until("DNS lists a working address of the app", || {
            let response =
                self.port_of("web.shop.synod").map(|port| get(port, "web.shop.synod", "/"));
            matches!(response, Some(Ok((200, _))))
        });
    }
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream
}

fn restart(node: &TestNode, variables: &str) -> CliOutput {
    node.shell(&format!("{variables} synod daemon restart"))
}

#[test]
fn remembers_settings_and_rejects_bad_ones() {
    let node = TestNode::new("s1");
    let listeners = Listeners::enable(&node, "SYNOD_CONSUL_DATACENTER=east");
    let (pid, taken) = (node.daemon_pid(), TcpListener::bind("127.0.0.1:0").unwrap());
    for (variables, expected) in [
        ("SYNOD_LISTEN_CONSUL=192.0.2.1:8500", "without a token"),
        ("SYNOD_LISTEN_CONSUL=192.0.2.1:8500 SYNOD_CONSUL_ACL=deny", "unencrypted"),
        ("SYNOD_LISTEN_CONSUL=https://127.0.0.1:8500", "needs SYNOD_CONSUL_CERT"),
        ("SYNOD_LISTEN_DNS=8600", "an IP address"),
        (&format!("SYNOD_LISTEN_DNS={}", taken.local_addr().unwrap()), "change SYNOD_LISTEN_DNS"),
        ("SYNOD_CONSUL_ACL=on", "use deny, allow"),
        ("SYNOD_CONSUL_CERT=cert.pem", "absolute path"),
    ] {
        restart(&node, variables).expect_stderr(expected);
    }
    // The daemon keeps serving without apps.
    node.up(&node.manifest("app.toml", APP));
    node.ok(&["down"]);
    assert_eq!(node.daemon_pid(), pid);

    restart(&node, "").expect_code(0);
    assert_eq!(listeners.ok("GET", "catalog/datacenters", ""), json!(["east"]));
    restart(&node, "SYNOD_LISTEN_CONSUL=").expect_code(0);
    assert!(TcpStream::connect(listeners.api).is_err());
    assert_eq!(listeners.port_of("unknown.service.consul"), None);
}

#[test]
fn etcd_and_pbft_stores_are_refused() {
    let cluster = ProcessCluster::new(1);
    let node = TestNode::new("s1");
    node.manifest("app.toml", APP);
    node.ok(&["up", "-d", "--store", &cluster.client_url("n1").replace("http://", "etcd://")]);
    let (pid, address) = (node.daemon_pid(), reserved_address());
    restart(&node, &format!("SYNOD_LISTEN_CONSUL={address}")).expect_stderr("an etcd:// store");
    assert_eq!(node.daemon_pid(), pid);

    let pbft = "synod server --consensus pbft --roster roster.toml --signing-key north.key";
    node.shell(&format!("{pbft} --listen-dns {address}")).expect_stderr("cannot be used with");
}

#[test]
fn restore_keeps_locks_and_raises_every_index() {
    let (old, new) = (TestNode::new("old"), TestNode::new("new"));
    let listeners = Listeners::enable(&old, "");
    listeners.ok("PUT", "agent/service/register", r#"{"Name": "db", "Port": 5432}"#);
    let session = listeners.ok("PUT", "session/create", r#"{"TTL": "1h"}"#);
    let session = session["ID"].as_str().unwrap();
    assert_eq!(listeners.ok("PUT", &format!("kv/lock?acquire={session}"), "saved"), true);
    let (mut saved, backup) = (listeners.ok("GET", "kv/lock", ""), old.path("backup"));
    old.ok(&["snapshot", "save", backup.to_str().unwrap()]);

    new.ok(&["snapshot", "restore", backup.to_str().unwrap()]);
    fs::write(new.path("token"), TOKEN).unwrap();
    let acl = "SYNOD_CONSUL_ACL=allow SYNOD_CONSUL_MANAGEMENT_TOKEN_FILE=$PWD/token";
    let listeners = Listeners::enable(&new, acl);
    for path in [
        "kv/lock",
        "kv/missing",
        &format!("session/info/{session}"),
        "session/node/missing",
        "health/service/db",
        "health/service/missing",
        "acl/tokens",
    ] {
        assert!(listeners.index(path) > 1 << 40, "{path}");
    }
    saved[0]["ModifyIndex"] = listeners.index("kv/lock").into();
    assert_eq!(listeners.ok("GET", "kv/lock", ""), saved);
    assert_eq!(listeners.port_of("db.service.consul"), Some(5432));
    listeners.ok("PUT", &format!("session/destroy/{session}"), "");
    let released = &listeners.ok("GET", "kv/lock", "")[0];
    assert!(released["Session"].is_null() && released["ModifyIndex"].as_u64() > Some(1 << 40));
}

#[test]
fn init_moves_registrations_to_new_name() {
    let node = TestNode::new("s1");
    let listeners = Listeners::enable(&node, "");
    node.up(&node.manifest("app.toml", APP));
    listeners.wait_for_web();
    listeners.ok(
        "PUT",
        "agent/service/register",
        r#"{"Name": "db", "Port": 5432, "Check": {"TTL": "1h"}}"#,
    );

    node.enter(&["cluster", "init"]).expect_code(0);
    wait_until("the old node is gone", || {
        listeners.send("GET", "catalog/node/local", "").1.trim() == "null"
    });
    assert_eq!(listeners.port_of("db.service.consul"), None);
    listeners.ok("PUT", "agent/check/pass/service:db", "");
    assert_eq!(listeners.port_of("db.service.consul"), Some(5432));
    listeners.wait_for_web();
    wait_until("the port has a name", || listeners.port_of("http.web.shop.synod").is_some());
    assert_eq!(listeners.port_of("other.web.shop.synod"), None);
}

#[test]
fn worker_relays_api_runs_checks_and_serves_dns_alone() {
    let cluster = TestCluster::start(1, 1);
    let server = cluster.node("s1");
    let worker = Listeners::enable(cluster.node("w1"), "SYNOD_CONSUL_ACL=deny");
    let wait_for_response = |text| {
        wait_until(text, || worker.send("GET", "agent/members", "").1.contains(text));
    };
    wait_for_response("set it on every server");
    Listeners::enable(server, "SYNOD_CONSUL_ACL=allow");
    wait_for_response("SYNOD_CONSUL_ACL differs");
    fs::write(server.path("token"), TOKEN).unwrap();
    restart(server, "SYNOD_CONSUL_ACL=deny SYNOD_CONSUL_MANAGEMENT_TOKEN_FILE=$PWD/token")
        .expect_code(0);
    wait_for_response(r#""w1""#);
    assert_eq!(get(worker.api.port(), "localhost", "/v1/kv/key").unwrap().0, 403);

    let check = json!({"TCP": worker.api, "Interval": "1s"});
    worker.ok(
        "PUT",
        "agent/service/register",
        &json!({"Name": "db", "Port": 5432, "Check": check}).to_string(),
    );
    wait_until("the check passes", || {
        worker.ok("GET", "health/service/db?passing", "")[0]["Node"]["Node"] == "w1"
    });
    assert_eq!(worker.port_of("db.service.consul"), None);
    let anonymous = "acl/token/00000000-0000-0000-0000-000000000002";
    worker.ok("PUT", anonymous, r#"{"Policies": [{"Name": "builtin/global-read-only"}]}"#);
    wait_until("DNS lists the service", || worker.port_of("db.service.consul").is_some());
    server.up(&server.manifest("app.toml", APP));
    worker.wait_for_web();

    server.power_off();
    wait_for_response("No known Consul servers");
    assert_eq!(worker.port_of("db.service.consul"), Some(5432));
}
