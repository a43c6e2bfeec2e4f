//! Tests of the keys for rollouts, autoscaling, scheduled tasks and singletons.

use synod_manifest::{ManifestOptions, expand};
use synod_spec::BasisPoints;

use crate::{app, read_with};

const MANIFEST: &str = r#"
    app = "a"
    subscription.s = { on = "x", to = "api:/events" }
    service.leader = { run = "x", singleton = true }
    service.report = { kind = "task", run = "x", schedule = "0 3 * * *", overlap = "replace" }
    service.shell = { kind = "task", run = "x", schedule = "manual", history = 1 }
    [service.api]
    run = "x"
    ports.http = "auto"
    instances = { min = 2, max = 20, cpu = "60%", requests = "5/10s", lag = 1000 }
    update = { canary = ["0.07%", "2.5%"], parallel = 3, gate = { errors = "1%", p99 = "+20%" } }
    [service.web]
    run = "x"
    ports.http = "auto"
    update = { blue_green = true, promote = "manual", hold = "24h", gate = false }
    [profile.off.service]
    api = { instances = 2, update.canary = [] }
    leader.singleton = false
    report.schedule = false
    shell.schedule = false
    web.update.blue_green = false
"#;

#[test]
fn keys_are_read_and_round_trip() {
    let parsed = app(MANIFEST);
    let api = &parsed.services["api"];
    let rollout = api.rollout.as_ref().unwrap();
    assert_eq!(rollout.steps, [BasisPoints(7), BasisPoints(250)]);
    assert_eq!((rollout.hold.as_secs(), rollout.deadline.as_secs()), (60, 660));
    assert_eq!((api.instances, api.autoscale.unwrap().requests_per_hour), (2, Some(1800)));
    assert_eq!(app(&expand(&parsed)), parsed);
}

#[test]
fn profile_switches_each_feature_off() {
    let options = ManifestOptions { profile: Some("off".into()), ..ManifestOptions::default() };
    for service in read_with(MANIFEST, &options).unwrap().services.into_values() {
        let features = (service.rollout, service.autoscale, service.schedule, service.singleton);
        assert_eq!(features, (None, None, None, false), "{}", service.name);
    }
}
