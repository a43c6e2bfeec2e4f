use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Value, json};
use synod_k8s::MeshProvider::{Istio, Linkerd, NetworkPolicy};
use synod_k8s::{
    ExportOptions, ExportedApp, Installation, MeshProvider, ServiceValues, export, render_mesh,
    render_routes, render_service, service_environment,
};
use synod_manifest::{ManifestOptions, parse};
use synod_spec::App;

use crate::{of_kind, schema};

/// `rest` continues the table of `pay`.
fn shop(mesh: &str, allow: &str, rest: &str) -> App {
    let text = format!(
        "app = 'shop'\nmesh = {mesh}\nallow = {{ {allow} }}
        route.site.to = 'web'
        saga.buy.steps = [{{ name = 'a', call = 'pay:/charges' }}]
        service.seed = {{ image = 'x', kind = 'task', needs = ['db'] }}
        service.web = {{ image = 'x', ports.http = 80, health.ready = 'http:/up?a', needs = ['pay'] }}
        [service.db]\nimage = 'x'\nhealth.ready = 'exec:true'
        ports.sql = {{ proto = 'tcp', port = 5432, publish = 5432 }}
        ports.open = {{ proto = 'grpc', port = 81, publish = '0.0.0.0:81' }}
        [service.pay]\nimage = 'x'\nports.http = 8000\nhealth.ready = 'exec:true'\n{rest}"
    );
    parse(&text, Path::new("/shop/app.toml"), &ManifestOptions::default()).expect(&text)
}

fn installation(provider: MeshProvider) -> Installation {
    Installation { mesh: Some(provider), ..Installation::default() }
}

fn validated(objects: Vec<Value>) -> Vec<Value> {
    let ids = objects.iter().map(|it| format!("{} {}", it["kind"], it["metadata"]["name"]));
    assert_eq!(BTreeSet::from_iter(ids).len(), objects.len());
    let groups = ["istio.io/", "linkerd.io/", "\"networking.k8s.io/"];
    for object in &objects {
        if groups.iter().any(|group| object["apiVersion"].to_string().contains(group)) {
            assert_eq!(schema::validate(object), Ok(()), "{object}");
        }
    }
    objects
}

fn policies(provider: MeshProvider, app: &App) -> Vec<Value> {
    validated(render_mesh(app, &installation(provider)).unwrap())
}

fn exported(mesh: Option<MeshProvider>, app: &App) -> ExportedApp {
    let cluster = Installation { mesh, ..Installation::default() };
    let options = ExportOptions { configs: BTreeMap::new(), cluster, gateway: "edge".into() };
    let ExportedApp { objects, omissions } = export(app, &options).unwrap();
    ExportedApp { objects: validated(objects), omissions }
}

fn service_objects(provider: MeshProvider, app: &App, name: &str) -> Vec<Value> {
    let values = ServiceValues::default();
    render_service(app, &app.services[name], &values, &installation(provider)).unwrap()
}

fn account(name: &str) -> Value {
    let objects = service_objects(Istio, &shop("true", "", ""), name);
    of_kind(&objects, "ServiceAccount")[0]["metadata"]["name"].clone()
}

fn spec<'a>(objects: &'a [Value], kind: &str, name: &str) -> &'a Value {
    let found = of_kind(objects, kind).into_iter().find(|it| it["metadata"]["name"] == name);
    found.map_or(&Value::Null, |object| &object["spec"])
}

#[test]
fn istio_allows_by_account_port_method_and_path() {
    let allow =
        "pay = ['saga.buy POST,PUT /charges/*', 'web * /a/**', 'route.site :http'], web = []";
    let objects = policies(Istio, &shop("true", allow, ""));
    let rules = |name| &spec(&objects, "AuthorizationPolicy", name)["rules"];
    let rule = |account: Value, operation: Value| json!({ "from": [{ "source": { "serviceAccounts": [account] } }], "to": [{ "operation": operation }] });
    let charges =
        json!({ "ports": ["8000"], "methods": ["POST", "PUT"], "paths": ["/charges/{*}"] });
    let expected = [
        rule("synod-gateway".into(), json!({ "ports": ["8000"] })),
        rule(account("web"), json!({ "ports": ["8000"], "paths": ["/a/{**}", "/a"] })),
        rule("synod-server".into(), charges),
    ];
    assert_eq!(*rules("shop.pay"), json!(expected));
    for name in ["shop", "shop.web"] {
        assert_eq!(spec(&objects, "AuthorizationPolicy", name)["action"], "ALLOW");
        assert_eq!(*rules(name), Value::Null);
    }
    assert_eq!(
        spec(&objects, "Service", "pay-mesh")["ports"],
        json!([{ "name": "port-8000", "port": 8000 }])
    );
}

#[test]
fn only_a_public_port_is_open_to_everyone() {
    let app = shop("true", "", "");
    let istio = policies(Istio, &app);
    let rules = spec(&istio, "AuthorizationPolicy", "shop.db")["rules"].as_array().unwrap();
    let open = Vec::from_iter(rules.iter().filter(|rule| rule["from"].is_null()));
    assert_eq!(open, [&json!({ "to": [{ "operation": { "ports": ["81"] } }] })]);
    let authentication = spec(&istio, "PeerAuthentication", "shop.db");
    assert_eq!(authentication["mtls"]["mode"], "STRICT");
    assert_eq!(authentication["portLevelMtls"], json!({ "81": { "mode": "PERMISSIVE" } }));

    let linkerd = policies(Linkerd, &app);
    let required =
        |name| &spec(&linkerd, "AuthorizationPolicy", name)["requiredAuthenticationRefs"];
    assert_eq!(*required("shop.db.81"), json!([]));
    assert_eq!(required("shop.db.5432")[0]["name"], "shop.db.5432");

    let network = policies(NetworkPolicy, &app);
    let rules = &spec(&network, "NetworkPolicy", "shop.db")["ingress"];
    let callers = rules[0]["from"].as_array().unwrap().iter();
    let callers = callers.map(|peer| &peer["podSelector"]["matchLabels"]["synod/service"]);
    assert_eq!(Vec::from_iter(callers), ["db", "seed"]);
    assert_eq!(
        rules.as_array().unwrap()[1..],
        [json!({ "ports": [{ "protocol": "TCP", "port": 81 }] })]
    );
}

/// Lists the routes of a Server with their callers.
fn linkerd_routes(objects: &[Value], server: &str) -> BTreeSet<String> {
    let routes = of_kind(objects, "HTTPRoute").into_iter();
    let describe = |route: &Value| {
        let (name, request) =
            (route["metadata"]["name"].as_str().unwrap(), &route["spec"]["rules"][0]["matches"][0]);
        let accounts = spec(objects, "MeshTLSAuthentication", name)["identityRefs"].as_array();
        let mut words =
            vec![&request["method"], &request["path"]["type"], &request["path"]["value"]];
        words.extend(accounts.into_iter().flatten().map(|it| &it["name"]));
        let anyone = json!("anyone");
        let is_open =
            spec(objects, "AuthorizationPolicy", name)["requiredAuthenticationRefs"] == json!([]);
        words.extend(is_open.then_some(&anyone));
        Vec::from_iter(words.iter().filter_map(|word| word.as_str())).join(" ")
    };
    routes.filter(|it| it["spec"]["parentRefs"][0]["name"] == server).map(describe).collect()
}

#[test]
fn linkerd_routes_keep_broader_callers_and_probes() {
    let allow =
        "pay = ['route.site * /a/**', 'saga.buy GET,PUT /a/*/b.c', 'saga.buy POST /d', 'web']";
    let objects = policies(Linkerd, &shop("true", allow, ""));
    let expected = [
        r"GET RegularExpression ^/a/[^/]+/b\.c$ synod-gateway synod-server",
        r"PUT RegularExpression ^/a/[^/]+/b\.c$ synod-gateway synod-server",
        "POST Exact /d synod-server",
        "PathPrefix /",
        "PathPrefix /a synod-gateway",
    ];
    assert_eq!(linkerd_routes(&objects, "shop.pay.8000"), expected.map(str::to_owned).into());
    assert_eq!(
        spec(&objects, "MeshTLSAuthentication", "shop.pay.8000")["identityRefs"],
        json!([{ "kind": "ServiceAccount", "name": account("web") }])
    );
    let expected = ["GET Exact /up anyone", "PathPrefix /"];
    assert_eq!(linkerd_routes(&objects, "shop.web.80"), expected.map(str::to_owned).into());
}

#[test]
fn audit_mode_denies_nothing() {
    let app = shop("'audit'", "", "");
    let istio = policies(Istio, &app);
    for policy in of_kind(&istio, "AuthorizationPolicy") {
        assert_eq!(policy["metadata"]["annotations"]["istio.io/dry-run"], "true");
    }
    assert!(!json!(istio).to_string().contains("STRICT"));
    let linkerd =
        json!([policies(Linkerd, &app), service_objects(Linkerd, &app, "pay")]).to_string();
    assert!(linkerd.contains("\"audit\"") && !linkerd.contains("\"deny\""));
}

#[test]
fn egress_is_a_network_policy_with_every_provider() {
    for provider in MeshProvider::ALL {
        let objects =
            policies(provider, &shop("true", "", "egress = ['192.0.2.7/24:443', '*:25']"));
        let rules = &spec(&objects, "NetworkPolicy", "shop.pay.egress")["egress"];
        let ports = json!([{ "protocol": "TCP", "port": 443 }]);
        assert_eq!(
            rules[2],
            json!({ "to": [{ "ipBlock": { "cidr": "192.0.2.0/24" } }], "ports": ports })
        );
        assert_eq!(rules[3]["to"][0]["ipBlock"]["cidr"], "0.0.0.0/0");
        let kinds = objects.iter().map(|it| synod_k8s::ObjectKind::of(it).unwrap());
        // The loop prunes only the kinds that it watches.
        for kind in kinds.filter(|kind| *kind != synod_k8s::ObjectKind::Service) {
            assert!(provider.kinds().contains(&kind), "{kind}");
        }
    }
}

#[test]
fn refuses_what_a_provider_cannot_enforce() {
    let attached = "[route.slow]\nfor = 'pay'\nrate = { limit = '1/s', by = 'route' }";
    for (provider, mesh, allow, rest, key) in [
        (Istio, "true", "pay = ['node.a']", "", "allow.pay"),
        (Istio, "true", "pay = ['blog/*']", "", "allow.pay"),
        (Istio, "true", "pay = ['web :9000']", "", "allow.pay"),
        (Istio, "true", "route.site = ['pay']", "", "allow.route.site"),
        (Istio, "true", "", "deadline = '1s'", "service.pay"),
        (Istio, "true", "", attached, "route.slow.for"),
        (Istio, "true", "", "egress = ['example.org']", "service.pay.egress"),
        (Istio, "'audit'", "", "egress = []", "service.pay.egress"),
        (Linkerd, "true", "pay = ['web PURGE /a']", "", "allow.pay"),
        (Linkerd, "true", "pay = ['web GET /a/*', 'db GET /*/b']", "", "allow.pay"),
        (Linkerd, "true", "pay = ['web GET /a/**', 'db * /a/b']", "", "allow.pay"),
        (Linkerd, "true", "", "health.live = 'tcp:http'", "service.pay.health.live"),
        (NetworkPolicy, "true", "pay = ['web GET /a']", "", "allow.pay"),
        (NetworkPolicy, "'audit'", "", "", "mesh"),
    ] {
        let found = render_mesh(&shop(mesh, allow, rest), &installation(provider)).expect_err(key);
        assert_eq!(Vec::from_iter(found.iter().map(|it| &it.key)), [key], "{allow}{rest}");
    }
    let found = render_mesh(&shop("true", "", ""), &Installation::default()).unwrap_err();
    assert!(found[0].remedy.contains("synod kube install"));
    policies(NetworkPolicy, &shop("true", "pay = ['blog/*', 'web :9000']", ""));
}

#[test]
fn meshed_service_has_no_address_at_the_gateways() {
    let app = shop("true", "pay = ['saga.buy']", "deadline = '1s'");
    policies(Istio, &app);
    assert_eq!(service_environment(&app)["PAY_URL"], "http://pay:8000");
}

#[test]
fn pods_get_an_account_and_a_sidecar_but_keep_their_selector() {
    let (meshed, plain) = (shop("true", "", ""), shop("false", "", ""));
    for (provider, marker) in [(Istio, "sidecar.istio.io/inject"), (Linkerd, "linkerd.io/inject")] {
        let spec = |app| service_objects(provider, app, "web").pop().unwrap()["spec"].take();
        assert_eq!(spec(&meshed)["template"]["spec"]["serviceAccountName"], account("web"));
        assert!(spec(&meshed)["template"]["metadata"].to_string().contains(marker));
        assert_eq!(spec(&meshed)["selector"], spec(&plain)["selector"]);
    }
}

#[test]
fn app_without_mesh_ignores_the_provider() {
    let (app, none) = (shop("false", "", "deadline = '1s'"), Installation::default());
    for provider in MeshProvider::ALL {
        assert!(policies(provider, &app).is_empty());
        assert_eq!(render_routes(&app, &installation(provider)), render_routes(&app, &none));
        assert_eq!(exported(Some(provider), &app).objects, exported(None, &app).objects);
        for (name, service) in &app.services {
            let expected = render_service(&app, service, &ServiceValues::default(), &none);
            assert_eq!(service_objects(provider, &app, name), expected.unwrap());
        }
    }
}

#[test]
fn export_leaves_out_the_rules_that_it_lists() {
    let app = shop("true", "pay = ['node.a', 'saga.buy'], web = ['route.site']", "");
    for provider in MeshProvider::ALL {
        let ExportedApp { objects, omissions } = exported(Some(provider), &app);
        let keys = omissions.iter().map(|it| &it.key).filter(|key| key.starts_with("allow."));
        assert_eq!(Vec::from_iter(keys), ["allow.pay", "allow.web"]);
        assert!(!json!(objects).to_string().contains("synod-"));
        for name in ["shop.pay", "shop.web"] {
            assert!(spec(&objects, "AuthorizationPolicy", name)["rules"].is_null());
            assert!(spec(&objects, "NetworkPolicy", name)["ingress"].is_null());
        }
        assert!(spec(&objects, "AuthorizationPolicy", "shop.pay.8000").is_null());
    }
    assert!(exported(None, &app).omissions.iter().any(|it| it.key == "mesh"));
}

#[test]
fn attached_route_sends_calls_through_the_gateways() {
    let app =
        shop("false", "", "[route.slow]\nfor = 'pay'\nrate = { limit = '1/s', by = 'route' }");
    assert_eq!(service_environment(&app)["PAY_URL"], "http://pay-http-gateway:7981");
    assert!(spec(&service_objects(Istio, &app, "pay"), "Service", "pay-http-gateway").is_object());
    let ExportedApp { objects, omissions } = exported(None, &app);
    assert!(omissions.iter().any(|it| it.key == "route.slow.for"));
    assert_eq!(of_kind(&objects, "HTTPRoute").len(), 1);
}
