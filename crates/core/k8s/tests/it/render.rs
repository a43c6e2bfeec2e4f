use serde_json::{Value, json};
use synod_k8s::{
    Installation, RenderError, SecretValue, ServiceValues, render_routes, render_service,
};
use synod_spec::App;

use crate::{app, of_kind};

fn try_render(app: &App, secret: &[u8]) -> Result<Vec<Value>, RenderError> {
    let values = ServiceValues {
        secrets: [("key".into(), SecretValue { current: secret.into(), previous: Vec::new() })]
            .into(),
        token: "t0ken".into(),
        revision: format!("{secret:?}"),
        ..ServiceValues::default()
    };
    render_service(app, &app.services["web"], &values, &Installation::default())
}

fn workload(text: &str, secret: &str) -> Value {
    try_render(&app(text), secret.as_bytes()).unwrap().pop().unwrap()
}

fn template(text: &str) -> Value {
    workload(text, "hunter2")["spec"]["template"].take()
}

fn variable(text: &str, name: &str) -> Value {
    let template = template(text);
    let mut variables = template["spec"]["containers"][0]["env"].as_array().unwrap().iter();
    variables.find(|it| it["name"] == name).map_or(Value::Null, |it| it["value"].clone())
}

#[test]
fn chooses_workload_and_update_strategy() {
    for (text, kind, pointer, expected) in [
        ("", "Deployment", "/strategy/type", json!("Recreate")),
        ("instances = 2", "Deployment", "/strategy/rollingUpdate/maxSurge", json!(0)),
        ("ports.http = 80", "Deployment", "/strategy/rollingUpdate/maxUnavailable", json!(0)),
        (
            "ports.http = 80\nupdate.parallel = 3",
            "Deployment",
            "/strategy/rollingUpdate/maxSurge",
            json!(3),
        ),
        ("env.N = '${instance.slot}'", "StatefulSet", "/replicas", json!(1)),
        (
            "volumes.db = '/db'",
            "StatefulSet",
            "/template/spec/volumes/0/persistentVolumeClaim/claimName",
            json!("shop.db"),
        ),
        ("kind = 'daemon'", "DaemonSet", "/updateStrategy/rollingUpdate/maxSurge", json!(0)),
        ("kind = 'task'\nrestart.tries = 3", "Job", "/backoffLimit", json!(2)),
    ] {
        let workload = workload(text, "");
        assert_eq!(workload["kind"], kind, "{text}");
        assert_eq!(workload["spec"].pointer(pointer), Some(&expected), "{text}");
    }
}

#[test]
fn unrelated_changes_keep_the_template() {
    let with = |rest| template(&format!("ports.http.port = 80\n{rest}"));
    for rest in [
        "instances = 5",
        "deadline = '1s'",
        "ports.http.publish = '0.0.0.0:80'",
        "[service.db]\nimage = 'db'\nports.sql = 5432",
        "[route.web]\nto = 'web'",
    ] {
        assert_eq!(with(rest), with(""), "{rest}");
    }
}

#[test]
fn new_value_changes_the_workload_only_if_it_rolls() {
    for (text, rolls) in [
        ("env.KEY = '${secret.key}'", true),
        ("files.key = 'secret.key'", true),
        ("files.key = 'secret.key'\nreload = 'none'", false),
        ("files.key = 'secret.key'\nreload = 'none'\nenv.KEY = '${secret.key}'", true),
        ("kind = 'task'", true),
    ] {
        assert_eq!(workload(text, "old") != workload(text, "new"), rolls, "{text}");
    }
}

#[test]
fn templates_only_refer_to_secrets() {
    let text = "env.DSN = 'db://$(me):${secret.key}@db'";
    assert_eq!(variable(text, "DSN"), "db://$$(me):$(SYNOD_SECRET_KEY)@db");
    assert_eq!(
        variable(text, "OTEL_EXPORTER_OTLP_HEADERS"),
        "authorization=Bearer%20$(SYNOD_TOKEN)"
    );
    let template = template(text).to_string();
    assert!(!template.contains("hunter2") && !template.contains("t0ken"), "{template}");
    let error = try_render(&app(text), b"\xff").unwrap_err().to_string();
    assert!(error.starts_with("service.web.env: secret key is not text"), "{error}");
}

#[test]
fn policies_and_routes_are_reached_through_the_gateways() {
    let text = "needs = ['db']\nenv.SHOP = '${route.api.url}'
        [service.api]\nimage = 'api'\nports.http = 'auto'\ndeadline = '1s'
        [service.db]\nimage = 'postgres'\nports.sql = { port = 5432, proto = 'tcp' }
        [route.api]\npath = '/api'\nto = 'api'\n[route.unused]\nto = 'api'";
    assert_eq!(variable(text, "API_URL"), "http://api-http-gateway:7981");
    assert_eq!(variable(text, "DB_URL"), "postgresql://db:5432");
    assert_eq!(variable(text, "SHOP"), "http://shop-api-route:7981/api");
    let routes = render_routes(&app(text), &Installation::default());
    assert_eq!(Vec::from_iter(routes.iter().map(|it| &it["metadata"]["name"])), ["shop-api-route"]);
}

#[test]
fn loopback_port_is_not_made_public() {
    for (address, is_public) in [("127.0.0.1", false), ("0.0.0.0", true)] {
        let app = app(&format!("ports.http = {{ port = 80, publish = '{address}:81' }}"));
        let objects = try_render(&app, b"").unwrap();
        let services = of_kind(&objects, "Service");
        assert_eq!(services.iter().any(|it| it["spec"]["type"] == "LoadBalancer"), is_public);
    }
}

#[test]
fn claim_names_are_stable_and_differ_between_apps() {
    let claim = |name: &str| {
        let objects = try_render(&App { name: name.into(), ..app("data = 'd'") }, b"").unwrap();
        objects.last().unwrap()["spec"]["volumeClaimTemplates"][0]["metadata"]["name"].clone()
    };
    assert_eq!(claim("shop"), "data-da005c31d1");
    assert_ne!(claim("shop"), claim("blog"));
}

#[test]
fn task_shares_the_claim_of_its_service() {
    let text = "kind = 'task'\ndata = 'd'\n[service.db]\nimage = 'db'\ndata = 'd'\nneeds = ['web']";
    let claim = &template(text)["spec"]["volumes"][0]["persistentVolumeClaim"];
    assert_eq!(claim["claimName"], "data-da005c31d1-db-0");
}

#[test]
fn new_token_changes_the_workload() {
    let app = app("");
    let with = |token: &str| {
        let values = ServiceValues { token: token.into(), ..ServiceValues::default() };
        render_service(&app, &app.services["web"], &values, &Installation::default()).unwrap().pop()
    };
    assert_ne!(with("old"), with("new"));
}

#[test]
fn empty_entry_point_makes_run_the_command() {
    for (text, expected) in [
        ("", json!([null, ["a"]])),
        ("entrypoint = []", json!([["a"], null])),
        ("entrypoint = ['e']", json!([["e"], ["a"]])),
    ] {
        let container = &template(&format!("run = ['a']\n{text}"))["spec"]["containers"][0];
        assert_eq!(json!([container["command"], container["args"]]), expected);
    }
}
