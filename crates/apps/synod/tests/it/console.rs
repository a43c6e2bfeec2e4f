//! Tests console access control and the gateway's index page. `interop/console.py` tests the pages
//! in a browser.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use crate::home::{TestHome, WAIT_TIMEOUT};
use crate::process_cluster::ProcessCluster;

const SECRET: &str = "a-secret-of-web";

/// A parsed console login link.
pub(crate) struct ConsoleLink {
    host: String,
    port: u16,
    target: String,
}

impl ConsoleLink {
    /// Parses the first link in `text`.
    pub(crate) fn find_in(text: &str) -> Self {
        let (_, url) =
            text.split_once("http://synod-").unwrap_or_else(|| panic!("no link in {text}"));
        let (authority, target) = url.lines().next().unwrap().split_once('/').unwrap();
        let (name, port) = authority.split_once(':').unwrap();
        Self {
            host: format!("synod-{name}"),
            port: port.parse().unwrap(),
            target: format!("/{target}"),
        }
    }

    pub(crate) fn request(&self, request: &str, headers: &[&str]) -> String {
        send_request(self.port, &format!("{}:{}", self.host, self.port), request, headers)
    }

    /// Returns the response for a page once it contains `text`.
    #[track_caller]
    pub(crate) fn wait_for_text(&self, cookie: &str, path: &str, text: &str) -> String {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let response = self.request(&format!("GET {path}"), &[cookie]);
            if response.contains(text) {
                return response;
            }
            assert!(Instant::now() < deadline, "{path} lacks {text}: {response}");
        }
    }

    /// Opens the link, and returns the session's `cookie` header.
    pub(crate) fn open(&self) -> String {
        let response = self.request(&format!("GET {}", self.target), &[]);
        assert!(
            response.starts_with("HTTP/1.1 303")
                && response.contains("location: /")
                && !response.contains("token"),
            "{response}"
        );
        let (_, cookie) = response.split_once("set-cookie: ").unwrap();
        format!("cookie: {}", cookie.split(';').next().unwrap())
    }
}

/// Sends a request and returns the raw response.
fn send_request(port: u16, host: &str, request: &str, headers: &[&str]) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let headers: String = headers.iter().flat_map(|header| [header, "\r\n"]).collect();
    write!(stream, "{request} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n{headers}\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn status(response: &str) -> &str {
    &response[9..12]
}

/// Starts an app, and returns the link that `up` prints.
fn up(home: &TestHome) -> ConsoleLink {
    let web = format!("run = '$TEST_SERVICE'\nports.http = 'auto'\nenv.KEY = '{SECRET}'");
    let text = format!("app = 'seen'\n[service.web]\n{web}\n[route.site]\nto = 'web'");
    ConsoleLink::find_in(&home.up(&home.manifest("seen.toml", &text)).stderr())
}

#[test]
fn link_is_single_use_and_session_is_bound_to_host() {
    let home = TestHome::new();
    let link = up(&home);
    assert_eq!(status(&link.request("GET /", &[])), "401");
    let login_request = format!("GET {}", link.target);
    assert_eq!(status(&link.request(&login_request, &["sec-purpose: prefetch"])), "401");
    let cookie = link.open();
    assert_eq!(status(&link.request(&login_request, &[])), "401");
    let tunnelled =
        send_request(link.port, &format!("{}:9", link.host), "GET /services", &[&cookie]);
    assert_eq!(status(&tunnelled), "200");
    assert!(tunnelled.contains("referrer-policy: same-origin"), "{tunnelled}");
    let wrong_host_response = send_request(link.port, "localhost", "GET /services", &[&cookie]);
    assert!(
        status(&wrong_host_response) == "421" && !wrong_host_response.contains(&link.host),
        "{wrong_host_response}"
    );

    home.run(["daemon", "restart"]).expect_code(0);
    assert_eq!(status(&link.request("GET /services", &[&cookie])), "200");
    home.run(["console", "--revoke"]).expect_code(0);
    assert_eq!(status(&link.request("GET /services", &[&cookie])), "401");
}

#[test]
fn actions_require_operator_and_same_origin() {
    let home = TestHome::new();
    up(&home);
    let link = ConsoleLink::find_in(&home.run(["console", "--name", "a tester"]).stdout());
    let operator = link.open();
    let viewer = ConsoleLink::find_in(&home.run(["console", "--viewer"]).stdout()).open();
    let same_origin = format!("origin: http://{}:{}", link.host, link.port);
    let other_port = format!("origin: http://{}:9", link.host);
    let stop = "POST /do/stop?app=seen&service=web";
    for headers in [&[&*viewer, &same_origin][..], &[&operator], &[&operator, &other_port]] {
        assert_eq!(status(&link.request(stop, headers)), "403", "{headers:?}");
    }
    assert_eq!(home.get("seen.localhost", "/pid").0, 200);
    assert_eq!(status(&link.request(stop, &[&operator, &same_origin])), "200");
    assert!(link.request("GET /changes", &[&viewer]).contains("a tester stopped web"));
}

#[test]
fn pages_hide_env_values() {
    let home = TestHome::new();
    let link = up(&home);
    let cookie = link.open();
    for page in ["/service?name=web", "/keys?key=apps/seen", "/keys?key=jobs/seen/web"] {
        let response = link.request(&format!("GET {page}"), &[&cookie]);
        assert!(response.contains("KEY") && !response.contains(SECRET), "{response}");
    }
}

/// Changes a variable in an `env_file`, and checks that the console names it without its value.
/// Returns the link and the cookie.
fn change_env_file(home: &TestHome, store: &str) -> (ConsoleLink, String) {
    let text = "app = 'seen'\n[service.web]\nrun = 'sleep 1000'\nenv_file = 'web.env'";
    let manifest = home.manifest("seen.toml", text);
    std::fs::write(home.path("web.env"), "SAME=1\nKEY=before").unwrap();
    let output = home.run(["up", manifest.to_str().unwrap(), "--detach", "--store", store]);
    let link = ConsoleLink::find_in(&output.stderr());
    let cookie = link.open();
    link.wait_for_text(&cookie, "/diff?to=1", "This is the first");
    std::fs::write(home.path("web.env"), format!("SAME=1\nKEY={SECRET}")).unwrap();
    home.up(&manifest);
    let page = link.wait_for_text(&cookie, "/diff?from=1&to=2", "KEY");
    assert!(!page.contains("SAME") && !page.contains(SECRET), "{page}");
    (link, cookie)
}

#[test]
fn shows_releases_and_keeps_earlier_versions() {
    let home = TestHome::new();
    let (link, cookie) = change_env_file(&home, "own");
    let versions = home.data_dir().join("console/versions/seen");
    assert!(!versions.exists());
    // These are the files that 0.2.0 writes.
    std::fs::create_dir_all(&versions).unwrap();
    for number in 1..=2 {
        let summary =
            format!(r#"{{"number":{number},"at_us":{number},"differences":[],"count":0}}"#);
        let settings = format!(r#"{{"service.web.run":{{"shown":"old-{number}"}}}}"#);
        std::fs::write(versions.join(number.to_string()), format!("{summary}\n{settings}\n"))
            .unwrap();
    }
    for (path, text) in [
        ("/changes", "KEY"),
        ("/diff", "Release 1 to 2"),
        ("/diff?to=3", "Release 3 of seen was not found"),
        ("/releases", "history=versions"),
        ("/diff?history=versions", "<ins>old-2</ins>"),
        ("/configs", "No configuration"),
        ("/secrets", "No secrets"),
        ("/config?name=x", "404 Not Found"),
        ("/secret?name=x", "404 Not Found"),
    ] {
        link.wait_for_text(&cookie, path, text);
    }
}

#[test]
fn records_versions_with_etcd() {
    let cluster = ProcessCluster::new(1);
    let home = TestHome::new();
    let store = cluster.client_url("n1").replace("http://", "etcd://");
    let (link, cookie) = change_env_file(&home, &store);
    link.wait_for_text(&cookie, "/diff", "service.web.variable.KEY");
    for path in ["/configs", "/config?name=x", "/secrets", "/secret?name=x", "/releases"] {
        link.wait_for_text(&cookie, path, "--store etcd://");
    }
}

#[test]
fn gateway_index_is_for_browsers_only() {
    let home = TestHome::new();
    let link = up(&home);
    let (port, html) = (home.gateway_port(), "accept: text/html,*/*");
    let page = send_request(port, &format!("localhost:{port}"), "GET /", &[html]);
    assert!(page.contains(&format!("href=\"http://seen.localhost:{port}/\"")), "{page}");
    assert!(!page.contains(&link.host), "{page}");
    for (host, request, headers) in [
        ("localhost", "GET /", &["accept: */*"][..]),
        ("localhost", "GET /other", &[html]),
        ("localhost", "GET /", &[html, "x-forwarded-for: 192.0.2.1"]),
        ("other.localhost", "GET /", &[html]),
    ] {
        let response = send_request(port, host, request, headers);
        assert!(status(&response) == "404" && response.contains("problem+json"), "{response}");
    }
}
