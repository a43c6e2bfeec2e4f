//! Finds the reasons why Pods do not run, in their statuses and in Events.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::names;

/// The problems by service name, which is unique in a namespace.
pub type PodProblems = BTreeMap<String, PodProblem>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodProblem {
    pub namespace: String,
    /// The object as `kubectl` names it, such as `pod/db-0`.
    pub object: String,
    /// Kubernetes' word for the problem, such as `ImagePullBackOff`.
    pub reason: String,
    pub message: String,
    /// The last warnings about the Pod and its volume claims.
    pub events: Vec<String>,
}

const EVENTS_MAX: usize = 3;

/// Keeps one problem for each service: that of its newest object.
#[derive(Default)]
pub struct ProblemFinder {
    /// Warnings by object, oldest first.
    warnings: BTreeMap<String, Vec<Warning>>,
    /// Each problem with its time. Kubernetes' timestamps are in UTC, so they sort as text.
    problems: BTreeMap<String, (String, PodProblem)>,
}

struct Warning {
    uid: String,
    at: String,
    reason: String,
    message: String,
}

impl ProblemFinder {
    /// Adds an Event of the type `Warning`. All of them must precede the Pods.
    pub fn add_warning(&mut self, event: &Value) {
        let [kind, name, uid, namespace] =
            ["kind", "name", "uid", "namespace"].map(|key| text(&event["involvedObject"][key]));
        let at = text(&event["lastTimestamp"]).max(text(&event["eventTime"]));
        let (reason, message) = (text(&event["reason"]), text(&event["message"]));
        let message = message.replace("(combined from similar events): ", "");
        let object = format!("{}/{name}", kind.to_lowercase());
        if reason == "FailedCreate" {
            let suffixed = name.rsplit_once('-').filter(|_| kind == "ReplicaSet" || kind == "Job");
            let service = suffixed.map_or(name.as_str(), |(service, _)| service);
            self.record(
                service,
                at,
                PodProblem { namespace, object, reason, message, events: Vec::new() },
            );
        } else {
            let all = self.warnings.entry(object).or_default();
            all.insert(all.partition_point(|it| it.at <= at), Warning { uid, at, reason, message });
        }
    }

    pub fn add_pod(&mut self, pod: &Value) {
        let metadata = &pod["metadata"];
        let service = text(&metadata["labels"][names::SERVICE_LABEL]);
        let created = text(&metadata["creationTimestamp"]);
        // A newer Pod shows that the controller has succeeded since.
        if self
            .problems
            .get(&service)
            .is_some_and(|(at, it)| it.reason == "FailedCreate" && *at < created)
        {
            self.problems.remove(&service);
        }
        let object = format!("pod/{}", text(&metadata["name"]));
        let warnings_of = |object: &str| self.warnings.get(object).into_iter().flatten();
        let own: Vec<_> = warnings_of(&object).filter(|it| metadata["uid"] == it.uid).collect();
        let Some((reason, message)) = state(pod, &own) else { return };
        let claims = items(&pod["spec"]["volumes"])
            .filter(|_| reason == "Unschedulable" || reason == "Pending")
            .filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
            .flat_map(|claim| warnings_of(&format!("persistentvolumeclaim/{claim}")));
        // The kubelet repeats the container's state in Events.
        let is_new = |it: &&Warning| {
            it.reason != "BackOff" && !it.message.starts_with("Error: ") && it.message != message
        };
        let events = own.into_iter().chain(claims).filter(is_new).rev().take(EVENTS_MAX);
        let events = events.map(|it| format!("{}: {}", it.reason, it.message)).collect();
        let namespace = text(&metadata["namespace"]);
        self.record(&service, created, PodProblem { namespace, object, reason, message, events });
    }

    fn record(&mut self, service: &str, at: String, problem: PodProblem) {
        if self.problems.get(service).is_none_or(|(other, _)| *other <= at) {
            self.problems.insert(service.to_owned(), (at, problem));
        }
    }

    #[must_use]
    pub fn finish(self) -> PodProblems {
        self.problems.into_iter().map(|(service, (_, problem))| (service, problem)).collect()
    }
}

/// Returns a reason and a message, unless the Pod is ready, done, terminating or just starting.
fn state(pod: &Value, warnings: &[&Warning]) -> Option<(String, String)> {
    let status = &pod["status"];
    let condition = |name: &str, value: &str| {
        items(&status["conditions"]).find(|it| it["type"] == name && it["status"] == value)
    };
    if condition("Ready", "True").is_some()
        || status["phase"] == "Succeeded"
        // The Pod of a failed run stays only for its log.
        || status["phase"] == "Failed" && pod["metadata"]["labels"][names::PART_LABEL].is_string()
        || pod["metadata"]["deletionTimestamp"].is_string()
    {
        return None;
    }
    let explained = |it: &Value| Some((it["reason"].as_str()?.to_owned(), text(&it["message"])));
    if let Some(found) = explained(condition("PodScheduled", "False").unwrap_or(status)) {
        return Some(found);
    }
    if pod["spec"]["nodeName"].is_null() {
        return Some(("Pending".into(), "the Pod has no node yet".into()));
    }
    let container =
        items(&status["containerStatuses"]).find(|it| it["name"] == names::CONTAINER)?;
    let state = &container["state"];
    let last_exit = state.get("terminated").unwrap_or(&container["lastState"]["terminated"]);
    let waiting = explained(&state["waiting"]);
    let last_warning = |reasons: &[&str]| {
        let warning = warnings.iter().rfind(|it| reasons.contains(&it.reason.as_str()))?;
        Some((warning.reason.clone(), warning.message.clone()))
    };
    match waiting.as_ref().map(|(reason, _)| reason.as_str()) {
        Some("ContainerCreating") => {
            last_warning(&["FailedAttachVolume", "FailedCreatePodSandBox", "FailedMount"])
        }
        Some(reason) if reason != "CrashLoopBackOff" => waiting,
        _ if state["running"].is_object() => last_warning(&["NodeNotReady", "Unhealthy"]),
        _ if last_exit["reason"] == "OOMKilled" || last_exit["reason"] == "StartError" => {
            explained(last_exit)
        }
        _ => {
            // A failed startup or liveness probe makes the kubelet stop the container.
            let probe = warnings
                .iter()
                .rfind(|it| it.reason == "Unhealthy" && !it.message.starts_with("Readiness"));
            let was_stopped = [0, 137, 143].iter().any(|code| last_exit["exitCode"] == *code);
            if let Some(probe) =
                probe.filter(|it| was_stopped && it.at >= text(&last_exit["startedAt"]))
            {
                return Some((probe.reason.clone(), probe.message.clone()));
            }
            // The kubelet may report a container that backs off as terminated.
            waiting.or_else(|| Some(("CrashLoopBackOff".into(), last_warning(&["BackOff"])?.1)))
        }
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().trim().to_owned()
}

fn items(value: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the reason for a Pod that was created at time 5.
    fn reason(
        container: &Value,
        (kind, uid, at, reason): (&str, &str, &str, &str),
    ) -> Option<String> {
        let mut finder = ProblemFinder::default();
        finder.add_warning(&json!({
            "involvedObject": {"kind": kind, "name": "my-db-0", "uid": uid},
            "lastTimestamp": at, "reason": reason,
        }));
        finder.add_pod(&json!({
            "metadata": {
                "name": "my-db-0", "uid": "new", "creationTimestamp": "5",
                "labels": {"synod/service": "my-db"},
            },
            "spec": {"nodeName": "a"},
            "status": {"containerStatuses": [container]},
        }));
        finder.finish().remove("my-db").map(|problem| problem.reason)
    }

    #[test]
    fn ignores_outdated_events() {
        let running = json!({"name": "main", "state": {"running": {}}});
        assert_eq!(reason(&running, ("Pod", "new", "6", "Unhealthy")).unwrap(), "Unhealthy");
        assert_eq!(reason(&running, ("Pod", "old", "4", "Unhealthy")), None);
        assert_eq!(
            reason(&running, ("ReplicaSet", "", "5", "FailedCreate")).unwrap(),
            "FailedCreate"
        );
        assert_eq!(reason(&running, ("ReplicaSet", "", "4", "FailedCreate")), None);
    }

    #[test]
    fn finds_the_cause_of_a_crash_loop() {
        for (exit, code, expected) in [
            ("OOMKilled", 137, "OOMKilled"),
            ("Error", 137, "Unhealthy"),
            ("Error", 1, "CrashLoopBackOff"),
        ] {
            let container = json!({
                "name": "main", "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                "lastState": {"terminated": {"reason": exit, "exitCode": code, "startedAt": "5"}},
            });
            assert_eq!(reason(&container, ("Pod", "new", "6", "Unhealthy")).unwrap(), expected);
        }
    }
}
