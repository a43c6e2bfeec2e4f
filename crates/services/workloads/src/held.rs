//! Scales a workload that has to keep an earlier version.
//!
//! The store no longer has all inputs of that version's template, such as a replaced secret. So the
//! new object is made from the applied one.

use std::sync::Arc;

use serde_json::{Value, json};
use synod_k8s::{ObjectKind, ServicePart, service_environment};
use synod_placement::JobState;
use synod_spec::{App, variable_name};

use crate::meta::text;
use crate::object::DesiredObject;
use crate::part::PartView;
use crate::plan::Action;
use crate::stamp::{PodStamp, STAMP_ANNOTATION, digest};

impl PartView<'_> {
    pub(crate) fn update_held_workload(self) -> Option<Action> {
        let (job, state) = (self.job, self.app.state);
        // Otherwise a new count belongs to the new version, and the wait for it is short.
        let follows_count = job.scaling.is_some()
            || job.stable.is_some()
            || state.rollout_dependency(&job.spec.name).is_some();
        if self.part != ServicePart::Main || job.state != JobState::Run || !follows_count {
            return None;
        }
        let (kind, old) = self.owned.workload().filter(|(kind, _)| *kind != ObjectKind::Job)?;
        let applied: Value = serde_json::from_str(old.applied.as_ref()?).ok()?;
        let mut body = applied.clone();
        if kind != ObjectKind::DaemonSet && job.spec.scaling_obstacle().is_none() {
            body["spec"]["replicas"] = job.stable_count().into();
        }
        call_through_gateways(
            body.pointer_mut("/spec/template")?,
            &state.record.as_ref()?.value.app,
        );
        if body == applied {
            return None;
        }
        body["apiVersion"] = kind.api_version().into();
        body["kind"] = json!(kind);
        body["metadata"]["name"] = old.meta.name.clone().into();
        Some(Action::Apply(Arc::new(DesiredObject::new(body)?)))
    }
}

/// Updates the address of each dependency that has just gained a rollout policy. Its canary would
/// otherwise wait for requests from Pods whose update waits for the canary.
fn call_through_gateways(template: &mut Value, app: &App) -> Option<()> {
    let (before, addresses) = (digest(template), service_environment(app));
    let variables = template.pointer_mut("/spec/containers/0/env")?.as_array_mut()?;
    for service in app.services.values().filter(|service| service.rollout.is_some()) {
        let names =
            ["HOST", "PORT", "URL"].map(|part| variable_name(&format!("{}_{part}", service.name)));
        let find = |name: &String| variables.iter().position(|it| it["name"] == *name);
        let [Some(host), Some(port), Some(url)] = names.each_ref().map(find) else { continue };
        // Any other value is up to date, or comes from the manifest's `env`.
        let direct = format!("://{}:{}", service.name, text(&variables[port]["value"]));
        if variables[host]["value"] == service.name
            && text(&variables[url]["value"]).ends_with(&direct)
        {
            for (index, name) in [host, port, url].into_iter().zip(&names) {
                variables[index]["value"] = addresses.get(name)?.clone().into();
            }
        }
    }
    let stamp = PodStamp { template: digest(template), ..PodStamp::read(template)? };
    if stamp.template != before {
        template["metadata"]["annotations"][STAMP_ANNOTATION] = json!(stamp).to_string().into();
    }
    Some(())
}
