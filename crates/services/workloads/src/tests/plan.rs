use serde_json::{Value, json};
use synod_k8s::{MeshProvider, ObjectKind};
use synod_kube::{KubeError, WatchEvent};

use super::{by_name, ready, template, waiting};
use crate::cache::{ObjectCache, OwnedObjects};
use crate::desired::to_objects;
use crate::object::{DesiredObject, ObservedObject};
use crate::plan::{Action, Goal, Planner};
use crate::pod::Pod;

/// Parses a list such as `Secret/a Deployment/web/old`. The third part is a workload's version.
fn objects(list: &str) -> Vec<Value> {
    let objects = list.split_whitespace().map(|text| {
        let parts: Vec<_> = text.split('/').collect();
        let spec = json!({"template": parts.get(2).copied().map(template)});
        json!({"kind": parts[0], "metadata": {"name": parts[1]}, "spec": spec})
    });
    objects.collect()
}

fn observe(desired: &DesiredObject, spec_fields: &Value) -> ObservedObject {
    let mut body = desired.body.clone();
    body["metadata"]["uid"] = desired.id.1.clone().into();
    body["metadata"]["managedFields"] =
        json!([{"manager": "synod", "operation": "Apply", "fieldsV1": {"f:spec": spec_fields}}]);
    ObservedObject::read(&body)
}

fn plan(goal: Goal, desired: &str, existing: &str, pods: &[Pod]) -> String {
    let existing = to_objects(objects(existing));
    let existing = existing.iter().map(|old| (old.id.clone(), observe(old, &json!({}))));
    let owned = OwnedObjects { objects: existing.collect(), pods: by_name(pods) };
    let actions = Planner { desired: &to_objects(objects(desired)), owned: &owned }.plan(goal);
    let words = actions.iter().map(|action| match action {
        Action::Apply(new) => format!("+{}/{}", new.id.0, new.id.1),
        Action::Patch { id, .. } => format!("~{}/{}", id.0, id.1),
        Action::Delete { id, .. } => format!("-{}/{}", id.0, id.1),
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn old_values_outlive_old_pods() {
    let (old, new) = ("Secret/a Deployment/web/old", "Secret/b Deployment/web/new");
    assert_eq!(plan(Goal::Wait, new, old, &[]), "+Secret/b");
    assert_eq!(plan(Goal::Run, new, old, &[]), "+Secret/b +Deployment/web");
    let (both, pods) = (format!("Secret/a {new}"), [ready("p", "old"), ready("q", "new")]);
    assert_eq!(plan(Goal::Run, new, &both, &pods), "");
    assert_eq!(plan(Goal::Run, new, &both, &pods[1..]), "-Secret/a");
    assert_eq!(plan(Goal::Remove, "", new, &pods), "-Deployment/web");
    assert_eq!(plan(Goal::Remove, "", "Secret/b", &pods), "");
    assert_eq!(plan(Goal::Remove, "", "Secret/b", &[]), "-Secret/b");
}

#[test]
fn old_kind_serves_until_new_kind_is_ready() {
    let (new, both) = ("DaemonSet/web/new", "Deployment/web/old DaemonSet/web/new");
    assert_eq!(plan(Goal::Run, new, both, &[ready("p", "old"), waiting("q", "new", "")]), "");
    assert_eq!(
        plan(Goal::Run, new, both, &[ready("p", "old"), ready("q", "new")]),
        "-Deployment/web"
    );
}

#[test]
fn stuck_pod_is_deleted_unless_new_version_is_broken_too() {
    let (set, stuck) = ("StatefulSet/web/new", || waiting("p", "old", "ImagePullBackOff"));
    assert_eq!(plan(Goal::Run, set, set, &[stuck(), ready("q", "old")]), "-Pod/p");
    assert_eq!(plan(Goal::Run, set, set, &[stuck(), waiting("q", "new", "")]), "");
}

#[test]
fn removed_policy_is_deleted_once_the_others_are_applied() {
    let (old, new) = ("NetworkPolicy/a", "NetworkPolicy/b");
    assert_eq!(plan(Goal::Run, new, old, &[]), "+NetworkPolicy/b");
    assert_eq!(plan(Goal::Run, new, &format!("{old} {new}"), &[]), "-NetworkPolicy/a");
    let (desired, mut owned) = (to_objects(objects(new)), OwnedObjects::default());
    assert!(!Planner { desired: &desired, owned: &owned }.is_applied());
    owned.objects.insert(desired[0].id.clone(), observe(&desired[0], &json!({})));
    assert!(Planner { desired: &desired, owned: &owned }.is_applied());
}

#[test]
fn missing_mesh_does_not_stop_the_loop() {
    let mut cache = ObjectCache::new(Some(MeshProvider::NetworkPolicy));
    for kind in crate::cache::KINDS {
        cache.apply((kind, WatchEvent::Listed(Vec::new())));
    }
    assert!(!cache.is_complete());
    let error = KubeError::Status { code: 403, message: String::new() };
    cache.apply((ObjectKind::NetworkPolicy, WatchEvent::Failed(error)));
    assert!(cache.is_complete());
}

#[test]
fn task_runs_alone_and_once() {
    let running = [ready("task", "old")];
    assert_eq!(plan(Goal::Run, "Job/b/new", "Job/web/old", &running), "-Job/web");
    assert_eq!(plan(Goal::Run, "Job/b/new", "", &running), "");
    assert_eq!(plan(Goal::Run, "Job/b/new", "", &[]), "+Job/b");
    assert_eq!(plan(Goal::Done, "Job/b/new", "", &[]), "");
    assert_eq!(plan(Goal::Run, "Job/web/new", "Job/web/old", &running), "");
}

#[test]
fn field_that_another_client_took_is_drift() {
    let spec = json!({"ports": [{"port": 80, "name": "http"}], "selector": {"a": "b"}});
    let desired = DesiredObject::new(json!({"kind": "Service", "spec": spec})).unwrap();
    let matches = |port: u16, fields: Value| {
        let key = format!(r#"k:{{"port":{port},"protocol":"TCP"}}"#);
        observe(&desired, &json!({"f:selector": {}, "f:ports": {key: fields}})).matches(&desired)
    };
    assert!(matches(80, json!({".": {}, "f:port": {}, "f:name": {}})));
    assert!(!matches(80, json!({".": {}, "f:port": {}})));
    assert!(!matches(81, json!({".": {}, "f:port": {}, "f:name": {}})));
}
