//! The part of a Pod that the loop keeps.

use std::net::IpAddr;

use serde_json::Value;
use synod_k8s::names;
use synod_placement::{Exit, ExitCause};

use crate::meta::{Meta, condition, describe, items, text, time_ms};
use crate::stamp::PodStamp;

/// The `activeDeadlineSeconds` that makes the kubelet stop a Pod. Unlike a deletion, it keeps the log.
pub(crate) const CANCEL_DEADLINE_SECONDS: u64 = 1;

#[derive(Clone, Debug)]
pub(crate) struct Pod {
    pub(crate) meta: Meta,
    pub(crate) stamp: PodStamp,
    /// The uid of the object that created the Pod.
    pub(crate) controller: String,
    /// The ordinal in a `StatefulSet`, or the index in a Job.
    pub(crate) index: Option<u32>,
    pub(crate) node: Option<String>,
    pub(crate) address: Option<IpAddr>,
    /// Whether the Pod belongs to a Job, so that an exit can be a success.
    pub(crate) can_finish: bool,
    pub(crate) state: PodState,
    pub(crate) reason: Option<String>,
    pub(crate) restarts: u32,
    pub(crate) started_ms: Option<u64>,
    pub(crate) previous_exit: Option<Exit>,
    /// Whether the container has exited, or the Pod has failed without it.
    pub(crate) has_ended: bool,
    /// Whether the container may have run, but Kubernetes does not know its exit.
    pub(crate) is_lost: bool,
    pub(crate) deadline_seconds: Option<u64>,
    /// Whether the Pod waits for its fencing token.
    pub(crate) is_gated: bool,
    pub(crate) fencing_token: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PodState {
    /// Kubernetes has replaced the Pod, and keeps it only for inspection.
    Abandoned,
    Exited(Exit),
    Ready,
    Unready,
    Waiting,
}

impl Pod {
    pub(crate) fn read(object: &Value) -> Self {
        let (meta, status) = (&object["metadata"], &object["status"]);
        let mut containers = items(&status["containerStatuses"]).iter();
        let container = containers.find(|found| found["name"] == names::CONTAINER);
        let container = container.unwrap_or(&Value::Null);
        let index = meta["labels"]["apps.kubernetes.io/pod-index"]
            .as_str()
            .or(meta["annotations"]["batch.kubernetes.io/job-completion-index"].as_str());
        let restarts = container["restartCount"].as_u64().unwrap_or(0);
        let (state, has_failed) = (&container["state"], status["phase"] == "Failed");
        let gates = items(&object["spec"]["schedulingGates"]);
        let mut pod = Self {
            meta: Meta::read(object),
            stamp: PodStamp::read(object).unwrap_or_default(),
            controller: text(&meta["ownerReferences"][0]["uid"]).into(),
            index: index.and_then(|index| index.parse().ok()),
            node: object["spec"]["nodeName"].as_str().map(str::to_owned),
            address: text(&status["podIP"]).parse().ok(),
            can_finish: matches!(text(&object["spec"]["restartPolicy"]), "Never" | "OnFailure"),
            state: PodState::Waiting,
            reason: None,
            restarts: restarts.try_into().unwrap_or(u32::MAX),
            started_ms: time_ms(&container["state"]["running"]["startedAt"]),
            previous_exit: None,
            has_ended: has_failed || state["terminated"].is_object(),
            is_lost: has_failed && state["running"].is_object()
                || state["terminated"]["reason"] == "ContainerStatusUnknown",
            deadline_seconds: object["spec"]["activeDeadlineSeconds"].as_u64(),
            is_gated: gates.iter().any(|gate| gate["name"] == names::FENCING_TOKEN),
            fencing_token: text(&meta["annotations"][names::FENCING_TOKEN]).parse().ok(),
        };
        pod.read_state(object, container);
        pod
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.state, PodState::Ready | PodState::Unready)
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.deadline_seconds == Some(CANCEL_DEADLINE_SECONDS)
    }

    pub(crate) fn exit(&self) -> Option<&Exit> {
        match &self.state {
            PodState::Exited(exit) => Some(exit),
            _ => None,
        }
    }

    fn read_state(&mut self, object: &Value, container: &Value) {
        let (state, last) = (&container["state"], &container["lastState"]["terminated"]);
        let has_ended = matches!(text(&object["status"]["phase"]), "Failed" | "Succeeded");
        self.previous_exit = last.is_object().then(|| self.read_exit(last));
        if has_ended && !self.can_finish && !self.meta.is_terminating {
            self.state = PodState::Abandoned;
        } else if state["terminated"].is_object() {
            self.set_exited(&state["terminated"], "");
        } else if has_ended {
            self.set_start_failed(&object["status"]);
        } else if state["waiting"]["reason"] == "CrashLoopBackOff" && last.is_object() {
            self.previous_exit = None;
            self.set_exited(last, "CrashLoopBackOff: ");
        } else if is_start_failure(&state["waiting"]) {
            self.set_start_failed(&state["waiting"]);
        } else if condition(object, "Ready", "True").is_some() && self.address.is_some() {
            self.state = PodState::Ready;
        } else if state["running"].is_object() {
            self.state = PodState::Unready;
            self.reason = Some(unready_reason(container).to_owned());
        } else if self.is_gated {
            self.reason = Some("it starts once the singleton has no other Pod".to_owned());
        } else {
            let cause = condition(object, "PodScheduled", "False").or(state.get("waiting"));
            self.reason = Some(cause.map_or_else(|| "Pending".to_owned(), describe));
        }
    }

    fn set_exited(&mut self, terminated: &Value, prefix: &str) {
        let mut exit = self.read_exit(terminated);
        exit.failure &= !self.meta.is_terminating;
        let suffix = if exit.cause == ExitCause::OutOfMemory { " (OOMKilled)" } else { "" };
        self.reason = exit.failure.then(|| format!("{prefix}{}{suffix}", exit.cause));
        self.started_ms = time_ms(&terminated["startedAt"]);
        self.state = PodState::Exited(exit);
    }

    fn set_start_failed(&mut self, state: &Value) {
        self.reason = Some(describe(state));
        self.state = PodState::Exited(Exit {
            cause: ExitCause::StartFailed(describe(state)),
            failure: !self.meta.is_terminating,
            at_ms: self.meta.created_ms,
            unobserved: false,
        });
    }

    fn read_exit(&self, terminated: &Value) -> Exit {
        let code = terminated["exitCode"].as_i64().and_then(|code| code.try_into().ok());
        let cause = match text(&terminated["reason"]) {
            "OOMKilled" if code != Some(0) => ExitCause::OutOfMemory,
            "ContainerCannotRun" | "StartError" => ExitCause::StartFailed(describe(terminated)),
            _ => ExitCause::Code(code.unwrap_or(-1)),
        };
        let at_ms = time_ms(&terminated["finishedAt"]).unwrap_or(self.meta.created_ms);
        Exit { cause, failure: !self.can_finish || code != Some(0), at_ms, unobserved: false }
    }
}

fn is_start_failure(waiting: &Value) -> bool {
    match text(&waiting["reason"]) {
        // A busy kubelet also reports these reasons, and then recovers.
        "CreateContainerConfigError" | "CreateContainerError" => {
            let message = text(&waiting["message"]);
            !["timed out", "deadline exceeded", "is reserved"].iter().any(|s| message.contains(s))
        }
        "ErrImageNeverPull" | "ImagePullBackOff" | "InvalidImageName" | "RunContainerError" => true,
        _ => false,
    }
}

fn unready_reason(container: &Value) -> &'static str {
    if container["ready"] == true {
        "its Pod is not ready"
    } else if container["started"] == false {
        "its startup probe has not passed"
    } else {
        "its readiness probe has not passed"
    }
}
