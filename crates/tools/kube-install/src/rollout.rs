//! Waits for the servers or the gateways, and explains a Pod that does not start.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde_json::Value;
use synod_k8s::{ObjectKind, names};
use synod_kube::{KubeClient, KubeError, PodLogOptions};
use synod_operation::{Failure, FailureKind, Reporter};
use tokio::time::sleep;

use crate::objects::metadata;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CLAIM_REMEDY: &str = "if the claim needs another --storage-class, run `synod kube uninstall` and delete the unbound claim first";

pub(crate) async fn wait(
    kube: &KubeClient,
    kind: ObjectKind,
    name: &str,
    timeout: Duration,
    reporter: &dyn Reporter,
) -> Result<()> {
    reporter.message(&format!("waiting for the Pods of {name}"));
    let (start, mut reported) = (Instant::now(), Vec::new());
    loop {
        let (pods, problems) = match poll(kube, kind, name).await {
            Ok(None) => return Ok(()),
            Ok(Some(pods)) => {
                let problems = pods.iter().filter_map(problem).collect();
                (pods, problems)
            }
            Err(error) => (Vec::new(), vec![error.to_string()]),
        };
        if start.elapsed() >= timeout {
            let mut lines = vec![format!(
                "{name} is not ready after {} s; Kubernetes keeps trying",
                timeout.as_secs()
            )];
            lines.extend(problems);
            lines.extend(details(kube, name, &pods).await);
            return Err(Failure::new(FailureKind::Unreachable, lines.join("\n")).into());
        }
        for problem in problems {
            // A new claim is unbound for a moment.
            if start.elapsed() > Duration::from_secs(10) && !reported.contains(&problem) {
                reporter.message(&problem);
                reported.push(problem);
            }
        }
        // Polling covers the workload and its Pods at once, and survives an outage.
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the Pods that are not ready, or `None` once the rollout is complete.
async fn poll(
    kube: &KubeClient,
    kind: ObjectKind,
    name: &str,
) -> Result<Option<Vec<Value>>, KubeError> {
    let workload = kube.get(kind, name).await?.unwrap_or_default();
    let status = &workload["status"];
    if status.is_null() || status["observedGeneration"] != workload["metadata"]["generation"] {
        return Ok(Some(Vec::new()));
    }
    let counts = ["replicas", "updatedReplicas", "readyReplicas"];
    if counts.iter().all(|count| status[count] == workload["spec"]["replicas"]) {
        return Ok(None);
    }
    let component = workload["metadata"]["labels"][names::COMPONENT_LABEL].as_str();
    let mut pods = list_pods(kube, component.unwrap_or_default()).await?;
    pods.retain(|pod| !is_ready(pod));
    // A StatefulSet's update waits for a quorum, which outdated Pods that cannot start prevent.
    for pod in pods.iter().filter(|pod| kind == ObjectKind::StatefulSet && problem(pod).is_some()) {
        if pod["metadata"]["labels"]["controller-revision-hash"] != status["updateRevision"] {
            kube.delete(ObjectKind::Pod, metadata(pod, "name"), metadata(pod, "uid")).await?;
        }
    }
    Ok(Some(pods))
}

/// Skips terminating Pods.
pub(crate) async fn list_pods(kube: &KubeClient, component: &str) -> Result<Vec<Value>, KubeError> {
    let selector = format!("{}={component}", names::COMPONENT_LABEL);
    let mut pods = kube.list(ObjectKind::Pod, &[("labelSelector", &selector)]).await?;
    pods.retain(|pod| metadata(pod, "deletionTimestamp").is_empty());
    Ok(pods)
}

pub(crate) fn is_ready(pod: &Value) -> bool {
    pod["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|it| it["type"] == "Ready" && it["status"] == "True")
}

/// Returns the reason why a Pod's container does not run, unless it is merely starting.
fn problem(pod: &Value) -> Option<String> {
    let container = &pod["status"]["containerStatuses"][0];
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let state = &container["state"];
    let mut state = conditions
        .find(|it| it["reason"] == "Unschedulable")
        .or(state.get("waiting"))
        .or(state.get("terminated"))?;
    if state["reason"] == "CrashLoopBackOff" {
        state = &container["lastState"]["terminated"];
    }
    let (name, reason) = (metadata(pod, "name"), state["reason"].as_str()?);
    // A terminated container's message is the end of its log.
    let message = state["message"].as_str().unwrap_or_default();
    let message =
        message.lines().find_map(|line| line.strip_prefix("error: ")).unwrap_or(message).trim();
    let remedy = match reason {
        "ContainerCreating" => return None,
        "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" => {
            "check --image and --pull-secret"
        }
        "Unschedulable" if message.to_lowercase().contains("volume") => CLAIM_REMEDY,
        _ => "see `kubectl describe pod`",
    };
    Some(format!("{name}: {reason}: {message}; {remedy}"))
}

/// Returns the Pods' last log lines, and the latest warning, such as a quota's refusal.
async fn details(kube: &KubeClient, workload: &str, pods: &[Value]) -> Vec<String> {
    let mut lines = Vec::new();
    for name in pods.iter().filter(|pod| problem(pod).is_none()).map(|pod| metadata(pod, "name")) {
        lines.push(format!("{name} is still starting"));
        let options = PodLogOptions { tail: Some(3), ..PodLogOptions::default() };
        let Ok(mut log) = kube.pod_log(name, options).await else { continue };
        while let Ok(Some(line)) = log.next_line().await {
            lines.push(format!("{name}: {}", String::from_utf8_lossy(&line.text)));
        }
    }
    let query = [(
        "fieldSelector",
        "type=Warning,reason!=Unhealthy,reason!=FailedScheduling,reason!=BackOff",
    )];
    let events = kube.list(ObjectKind::Event, &query).await.unwrap_or_default();
    let events = events.iter().filter(|event| metadata(event, "name").contains(workload));
    let latest = events.max_by_key(|event| event["lastTimestamp"].as_str());
    lines.extend(
        latest
            .and_then(|event| event["message"].as_str())
            .map(|text| format!("latest warning: {text}")),
    );
    lines
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn explains_crash_by_its_error() {
        let waiting = |reason: &str| {
            let exit =
                json!({"reason": "Error", "message": "starting\nerror: bad URL\nerror: exited\n"});
            let container = json!({"state": {"waiting": {"reason": reason}}, "lastState": {"terminated": exit}});
            problem(
                &json!({"metadata": {"name": "a"}, "status": {"containerStatuses": [container]}}),
            )
        };
        assert_eq!(waiting("ContainerCreating"), None);
        assert!(waiting("CrashLoopBackOff").unwrap().starts_with("a: Error: bad URL;"));
        assert!(waiting("ImagePullBackOff").unwrap().ends_with("--pull-secret"));
    }
}
