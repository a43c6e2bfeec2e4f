//! Explains Kubernetes' reasons in the terms of the manifest.

use synod_k8s::PodProblem;
use synod_placement::ServiceState;

use crate::root_cause::{RootCause, out_of_memory};
use crate::{Cause, Reason, ServiceFacts, SystemFacts};

pub(crate) const API_UNAVAILABLE: &str = "kubernetes-unavailable";

const IMAGE: &[&str] =
    &["ErrImageNeverPull", "ErrImagePull", "ImagePullBackOff", "InvalidImageName"];
const NUMERIC_USER: &str = "set `user` to a number other than 0, such as \"1000\", and add no \
    capabilities; or ask the cluster's administrator for a lower Pod Security level";
const STORAGE: &str = "the service's `data` and volumes need a working StorageClass: `kubectl get \
    pvc,storageclass` shows their state, and `synod kube install --storage-class NAME` selects one for new claims";

/// Entries of `(reasons, part of the message in lowercase, rule, remedy)`. The first match wins.
const RULES: &[(&[&str], &str, &str, &str)] = &[
    (
        IMAGE,
        "",
        "image-pull",
        "check `image`, and that the nodes can reach its registry; a private registry needs `synod \
         kube install --pull-secret NAME`",
    ),
    (
        &["Unschedulable"],
        "insufficient",
        "unplaced",
        "lower `resources` or `instances`, or add a node to the cluster",
    ),
    (&["Unschedulable", "SchedulerError"], "volume", "volume-unavailable", STORAGE),
    (
        &["Unschedulable"],
        "",
        "unplaced",
        "change `place`, or add or label a node; `kubectl describe nodes` shows labels and taints",
    ),
    (
        &["Pending"],
        "",
        "unplaced",
        "if this lasts, check the scheduler, and the volume claims with `kubectl get pvc`",
    ),
    (
        &["FailedAttachVolume", "FailedMount"],
        "",
        "volume-unavailable",
        "check that the volume exists, and that no Pod on another node uses it",
    ),
    (
        &["FailedCreate"],
        "must specify",
        "quota-exceeded",
        "the namespace's ResourceQuota requires `resources.memory` and `resources.cpu`; set them",
    ),
    (
        &["FailedCreate"],
        "quota",
        "quota-exceeded",
        "lower `resources` or `instances`, or raise the ResourceQuota; an update needs one more Pod",
    ),
    (&["FailedCreate"], "podsecurity", "pod-security", NUMERIC_USER),
    (
        &["FailedCreate"],
        "",
        "pod-rejected",
        "change the service so that it meets this policy of the cluster, and run `synod up`",
    ),
    (&["CreateContainerConfigError"], "runasnonroot", "pod-security", NUMERIC_USER),
    (
        &["CreateContainerConfigError"],
        "",
        "not-started",
        "check the configurations and secrets that `env` refers to, and run `synod up`",
    ),
    (
        &["CreateContainerError", "RunContainerError", "StartError"],
        "",
        "not-started",
        "check that the image has the program of `run`, and that `user` may run it",
    ),
    (
        &["Unhealthy"],
        "connection refused",
        "not-ready",
        "make it listen on 0.0.0.0 at `$PORT`: probes and callers use the Pod's address, and \
         cannot reach 127.0.0.1",
    ),
    (
        &["Unhealthy"],
        "",
        "not-ready",
        "make the service pass its health check, or correct `health` in the manifest",
    ),
    (
        &["Evicted"],
        "",
        "evicted",
        "set `resources.memory` to the program's real use, and keep large files in `data`",
    ),
    (
        &["FailedCreatePodSandBox", "NodeNotReady"],
        "",
        "node-away",
        "the cause lies in the Kubernetes node; `kubectl describe nodes` shows its state",
    ),
];

/// Combines the problem of the service's Pods with `own`, the cause that its exits and output show.
pub(crate) fn with_pod_problem<'a>(
    facts: &SystemFacts,
    service: &'a ServiceFacts,
    own: Option<RootCause<'a>>,
) -> Option<RootCause<'a>> {
    let is_settled = service.is_healthy() && service.summary.state != ServiceState::Updating;
    let Some(problem) = facts.pods.get(service.name().1).filter(|_| !is_settled) else {
        return own;
    };
    let PodProblem { namespace, object, reason, message, events } = problem;
    let mut cause = match (reason.as_str(), own) {
        ("OOMKilled", _) => out_of_memory(service),
        ("CrashLoopBackOff", Some(own)) => own,
        // A known error in the output says more than the failed probe.
        ("Unhealthy", Some(own)) if own.rule_rank() < crate::rules::RULES.len() => own,
        _ => {
            let (rule, remedy) = explain(problem);
            RootCause::new(service, rule, format!("{reason}: {message}"), remedy)
        }
    };
    let state = format!("Kubernetes reports {reason} for {object}");
    cause.reasons.push(Reason::new(state, format!("kubectl -n {namespace} describe {object}")));
    let events =
        events.iter().map(|text| Reason { text: text.clone(), at_ms: None, command: None });
    cause.reasons.extend(events);
    Some(RootCause { has_impact: true, ..cause })
}

pub(crate) fn api_server_cause(error: &str) -> Cause {
    Cause {
        app: None,
        service: None,
        rule: API_UNAVAILABLE,
        problem:
            "Synod cannot read its Pods, so their logs are missing and statuses may be outdated"
                .into(),
        reasons: vec![Reason::new(error, "synod doctor")],
        remedy: "check that the servers can reach Kubernetes' API server; if it refuses them, \
             `synod kube install` restores their Role"
            .into(),
    }
}

fn explain(problem: &PodProblem) -> (&'static str, &'static str) {
    let (reason, message) = (problem.reason.as_str(), problem.message.to_lowercase());
    let rule = RULES.iter().find(|(all, part, ..)| all.contains(&reason) && message.contains(part));
    rule.map_or(
        ("not-started", "read the Pod's Events, and `synod logs`"),
        |&(.., rule, remedy)| (rule, remedy),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnose_services;
    use crate::walk::tests::{facts_with, service};

    #[test]
    fn explains_stuck_update_but_not_ready_service() {
        for (reason, message, rule) in [
            ("ImagePullBackOff", "Back-off pulling image", "image-pull"),
            (
                "Unschedulable",
                "pod has unbound immediate PersistentVolumeClaims",
                "volume-unavailable",
            ),
            (
                "FailedCreate",
                "forbidden: violates PodSecurity \"restricted:latest\"",
                "pod-security",
            ),
            ("OOMKilled", "", "out-of-memory"),
        ] {
            let mut facts = facts_with(vec![service("web", ServiceState::Updating)]);
            let problem = PodProblem {
                reason: reason.into(),
                message: message.into(),
                ..PodProblem::default()
            };
            facts.pods.insert("web".into(), problem);
            assert_eq!(diagnose_services(&facts, None)[0].rule, rule);
            facts.services[0].summary.state = ServiceState::Ready;
            assert_eq!(diagnose_services(&facts, None), []);
        }
    }
}
