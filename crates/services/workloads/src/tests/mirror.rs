use serde_json::json;
use synod_jobs::InstanceReport;
use synod_placement::{Job, JobSummary, ObservedInstance, ServiceState, TaskRun, summary};
use synod_registry::InstanceHealth::{self, Draining, Failing, Passing};

use super::{by_name, job, pod, ready, waiting};
use crate::mirror::PodMirror;
use crate::object::WorkloadCondition;
use crate::pod::Pod;

struct Mirrored {
    job: Job,
    condition: Option<WorkloadCondition>,
    now_ms: u64,
    reports: Vec<InstanceReport>,
    health: Vec<InstanceHealth>,
}

impl Mirrored {
    fn new(keys: &str) -> Self {
        Self { job: job(keys), condition: None, now_ms: 1, reports: vec![], health: vec![] }
    }

    /// Mirrors `pods`, and checks that a second round would write nothing.
    fn update(&mut self, pods: &[Pod]) -> JobSummary {
        let (pods, stored) = (by_name(pods), std::mem::take(&mut self.reports));
        let mirror = PodMirror {
            job: &self.job,
            pods: &pods,
            stored: &observed(&stored),
            slot_count: self.job.spec.instances,
            wait_reasons: &[],
            condition: self.condition.clone(),
            has_values: true,
            serial: 1,
            now_ms: self.now_ms,
        };
        self.reports = mirror.instances();
        let registered = self.reports.iter().filter_map(|report| mirror.registration(report));
        self.health = registered.map(|registration| registration.health).collect();
        let stored = &observed(&self.reports);
        assert_eq!(
            PodMirror { stored, now_ms: self.now_ms + 1, ..mirror }.instances(),
            self.reports
        );
        summary(&self.job, stored)
    }
}

fn observed(reports: &[InstanceReport]) -> Vec<ObservedInstance<'_>> {
    let pairs = reports.iter().map(|report| (&report.instance, report.status.as_ref()));
    pairs.map(|(instance, status)| ObservedInstance { instance, status }).collect()
}

#[test]
fn registration_follows_readiness_and_termination() {
    let unready = pod("a", "new", json!({"state": {"running": {}}}));
    let mut terminating = ready("a", "new");
    terminating.meta.is_terminating = true;
    let mut web = Mirrored::new("");
    for (pod, health) in [
        (unready.clone(), None),
        (ready("a", "new"), Some(Passing)),
        (unready, Some(Failing)),
        (terminating, Some(Draining)),
    ] {
        web.update(&[pod]);
        assert_eq!((web.health.pop(), &*web.reports[0].instance.id), (health, "web-0-1"));
    }
}

#[test]
fn worker_without_probe_is_not_ready_at_once() {
    let pods = [Pod { started_ms: Some(1), ..ready("a", "new") }];
    let mut worker = Mirrored::new("");
    assert_eq!(worker.update(&pods).state, ServiceState::Starting);
    worker.now_ms += 4000;
    assert_eq!(worker.update(&pods).state, ServiceState::Ready);
}

#[test]
fn counts_stay_right_whichever_pod_is_deleted() {
    for survivor in ["a", "b"] {
        let mut web = Mirrored::new("instances = 2");
        web.update(&[ready("a", "old"), ready("b", "old")]);
        let rolling = [ready(survivor, "old"), ready("c", "new"), waiting("d", "new", "")];
        assert_eq!(web.update(&rolling).state, ServiceState::Updating);
        web.job.spec.instances = 1;
        assert_eq!(web.update(&[ready("d", "new")]).state, ServiceState::Ready);
    }
}

#[test]
fn failures_keep_the_words_of_kubernetes() {
    let crashing = json!({
        "restartCount": 2,
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"reason": "OOMKilled", "exitCode": 137}},
    });
    for (pod, failures, reason) in [
        (
            pod("a", "new", crashing),
            3,
            "CrashLoopBackOff: ran out of memory and was killed (OOMKilled)",
        ),
        (waiting("a", "new", "ImagePullBackOff"), 3, "ImagePullBackOff"),
        (waiting("a", "new", "ContainerCreating"), 0, "ContainerCreating"),
    ] {
        let mut web = Mirrored::new("");
        assert_eq!(web.update(&[pod]).reason.unwrap(), reason);
        assert_eq!(web.reports[0].instance.failures, failures);
    }
}

#[test]
fn task_counts_attempts_and_stays_done_without_its_pod() {
    let run =
        |name, code: i32| pod(name, "new", json!({"state": {"terminated": {"exitCode": code}}}));
    let (mut task, runs) =
        (Mirrored::new("kind = 'task'"), [run("task-a", 1), run("task-b", 1), run("task-c", 0)]);
    assert_eq!(task.update(&runs[..2]).state, ServiceState::Failed);
    assert_eq!((task.reports.len(), task.reports[0].instance.failures), (1, 2));
    assert_eq!(task.update(&runs).state, ServiceState::Done);
    assert_eq!(task.update(&[]).state, ServiceState::Done);
    task.job.restart_nonce += 1;
    assert_eq!(task.update(&[]).state, ServiceState::Pending);
}

#[test]
fn only_a_lasting_rejection_is_a_failure() {
    let mut web = Mirrored::new("");
    web.condition = Some(WorkloadCondition::Rejected("exceeded quota".into()));
    assert_eq!(web.update(&[]).reason.unwrap(), "exceeded quota");
    web.now_ms += 5000;
    assert_eq!(web.update(&[]).state, ServiceState::Failed);
    // An apply resets the backoff.
    web.reports[0].instance.not_before_ms = 0;
    assert_eq!(web.update(&[]).state, ServiceState::Pending);
}

#[test]
fn lost_run_keeps_its_instance_until_the_run_names_it() {
    let (task, mut run) = (job("kind = 'task'"), TaskRun { number: 1, ..TaskRun::default() });
    let mirror = |run: &TaskRun, pods: &[Pod], stored: &[InstanceReport]| {
        let mirror = PodMirror {
            job: &task,
            pods: &by_name(pods),
            stored: &observed(stored),
            slot_count: 1,
            wait_reasons: &[],
            condition: None,
            has_values: true,
            serial: 1,
            now_ms: 1,
        };
        Vec::from_iter(mirror.run_instance(run))
    };
    let running = mirror(&run, &[ready("task", "new")], &[]);
    assert_eq!(mirror(&run, &[], &running), running);
    run.instance = Some(running[0].instance.id.clone());
    assert_eq!(mirror(&run, &[], &running), []);
    let failed = pod("task", "new", json!({"state": {"terminated": {"exitCode": 1}}}));
    let exited = mirror(&run, &[failed], &running);
    assert_eq!((exited[0].instance.run, exited[0].instance.failures), (Some(1), 0));
    assert_eq!(mirror(&run, &[], &exited), exited);
}
