//! Tests how running apps read configurations at `$SYNOD_URL`.

use std::io::{BufRead, BufReader, Write, read_to_string};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::home::{TestHome, WAIT_TIMEOUT};

const SHOP: &str = r#"
[config.prices]
format = "yaml"
value = "tea: 3 # euros\n"
[config.motd]
value = "hello"
"#;
const EVENTS: &str = "accept: text/event-stream\r\n";

/// A client with the API address and token of one instance.
struct ConfigClient {
    address: String,
    token: String,
}

impl ConfigClient {
    fn up(home: &TestHome, app: &str, configs: &str) -> Self {
        let service = "[service.web]\nrun = \"$TEST_SERVICE\"\nports.http = \"auto\"";
        let manifest = format!("app = \"{app}\"\n{service}\n{configs}");
        home.up(&home.manifest(&format!("{app}.toml"), &manifest));
        let variable = |name| home.get(&format!("web.{app}.localhost"), &format!("/env/{name}")).1;
        Self {
            address: variable("SYNOD_URL").replace("http://", ""),
            token: variable("SYNOD_TOKEN"),
        }
    }

    /// Uses HTTP/1.0, whose streams have no chunk headers.
    fn send(&self, path: &str, headers: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).expect("connect");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("set timeout");
        let token = &self.token;
        let request =
            format!("GET /v1/{path} HTTP/1.0\r\nauthorization: Bearer {token}\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).expect("send request");
        stream
    }

    #[track_caller]
    fn get(&self, path: &str, headers: &str, status: u16) -> ConfigResponse {
        ConfigResponse::receive(self.send(path, headers), status)
    }
}

struct ConfigResponse {
    head: String,
    body: BufReader<TcpStream>,
}

impl ConfigResponse {
    #[track_caller]
    fn receive(stream: TcpStream, status: u16) -> Self {
        let mut response = Self { head: String::new(), body: BufReader::new(stream) };
        response.head = response.next_block();
        assert!(response.head.starts_with(&format!("HTTP/1.0 {status}")), "{}", response.head);
        response
    }

    /// Reads up to an empty line.
    fn next_block(&mut self) -> String {
        let lines = (&mut self.body).lines().map(|line| line.expect("read line"));
        lines.take_while(|line| !line.is_empty()).map(|line| line + "\n").collect()
    }

    /// Returns the id and the data of the next event.
    fn next_event(&mut self) -> (String, Value) {
        let mut blocks = std::iter::repeat_with(|| self.next_block()).take(5);
        let event = blocks.find(|block| !block.starts_with(':')).expect("an event");
        (field(&event, "id").into(), serde_json::from_str(field(&event, "data")).expect("JSON"))
    }

    fn if_none_match(&self) -> String {
        format!("if-none-match: {}\r\n", field(&self.head, "etag"))
    }

    fn text(self) -> String {
        read_to_string(self.body).expect("read body")
    }
}

fn field<'a>(block: &'a str, name: &str) -> &'a str {
    block.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).expect(name)
}

fn set(home: &TestHome, path: &str, value: &str) {
    home.run(["config", "set", path, value, "--app", "shop", "--no-wait"]).expect_code(0);
}

#[test]
fn readers_receive_changes() {
    let home = TestHome::new();
    let shop = ConfigClient::up(&home, "shop", SHOP);
    let first = shop.get("config/prices", "", 200);
    let known = first.if_none_match();
    assert_eq!(field(&first.head, "content-type"), "application/yaml");
    assert_eq!(first.text(), "tea: 3 # euros\n");
    assert_eq!(shop.get("config/prices?format=json", &known, 200).text(), "{\"tea\":3}\n");
    assert_eq!(shop.get("config/motd", "accept: application/json\r\n", 200).text(), "\"hello\"\n");
    assert_eq!(shop.get("config/prices", &known, 304).if_none_match(), known);
    shop.get("config/prices?wait=1ms", &known, 304);
    shop.get("config/prices?wait=soon", &known, 400);
    shop.get("config/nothing", EVENTS, 404);

    // More readers wait than the admin API allows, and another configuration wakes none of them.
    let polls: Vec<_> = (0..150).map(|_| shop.send("config/prices?wait=10m", &known)).collect();
    let mut stream = shop.get("config/prices", EVENTS, 200);
    let (first_id, data) = stream.next_event();
    assert_eq!(data, json!({ "version": 1, "text": "tea: 3 # euros\n", "value": { "tea": 3 } }));
    let motd = "a\r\n\nid: 1\rdata: b";
    set(&home, "motd", motd);
    assert_eq!(shop.get("config/motd", EVENTS, 200).next_event().1["text"], motd);
    set(&home, "prices.tea", "4");
    for poll in polls {
        let response = ConfigResponse::receive(poll, 200);
        assert_eq!(field(&response.head, "x-synod-config-version"), "2");
        assert_eq!(response.text(), "tea: 4 # euros\n");
    }
    assert_eq!(stream.next_event().1["version"], 2);

    set(&home, "prices.tea", "5");
    let resume = |id| shop.get("config/prices", &format!("{EVENTS}last-event-id: {id}\r\n"), 200);
    let (newest_id, data) = resume(first_id).next_event();
    assert_eq!(data["version"], 3);
    assert_eq!(resume(newest_id).next_block(), ": keep-alive\n");

    let spring = shop.get("spring/prices/default/main", "", 200).text();
    assert!(spring.contains(r#"{"name":"synod:prices","source":{"tea":5}}"#), "{spring}");
    shop.get("spring/prices/default/develop", "", 404);
    shop.get("spring/main/prices-default.yml", "", 404);
    shop.get("spring/motd/default", "", 422);

    home.run(["daemon", "stop"]).expect_code(0);
    assert!(stream.text().contains("tea: 5"));
}

#[test]
fn readers_follow_their_manifest() {
    let home = TestHome::new();
    ConfigClient::up(&home, "shop", SHOP);
    let till = ConfigClient::up(&home, "till", "[config.shared]\nfrom = \"shop/prices\"");
    till.get("config/prices", "", 404);
    assert!(!till.get("spring/prices/default", "", 200).text().contains("tea"));
    let known = till.get("config/shared", "", 200).if_none_match();
    let mut stream = till.get("config/shared", EVENTS, 200);
    assert_eq!(stream.next_event().1["value"]["tea"], 3);

    // Both configurations are at version 1.
    ConfigClient::up(&home, "till", "[config.shared]\nfrom = \"shop/motd\"");
    assert_eq!(stream.next_event().1["text"], "hello");
    assert_eq!(till.get("config/shared", &known, 200).text(), "hello");
    set(&home, "motd", "bye");
    assert_eq!(stream.next_event().1["text"], "bye");

    let poll = till.send("config/shared?wait=10m", "if-none-match: *\r\n");
    ConfigClient::up(&home, "till", "");
    ConfigResponse::receive(poll, 404);
    assert!(!stream.text().contains("data"));
}
