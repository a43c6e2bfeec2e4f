//! Wraps a Pod template in its workload.

use serde_json::{Value, json};

use super::{RenderMode, ServiceRenderer};
use crate::ObjectKind;
use crate::shape::{short_hash, workload_kind};

impl ServiceRenderer<'_> {
    pub(super) fn workload(&self, template: Value, claim_templates: Vec<Value>) -> Value {
        let (service, kind) = (self.service, workload_kind(self.service));
        let stops_first = service.stops_first();
        let rolling = json!({
            "type": "RollingUpdate",
            "rollingUpdate": { "maxSurge": u8::from(!stops_first), "maxUnavailable": u8::from(stops_first) },
        });
        let mut spec = match kind {
            ObjectKind::Job => return self.job(template),
            ObjectKind::DaemonSet => json!({ "updateStrategy": rolling }),
            ObjectKind::StatefulSet => json!({
                "replicas": service.instances,
                "serviceName": service.name,
                "podManagementPolicy": "Parallel",
                "volumeClaimTemplates": Value::Array(claim_templates),
            }),
            // Only `Recreate` waits until the old Pod has exited, but it stops all Pods at once.
            _ if stops_first && service.instances == 1 => {
                json!({ "replicas": 1, "strategy": { "type": "Recreate" } })
            }
            _ => json!({ "replicas": service.instances, "strategy": rolling }),
        };
        spec["selector"] = json!({ "matchLabels": self.labels() });
        spec["template"] = template;
        // Without a probe, a program that exits at once is ready for a moment.
        spec["minReadySeconds"] = service.health.ready.is_none().then_some(2).into();
        self.object(kind, &service.name, json!({ "spec": spec }))
    }

    fn job(&self, mut template: Value) -> Value {
        let service = self.service;
        let retries = service.restart.tries.map(|tries| tries.saturating_sub(1));
        // `Never` counts attempts exactly and keeps their logs, but leaves a Pod for each.
        template["spec"]["restartPolicy"] =
            if retries.is_some() { "Never" } else { "OnFailure" }.into();
        let body = json!({ "spec": {
            "completionMode": "Indexed",
            "completions": service.instances,
            "parallelism": service.instances,
            "backoffLimit": retries.unwrap_or(i32::MAX.unsigned_abs()),
            "podReplacementPolicy": "Failed",
            "template": template,
        } });
        // A Job is immutable, so each version needs its own name.
        let version = match self.mode {
            RenderMode::Export => short_hash(&[&body.to_string()]),
            RenderMode::Managed => {
                short_hash(&[&self.app.name, &service.name, &self.values.revision])
            }
        };
        self.object(ObjectKind::Job, &format!("{:.47}-{version}", service.name), body)
    }
}
