//! Tests service addresses, routes and the registry.

use serde_json::Value;

use crate::home::{TestHome, get};

#[test]
fn services_reach_each_other_at_stable_addresses() {
    let home = TestHome::new();
    let manifest = home.manifest(
        "reach.toml",
        r#"
app = "reach"
[service.api]
run = "$TEST_SERVICE"
ports = { http = "auto" }
instances = 2
[service.web]
run = "$TEST_SERVICE"
ports = { http = "auto" }
needs = ["api"]
env = { ENV_OF_API = "${service.api.url}/env/SYNOD_SERVICE" }
"#,
    );
    home.up(&manifest);
    let (status, body) = home.get("web.reach.localhost", "/fetch/ENV_OF_API");
    assert_eq!((status, body.as_str()), (200, "api"));
    let pids: std::collections::BTreeSet<String> =
        (0..4).map(|_| home.get("api.reach.localhost", "/pid").1).collect();
    assert_eq!(pids.len(), 2, "requests are balanced over both instances");
}

#[test]
fn routes_match_host_and_path_and_split_by_weight() {
    let home = TestHome::new();
    let manifest = home.manifest(
        "split.toml",
        r#"
app = "split"
[service.old]
run = "$TEST_SERVICE"
ports = { http = "auto" }
[service.new]
run = "$TEST_SERVICE"
ports = { http = "auto" }
[route.main]
path = "/shop"
to = [{ service = "old", weight = 90 }, { service = "new", weight = 10 }]
[route.only-new]
host = "new.example"
to = "new"
"#,
    );
    home.up(&manifest);
    let port = home.gateway_port();
    let responses: Vec<String> = (0..300)
        .map(|_| get(port, "split.localhost", "/shop/x").expect("the gateway responds").1)
        .collect();
    let new = responses.iter().filter(|body| body.ends_with("of new")).count();
    assert!((5..=80).contains(&new), "about 10 % of 300 go to new: {new}");
    assert_eq!(home.get("new.example", "/").1, "/ of new");
    assert_eq!(home.get("split.localhost", "/other").0, 404);
    assert_eq!(home.get("nobody.example", "/").0, 404);
}

#[test]
fn unready_service_returns_503_with_reason() {
    let home = TestHome::new();
    let manifest = home.manifest(
        "sick.toml",
        "app = \"sick\"\n[service.a]\nrun = \"$TEST_SERVICE never-ready\"\n\
         ports = { http = \"auto\" }\nhealth.ready = \"http:/healthz\"\n",
    );
    let text = manifest.to_str().expect("text");
    let output = home.run_until_stderr(&["up", text, "--detach", "--wait", "5s"], &["listening"]);
    output.expect_code(5);
    output.expect_stderr("SYN-0008");
    let (status, body) = home.get("a.sick.localhost", "/");
    assert_eq!(status, 503, "{body}");
    let problem: Value = serde_json::from_str(&body).expect("a problem document");
    let detail = problem["detail"].as_str().expect("a detail");
    assert!(detail.contains("sick/a"), "{detail}");
}

#[test]
fn registry_lists_ready_instances() {
    let home = TestHome::new();
    let manifest = home.manifest(
        "listed.toml",
        "app = \"listed\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = { http = \"auto\", admin = \"auto\" }\n",
    );
    home.up(&manifest);
    let output = home.run(["services", "--output", "json"]);
    output.expect_code(0);
    let listing: Value = serde_json::from_str(&output.stdout()).expect("JSON");
    let rows = listing["services"].as_array().expect("a list");
    assert_eq!(rows.len(), 1, "{listing:#}");
    assert_eq!(rows[0]["health"], "passing");
    let port = rows[0]["ports"]["http"]["number"].as_u64().expect("a port");
    let (status, _) =
        get(u16::try_from(port).expect("a port"), "x", "/healthz").expect("read response");
    assert_eq!(status, 200);
    let addresses = rows[0]["reached_at"].as_object().expect("an address for each port");
    assert_eq!(addresses.keys().collect::<Vec<_>>(), ["admin", "http"]);
    for list in ["services", "ps"] {
        let listing = home.run([list]).stdout();
        for (port, url) in addresses {
            let address = format!("{port}={}", url.as_str().expect("text"));
            assert!(listing.contains(&address), "{address}: {listing}");
        }
    }
}

#[test]
fn warns_of_conflicting_route() {
    let home = TestHome::new();
    let app = |name: &str| {
        format!(
            "app = \"{name}\"\n[service.a]\nrun = \"$TEST_SERVICE\"\nports = {{ http = \"auto\" }}\n\
             [route.main]\nhost = \"shared.example\"\nto = \"a\"\n"
        )
    };
    home.up(&home.manifest("one.toml", &app("one")));
    let output = home.up(&home.manifest("two.toml", &app("two")));
    output.expect_stderr("the gateway rejected");
    home.run(["ps"]).expect_stderr("the gateway rejected");
}

#[test]
fn explain_shows_the_route_its_policies_and_their_rejections() {
    let home = TestHome::new();
    let manifest = r#"
app = "told"
[service.api]
run = "$TEST_SERVICE"
ports = { http = "auto" }
[route.site]
to = "api"
[route.admin]
path = "/admin"
headers = { tier = "gold" }
rewrite.prefix = "/internal"
max_body = "1KiB"
to = "api"
[route.closed]
path = "/closed"
deny = ["127.0.0.1"]
to = "api"
"#;
    home.up(&home.manifest("told.toml", manifest));
    let explain = |args: &str| home.run(format!("route explain {args}").split(' '));
    let expected = format!(
        "listener  http://127.0.0.1:{} (loopback)
route     told/admin
policy    max_body: 1KiB (0 rejected)
rewrite   told.localhost/internal/7?q
action    forward
target    told/api, port http: 100%, 1 ready
note      route told/site also matches, but has lower precedence
",
        home.gateway_port()
    );
    assert_eq!(explain("POST told.localhost/admin/7?q --header Tier:gold").stdout(), expected);
    for (args, code, text) in [
        ("GET told.localhost/admin", 0, "told/admin needs `/admin` (tier: gold)"),
        ("GET told.localhost/Closed", 3, "403: the request would bypass"),
        ("GET https://told.localhost/", 3, "404"),
        ("GET ftp://told.localhost/", 2, ""),
        ("GET told.localhost --header broken", 2, ""),
    ] {
        let output = explain(args);
        output.expect_code(code);
        assert!(output.stdout().contains(text), "{args}: {}", output.stdout());
    }
    assert_eq!(home.get("told.localhost", "/closed").0, 403);
    home.wait_for("api", "the rejection to be counted", |_| {
        let output = explain("GET told.localhost/closed --output json").stdout();
        serde_json::from_str::<Value>(&output).unwrap()["policies"][0]["rejected"] == 1
    });
}
