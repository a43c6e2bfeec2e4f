//! `[external.NAME]`, on one machine and in a cluster.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use serde_json::json;
use synod_testkit::reserved_address;

use super::{TestCluster, TestNode, wait_until};
use crate::console::ConsoleLink;
use crate::home::WAIT_TIMEOUT;

const APP: &str = "app = 'shop'\nexternal.pay.consul = 'billing'\nroute.site.to = 'pay'\n";

fn enable_api(node: &TestNode) -> SocketAddr {
    let api = reserved_address();
    node.shell(&format!("SYNOD_LISTEN_CONSUL={api} synod daemon restart")).expect_code(0);
    api
}

/// Retries, because a worker may not have reached its server yet.
fn put(api: SocketAddr, path: &str, body: &str) {
    wait_until(path, || {
        let (mut stream, mut response) = (TcpStream::connect(api).unwrap(), String::new());
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let headers = format!("host: localhost\r\ncontent-length: {}", body.len());
        let request = format!("PUT /v1/agent/{path} HTTP/1.0\r\n{headers}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_to_string(&mut response).unwrap();
        &response[9..12] == "200"
    });
}

/// Starts a server that responds with `paid`, and registers it with a critical check.
fn register_billing(api: SocketAddr, host: &str) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            _ = stream.write_all(
                b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n\r\npaid",
            );
        }
    });
    let service = json!({"Name": "billing", "Address": host, "Port": port, "Check": {"TTL": "1h"}});
    put(api, "service/register", &service.to_string());
}

#[track_caller]
fn wait_for_response(node: &TestNode, host: &str, path: &str, expected: &str) {
    wait_until(expected, || node.get(host, path).1.contains(expected));
}

#[test]
fn needs_and_routes_follow_the_checks() {
    let node = TestNode::new("s1");
    let web = "[service.web]\nrun = '$TEST_SERVICE'\nports.http = 'auto'\nneeds = ['pay']\n\
               env.PAY = '${service.pay.url}/'";
    let manifest = node.manifest("app.toml", &format!("{APP}{web}"));
    node.run(["up", "-d"]).expect_stderr("has no Consul catalog");
    let api = enable_api(&node);
    register_billing(api, "localhost");
    std::thread::scope(|scope| {
        let up = scope.spawn(|| node.up(&manifest));
        wait_until("why names the check that web waits for", || {
            let report = node.run(["why", "shop/web"]).stdout();
            report.contains("fails check") && report.contains("web waits")
        });
        wait_until("web is held", || {
            node.instances(Some("web")).iter().any(|it| it["state"] == "waiting")
        });
        put(api, "check/pass/service:billing", "");
        let link = ConsoleLink::find_in(&up.join().unwrap().stderr());
        let cookie = link.open();
        for page in ["/services", "/service?name=pay"] {
            link.wait_for_text(&cookie, page, ">billing");
        }
    });
    wait_for_response(&node, "shop.localhost", "/", "paid");
    wait_for_response(&node, "web.shop.localhost", "/fetch/PAY", "paid");
    assert!(node.ok(&["services"]).contains("consul:billing"));
    assert_eq!(node.json(&["services"])["external"][0]["used_by"], json!(["shop/pay"]));
    let top = node.ok(&["top"]);
    assert!(top.lines().any(|row| row.starts_with("shop/pay") && row.contains(" 1/1 ")), "{top}");

    node.ok(&["stop", "shop/pay"]);
    wait_for_response(&node, "shop.localhost", "/", "it is stopped");
    node.ok(&["restart", "shop/pay"]);
    put(api, "check/fail/service:billing", "");
    wait_for_response(&node, "shop.localhost", "/", "fails check");
}

#[test]
fn loopback_instance_of_a_worker_is_reached_from_each_node() {
    let cluster = TestCluster::start(1, 1);
    let nodes @ [server, _] = ["s1", "w1"].map(|name| cluster.node(name));
    let [_, api] = nodes.map(enable_api);
    assert!(nodes[1].ok(&["daemon", "status"]).contains(&format!("consul     {api}")));
    server.up(&server.manifest("app.toml", APP)).expect_stderr("has no registered instance");
    register_billing(api, "127.0.0.1");
    put(api, "check/pass/service:billing", "");
    for node in nodes {
        wait_for_response(node, "pay.shop.localhost", "/", "paid");
    }
    put(api, "service/deregister/billing", "");
    for node in nodes {
        wait_for_response(node, "pay.shop.localhost", "/", "has no registered instance");
    }
}

#[test]
fn moved_service_keeps_its_catalog_name() {
    let node = TestNode::new("s1");
    enable_api(&node);
    node.up(&node.manifest("shop.toml", &format!("{APP}external.pay.tag = 'v2'")));
    let bank = "app = 'bank'\n[service.api]\nrun = '$TEST_SERVICE'\nports.http = 'auto'\n";
    let listed = |name| format!("{bank}consul = {{ name = '{name}', tags = 'v2' }}");
    node.up(&node.manifest("bank.toml", &listed("billing")));
    wait_until("the route reaches the service", || node.get("shop.localhost", "/").0 == 200);

    let instance_id =
        || node.json(&["services"])["services"][0]["instance"].as_str().unwrap().to_owned();
    let before = instance_id();
    node.up(&node.manifest("bank.toml", &listed("other")));
    wait_for_response(&node, "shop.localhost", "/", "has no registered instance");
    assert_eq!(instance_id(), before);
}
