use serde_json::json;
use synod_document::ConfigContent;
use synod_k8s::{ExportOptions, ExportedApp, Installation, export};
use synod_spec::ConfigFormat;

use crate::{app, of_kind};

fn exported(text: &str) -> ExportedApp {
    let configs = [("motd".into(), ConfigContent::new(ConfigFormat::Text, "hi"))].into();
    let options =
        ExportOptions { configs, cluster: Installation::default(), gateway: "edge".into() };
    export(&app(text), &options).unwrap()
}

#[test]
fn lists_omissions_and_does_not_refer_to_synod() {
    let ExportedApp { objects, omissions } = exported(
        "ports.http = 80\ndeadline = '1s'\nuser = 'www'\nenv.A = '${env.A}'\nfiles.key = 'secret.key'
        [service.plain]\nrun = 'x'\n[subscription.all]\non = ['*']\nto = 'web:/events'",
    );
    assert_eq!(
        Vec::from_iter(omissions.iter().map(|it| &it.key)),
        [
            "service.plain.image",
            "service.web.deadline",
            "service.web.user",
            "secret.env-A",
            "secret.key",
            "subscription.all"
        ]
    );
    assert_eq!(
        Vec::from_iter(objects.iter().map(|it| &it["kind"])),
        ["ConfigMap", "Service", "Deployment"]
    );
    let text = json!(objects).to_string();
    for word in ["SYNOD_URL", "SYNOD_TOKEN", "OTEL_", "managed-by", "gateway"] {
        assert!(!text.contains(word), "{word}: {text}");
    }
}

#[test]
fn protected_route_matches_but_forwards_nothing() {
    for policy in ["auth.basic.ann = 'secret.key'", "allow = ['10.0.0.0/8']", "deny = ['10.0.0.1']"]
    {
        let exported = exported(&format!(
            "ports.http = 80\n[route.admin]\npath = '/admin'\nto = 'web'\n{policy}"
        ));
        assert_eq!(
            of_kind(&exported.objects, "HTTPRoute")[0]["spec"]["rules"],
            json!([{ "matches": [{ "path": { "type": "PathPrefix", "value": "/admin" } }] }])
        );
        assert_eq!(exported.omissions.len(), 1);
    }
}

#[test]
fn host_has_routes_of_one_kind() {
    let text = "ports = { http = 80, rpc = { proto = 'grpc' } }\n[route.rpc]\npath = '/shop.Cart'\nto = 'web:rpc'";
    assert_eq!(
        of_kind(&exported(text).objects, "GRPCRoute")[0]["spec"]["rules"],
        json!([{
            "matches": [{ "method": { "service": "shop.Cart" } }],
            "backendRefs": [{ "name": "web", "port": 8080, "weight": 1 }],
        }])
    );
    let mixed = exported(&format!("{text}\n[route.web]\nto = 'web:http'"));
    assert_eq!(of_kind(&mixed.objects, "HTTPRoute").len(), 2);
}

#[test]
fn schedule_is_a_cron_job_that_is_suspended_unless_kubernetes_can_follow_it() {
    for (cron, is_suspended, omitted) in [
        ("0 3 * JUL WED", false, 0),
        ("manual", true, 0),
        ("* * * * * *", true, 1),
        ("0 0 L * *", true, 1),
    ] {
        let exported = exported(&format!("kind = 'task'\nschedule = '{cron}'"));
        let spec = &of_kind(&exported.objects, "CronJob")[0]["spec"];
        assert_eq!((&spec["suspend"], exported.omissions.len()), (&json!(is_suspended), omitted));
        assert_eq!(spec["jobTemplate"]["spec"]["backoffLimit"], 0);
    }
}

#[test]
fn autoscaler_owns_the_count_and_follows_only_cpu() {
    let ExportedApp { objects, omissions } = exported(
        "ports.http = 80\nresources.cpu = 0.5\nupdate.canary = ['5%']
        instances = { max = 4, cpu = '60%', requests = '9/s' }",
    );
    let metric = &of_kind(&objects, "HorizontalPodAutoscaler")[0]["spec"]["metrics"][0];
    assert_eq!(metric["containerResource"]["target"]["averageValue"], "300m");
    assert_eq!(of_kind(&objects, "Deployment")[0]["spec"].get("replicas"), None);
    let keys = Vec::from_iter(omissions.iter().map(|it| &it.key));
    assert_eq!(keys, ["service.web.update", "service.web.instances.requests"]);
}
