//! Tests of `mesh`, `[allow]`, `egress` and routes with `for`.

use synod_manifest::{ManifestOptions, expand};
use synod_spec::{MeshMode, NetworkMode};

use crate::{app, read_with};

const MESHED: &str = r#"
app = "shop"
mesh = "audit"

[allow]
stock = ["web :9000", "web :7000", "other/* get,Put /items/*/count", "node.* :admin * /**"]
next = []
route.site = ["web", "saga.*"]

[service]
web = { run = "x", ports.http = "auto", env.A = "b", egress = ["API.example.org:443", "10.0.0.0/8"] }
stock = { run = "x", ports = { http = "auto", admin = 9000, rpc.proto = "grpc" }, egress = [] }
next = { image = "next:1", ports = { web = 80, admin = 81, api = { port = 82, proto = "grpc" } } }

[route]
site.to = "web"
own = { for = "stock", rate = { limit = "5/s", by = "consumer" } }
admin = { for = "stock:admin", to = ["stock", "next", "web"], timeout = "30s", sticky = "consumer" }
rpc = { for = "stock:rpc", to = "next", headers.x-beta = "1" }
gone = { for = "stock", path = "/v0", respond.status = 410 }
"#;

fn strings(values: &[impl ToString]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}

#[test]
fn rules_are_normalized() {
    let mesh = app(MESHED).mesh.unwrap();
    assert_eq!(mesh.mode, MeshMode::Audit);
    assert_eq!(
        strings(&mesh.allow["stock"]),
        ["web :admin", "web :7000", "other/* GET,PUT /items/*/count", "node.* :admin * /**"]
    );
    assert_eq!(strings(&mesh.allow["route.site"]), ["web", "saga.*"]);
    assert_eq!(strings(&mesh.egress["web"]), ["api.example.org:443", "10.0.0.0/8"]);
    assert!(mesh.allow["next"].is_empty() && mesh.egress["stock"].is_empty());
}

#[test]
fn meshed_apps_survive_expansion() {
    let shop = format!("mesh = true\n{}", include_str!("../../testdata/shop.toml"));
    for parsed in [app(MESHED), app(&shop)] {
        assert_eq!(app(&expand(&parsed)), parsed);
    }
}

#[test]
fn profile_turns_the_mesh_on_and_isolates_plain_processes() {
    let text = r#"
        app = "a"
        mesh = false
        allow.s = ["s"]
        service.s = { run = "x", egress = [] }
        profile.prod.mesh = true
    "#;
    let plain = app(text);
    assert!(plain.mesh.is_none() && plain.services["s"].container.is_none());
    let options = ManifestOptions { profile: Some("prod".into()), ..ManifestOptions::default() };
    let meshed = read_with(text, &options).unwrap();
    assert!(meshed.mesh.is_some() && meshed.services["s"].is_meshed());
    assert_eq!(meshed.services["s"].network(), NetworkMode::Private);
}

#[test]
fn targets_default_to_ports_like_the_attached_one() {
    let routes = app(MESHED).routes;
    let targets = |name: &str| {
        Vec::from_iter(routes[name].to.iter().map(|to| format!("{}:{}", to.service, to.port)))
    };
    assert_eq!(targets("own"), ["stock:http"]);
    assert_eq!(targets("admin"), ["stock:admin", "next:admin", "web:http"]);
    assert_eq!(targets("rpc"), ["next:api"]);
    assert!(targets("gone").is_empty());
    assert!(routes["own"].host.is_empty() && routes["own"].timeout.is_zero());
}
