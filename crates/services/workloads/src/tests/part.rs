use std::sync::Arc;

use serde_json::{Value, json};
use synod_jobs::{MirroredApp, Versioned};
use synod_k8s::ObjectKind;
use synod_k8s::ServicePart::{self, Canary, Main, Run};
use synod_kube::WatchEvent;
use synod_placement::{Job, Rollout};
use synod_store::Revision;

use super::{job, ready, template, waiting};
use crate::cache::{CacheItem, ObjectCache};
use crate::meta::Owner;
use crate::object::ObservedObject;
use crate::order::AppView;
use crate::part::PartView;
use crate::plan::Goal;
use crate::pod::Pod;

/// Returns the goal of `part`. Each Pod also gives its part a workload of its version.
fn goal(job: &Job, part: ServicePart, pods: &[(ServicePart, Pod)]) -> Goal {
    let owner = |part| Owner::new("a", "web").with_part(part);
    let (mut state, mut cache) = (MirroredApp::default(), ObjectCache::default());
    let (value, revision) = (Arc::new(job.clone()), Revision::ZERO);
    state.jobs.insert("web".into(), Versioned { value, created: revision, revision });
    for (part, mut pod) in pods.iter().cloned() {
        let mut workload =
            ObservedObject::read(&json!({"spec": {"template": template(&pod.stamp.version)}}));
        (pod.meta.owner, workload.meta.owner) = (owner(part), owner(part));
        workload.meta.name = format!("{part:?}");
        cache.apply((ObjectKind::Deployment, WatchEvent::Changed(CacheItem::Object(workload))));
        cache.apply((ObjectKind::Pod, WatchEvent::Changed(CacheItem::Pod(pod))));
    }
    PartView::new(AppView { name: "a", state: &state, cache: &cache }, &owner(part)).unwrap().goal()
}

#[test]
fn canary_stays_until_it_fails_or_the_main_workload_has_rolled() {
    let mut web = job("ports.http = 80\nupdate.canary = ['5%']");
    let mut rollout = Rollout::new(1, web.spec.rollout.clone().unwrap());
    web.stable = Some(Box::new(Job { version: "old".into(), ..web.clone() }));
    let pods = [(Main, ready("a", "old")), (Canary, ready("b", "new")), (Main, ready("c", "new"))];
    let mut goals = |rollout: &Rollout, pods: &[_]| {
        web.set_rollout(rollout.clone());
        [Main, Canary].map(|part| goal(&web, part, pods))
    };
    assert_eq!(goals(&rollout, &[]), [Goal::Run, Goal::Run]);
    assert_eq!(goals(&rollout, &pods[..2]), [Goal::KeepPods, Goal::Run]);
    rollout.fail(String::new());
    assert_eq!(goals(&rollout, &pods[..2]), [Goal::KeepPods, Goal::Remove]);
    rollout.promote();
    assert_eq!(goals(&rollout, &pods), [Goal::Run, Goal::Wait]);
    assert_eq!(goals(&rollout, &pods[1..]), [Goal::Run, Goal::Remove]);
}

#[test]
fn run_gets_one_job_which_stays_only_for_its_log() {
    let mut task = job("kind = 'task'");
    let running = [(Run(1), ready("task", "old"))];
    assert_eq!(goal(&task, Run(1), &running), Goal::Remove);
    task.runs.push(0);
    assert_eq!(goal(&task, Run(1), &[]), Goal::Run);
    assert_eq!(goal(&task, Run(1), &running), Goal::Wait);
    task.runs.list[0].instance = Some("web-0-1".into());
    assert_eq!(goal(&task, Run(1), &[]), Goal::Wait);
    task.runs.cancel_all("");
    assert_eq!(goal(&task, Run(1), &running), Goal::KeepLog);
    let stuck = [(Run(1), waiting("task", "new", "ImagePullBackOff"))];
    assert_eq!(goal(&task, Run(1), &stuck), Goal::Remove);
}

#[test]
fn runs_on_the_same_data_take_turns() {
    let mut task = job("kind = 'task'\ndata = 'd'");
    task.runs.push(0);
    task.runs.push(0);
    assert_eq!([1, 2].map(|number| goal(&task, Run(number), &[])), [Goal::Run, Goal::Wait]);
    task.runs.list[0].instance = Some("web-0-1".into());
    assert_eq!([Main, Run(2)].map(|part| goal(&task, part, &[])), [Goal::Wait, Goal::Wait]);
}

#[test]
fn applied_object_omits_defaults_and_foreign_fields() {
    let fields = json!({"f:spec": {"f:template": {r#"k:{"name":"a"}"#: {".": {}, "f:name": {}}}}});
    let observed = ObservedObject::read(&json!({
        "metadata": {"managedFields": [{"manager": "synod", "operation": "Apply", "fieldsV1": fields}]},
        "spec": {"paused": false, "template": [{"name": "a", "tty": false}, {"name": "b"}]},
    }));
    let applied: Value = serde_json::from_str(&observed.applied.unwrap()).unwrap();
    assert_eq!(applied, json!({"spec": {"template": [{"name": "a"}]}}));
}
