mod mirror;
mod part;
mod plan;

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use synod_manifest::ManifestOptions;
use synod_placement::{Bindings, DataDirectories, Job, JobState, TaskRuns};

use crate::pod::Pod;
use crate::stamp::{PodStamp, STAMP_ANNOTATION};

/// Returns a job of the version `new`.
fn job(keys: &str) -> Job {
    let text = format!("app = 'a'\n[service.web]\nimage = 'web'\n{keys}");
    let app = synod_manifest::parse(&text, Path::new("/app.toml"), &ManifestOptions::default());
    Job {
        app: "a".into(),
        spec: app.unwrap().services.remove("web").unwrap(),
        version: "new".into(),
        restart_nonce: 0,
        manual_restart_nonce: 0,
        state: JobState::Run,
        environment: None,
        directories: DataDirectories::default(),
        bindings: Bindings::default(),
        values_digest: None,
        stable: None,
        rollout: None,
        scaling: None,
        runs: TaskRuns::default(),
    }
}

fn template(version: &str) -> Value {
    let stamp = PodStamp { version: version.into(), ..PodStamp::default() };
    json!({"metadata": {"annotations": {STAMP_ANNOTATION: json!(stamp).to_string()}}})
}

/// Returns a Pod of the workload `web`. The Pod belongs to a Job if its name starts with `task`.
fn pod(name: &str, version: &str, mut container: Value) -> Pod {
    let ready = if container["ready"] == true { "True" } else { "False" };
    container["name"] = "main".into();
    let mut pod = template(version);
    pod["metadata"]["name"] = name.into();
    pod["metadata"]["ownerReferences"] = json!([{"uid": "web"}]);
    pod["spec"]["restartPolicy"] = if name.starts_with("task") { "Never" } else { "Always" }.into();
    pod["status"] = json!({
        "podIP": "192.0.2.1",
        "conditions": [{"type": "Ready", "status": ready}],
        "containerStatuses": [container],
    });
    Pod::read(&pod)
}

fn ready(name: &str, version: &str) -> Pod {
    pod(name, version, json!({"ready": true, "state": {"running": {}}}))
}

fn waiting(name: &str, version: &str, reason: &str) -> Pod {
    pod(name, version, json!({"state": {"waiting": {"reason": reason}}}))
}

fn by_name(pods: &[Pod]) -> BTreeMap<String, Pod> {
    pods.iter().map(|pod| (pod.meta.name.clone(), pod.clone())).collect()
}
