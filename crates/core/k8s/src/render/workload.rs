//! Wraps a Pod template in its workload.

use serde_json::{Value, json};

use super::{RenderMode, ServiceRenderer};
use crate::shape::{short_hash, workload_kind};
use crate::{ObjectKind, ServicePart};

impl ServiceRenderer<'_> {
    pub(super) fn workload(&self, template: Value, claim_templates: Vec<Value>) -> Value {
        let (service, kind) = (self.service, workload_kind(self.service));
        let stops_first = service.stops_first();
        let parallel = match self.values.part {
            // The Pods of a superseded canary get no requests.
            ServicePart::Canary => service.instances.max(1),
            _ => service.update_parallel.unwrap_or(1),
        };
        let (surge, unavailable) = if stops_first { (0, parallel) } else { (parallel, 0) };
        let rolling = json!({
            "type": "RollingUpdate",
            "rollingUpdate": { "maxSurge": surge, "maxUnavailable": unavailable },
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
        self.object(kind, &self.name(), json!({ "spec": spec }))
    }

    fn job(&self, mut template: Value) -> Value {
        let service = self.service;
        let is_run = self.values.part != ServicePart::Main || service.schedule.is_some();
        let (count, tries) =
            if is_run { (1, Some(1)) } else { (service.instances, service.restart.tries) };
        let retries = tries.map(|tries| tries.saturating_sub(1));
        // `Never` counts attempts exactly and keeps their logs, but leaves a Pod for each.
        template["spec"]["restartPolicy"] =
            if retries.is_some() { "Never" } else { "OnFailure" }.into();
        let body = json!({ "spec": {
            "completionMode": "Indexed",
            "completions": count,
            "parallelism": count,
            "backoffLimit": retries.unwrap_or(i32::MAX.unsigned_abs()),
            "podReplacementPolicy": "Failed",
            "template": template,
        } });
        if is_run {
            return self.object(ObjectKind::Job, &self.name(), body);
        }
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
