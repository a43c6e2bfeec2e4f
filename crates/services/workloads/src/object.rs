//! The desired and the observed form of an object that Synod applies.

use serde_json::Value;
use synod_k8s::{ObjectKind, names};

use crate::meta::{Meta, condition, describe, items, text, time_ms};
use crate::stamp::{DIGEST_ANNOTATION, PodStamp, digest};

pub(crate) type ObjectId = (ObjectKind, String);

/// Has no `Debug`, because it may hold secrets.
pub(crate) struct DesiredObject {
    pub(crate) id: ObjectId,
    pub(crate) body: Value,
    pub(crate) digest: String,
    /// Only workloads have a stamp.
    pub(crate) stamp: Option<PodStamp>,
}

impl DesiredObject {
    /// Adds the digest annotation. Returns `None` for an unknown kind.
    pub(crate) fn new(mut body: Value) -> Option<Self> {
        let id = (ObjectKind::of(&body)?, text(&body["metadata"]["name"]).to_owned());
        let digest = digest(&body);
        body["metadata"]["annotations"][DIGEST_ANNOTATION] = digest.clone().into();
        Some(Self { id, digest, stamp: PodStamp::read(&body["spec"]["template"]), body })
    }

    /// Returns whether this is a workload or one of its claims.
    pub(crate) fn is_for_workload(&self) -> bool {
        self.stamp.is_some() || self.id.0 == ObjectKind::PersistentVolumeClaim
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ObservedObject {
    pub(crate) meta: Meta,
    pub(crate) digest: String,
    pub(crate) stamp: Option<PodStamp>,
    /// The fields that Synod manages, in the format `FieldsV1`.
    fields: Value,
    /// The values of those fields, if this is a workload. JSON text takes less memory than a tree.
    pub(crate) applied: Option<String>,
    pub(crate) applied_ms: u64,
    /// Whether the object's controller has seen its current spec.
    pub(crate) is_acknowledged: bool,
    /// The number of nodes that should run a `DaemonSet`.
    pub(crate) node_count: Option<u32>,
    pub(crate) condition: Option<WorkloadCondition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WorkloadCondition {
    Complete,
    /// A Job has used all its attempts.
    Failed(String),
    /// The API server refuses the workload or its Pods.
    Rejected(String),
}

impl ObservedObject {
    pub(crate) fn read(object: &Value) -> Self {
        let (meta, status) = (&object["metadata"], &object["status"]);
        let managed = items(&meta["managedFields"])
            .iter()
            .find(|entry| entry["manager"] == names::MANAGER && entry["operation"] == "Apply")
            .unwrap_or(&Value::Null);
        let reason = |name| condition(object, name, "True").map(describe);
        Self {
            meta: Meta::read(object),
            digest: text(&meta["annotations"][DIGEST_ANNOTATION]).into(),
            stamp: PodStamp::read(&object["spec"]["template"]),
            fields: managed["fieldsV1"].clone(),
            applied: object["spec"]
                .get("template")
                .map(|_| managed_part(&managed["fieldsV1"], object).to_string()),
            applied_ms: time_ms(&managed["time"]).unwrap_or(0),
            is_acknowledged: status["observedGeneration"] == meta["generation"],
            node_count: status["desiredNumberScheduled"].as_u64().and_then(|n| n.try_into().ok()),
            condition: reason("Complete")
                .map(|_| WorkloadCondition::Complete)
                .or_else(|| reason("Failed").map(WorkloadCondition::Failed))
                .or_else(|| reason("ReplicaFailure").map(WorkloadCondition::Rejected)),
        }
    }

    /// Returns whether an apply would change nothing.
    ///
    /// Another client that changes or removes a field takes it out of Synod's managed fields.
    /// Comparing values instead would mistake defaults and the edits of webhooks for drift.
    pub(crate) fn matches(&self, desired: &DesiredObject) -> bool {
        let (body, fields) = (&desired.body, &self.fields);
        self.digest == desired.digest
            && manages(&fields["f:metadata"]["f:labels"], &body["metadata"]["labels"])
            && ["binaryData", "data", "spec"]
                .iter()
                .all(|name| manages(&fields[format!("f:{name}")], &body[name]))
    }
}

/// Returns whether the set `fields` includes all of `value`.
fn manages(fields: &Value, value: &Value) -> bool {
    let children = fields.as_object();
    match value {
        // A member without children is atomic.
        _ if children.is_some_and(serde_json::Map::is_empty) => true,
        Value::Object(map) => map.iter().all(|(key, v)| manages(&fields[format!("f:{key}")], v)),
        Value::Array(list) => list.iter().all(|item| {
            let mut children = children.into_iter().flatten();
            children.any(|(key, child)| manages(child, item) && selects(key, item))
        }),
        _ => value.is_null(),
    }
}

/// Returns the part of `value` that is in the set `fields`.
fn managed_part(fields: &Value, value: &Value) -> Value {
    let Some(children) = fields.as_object() else { return Value::Null };
    match value {
        Value::Object(map) if !children.is_empty() => {
            let members = map.iter().filter_map(|(key, member)| {
                Some((key.clone(), managed_part(children.get(&format!("f:{key}"))?, member)))
            });
            Value::Object(members.collect())
        }
        Value::Array(list) if !children.is_empty() => {
            let items = list.iter().filter_map(|item| {
                Some(managed_part(children.iter().find(|(key, _)| selects(key, item))?.1, item))
            });
            items.collect()
        }
        _ => value.clone(),
    }
}

/// Returns whether a key such as `k:{"name":"main"}` selects this item of a list. The key may
/// include defaults that the item omits.
fn selects(key: &str, item: &Value) -> bool {
    match serde_json::from_str(key.get(2..).unwrap_or_default()) {
        Ok(Value::Object(key)) => key.iter().all(|(name, v)| item.get(name).is_none_or(|i| i == v)),
        value => value.is_ok_and(|value| value == *item),
    }
}

pub(crate) fn is_workload(kind: ObjectKind) -> bool {
    use ObjectKind::{DaemonSet, Deployment, Job, StatefulSet};
    matches!(kind, DaemonSet | Deployment | Job | StatefulSet)
}
