//! Renders an app's mesh rules as the policies of the cluster's own mesh.
//!
//! A part of a rule that a provider cannot express is reported and left out, which denies its calls.

mod grants;
mod istio;
mod linkerd;
mod network_policy;

use serde_json::{Value, json};
use synod_spec::{App, MeshMode};

use crate::render::{RenderMode, labels, object, remove_unset};
use crate::{Installation, MeshProvider, ObjectKind, Unsupported};

/// Returns the policies of an app, or nothing for an app without `mesh`.
///
/// # Errors
/// Lists the keys that the installation's mesh cannot enforce.
pub fn render_mesh(app: &App, installation: &Installation) -> Result<Vec<Value>, Vec<Unsupported>> {
    let (objects, problems) = render(app, installation.mesh, RenderMode::Managed);
    if problems.is_empty() { Ok(objects) } else { Err(problems) }
}

pub(crate) fn render(
    app: &App,
    provider: Option<MeshProvider>,
    mode: RenderMode,
) -> (Vec<Value>, Vec<Unsupported>) {
    let Some(mesh) = &app.mesh else { return Default::default() };
    let Some(provider) = provider else {
        let remedy = match mode {
            RenderMode::Export => "every Pod can call every service; choose a mesh with --mesh",
            RenderMode::Managed => {
                "this installation has no mesh, and no rights for policies; run `synod kube \
                 install` with --mesh istio, linkerd or network-policy"
            }
        };
        return (Vec::new(), vec![Unsupported::new("mesh", remedy)]);
    };
    let is_audit = mesh.mode == MeshMode::Audit;
    if is_audit && !provider.has_sidecars() {
        let remedy = "NetworkPolicies have no audit mode; set mesh = true, or use Istio or Linkerd";
        return (Vec::new(), vec![Unsupported::new("mesh", remedy)]);
    }
    let (objects, problems) = Default::default();
    let mut renderer = MeshRenderer { app, provider, mode, is_audit, objects, problems };
    let targets = renderer.targets();
    match provider {
        MeshProvider::Istio => renderer.istio(&targets),
        MeshProvider::Linkerd => targets.iter().for_each(|target| renderer.linkerd(target)),
        MeshProvider::NetworkPolicy => renderer.ingress_policies(&targets),
    }
    mesh.egress.iter().for_each(|(service, rules)| renderer.egress_policy(service, rules));
    (renderer.objects, renderer.problems)
}

struct MeshRenderer<'a> {
    app: &'a App,
    provider: MeshProvider,
    mode: RenderMode,
    is_audit: bool,
    objects: Vec<Value>,
    problems: Vec<Unsupported>,
}

impl MeshRenderer<'_> {
    /// Adds an object of the whole app, so that a changed rule does not wait for a service's rollout.
    fn add(&mut self, kind: ObjectKind, name: &str, spec: Value) -> &mut Value {
        let labels = labels(self.mode, &self.app.name, None);
        let mut object = object(kind, name, &labels, json!({}));
        object["spec"] = spec;
        remove_unset(&mut object);
        self.objects.push(object);
        self.objects.last_mut().expect("an object was just added")
    }

    /// Selects the Pods of a service, or of the whole app.
    fn selector(&self, service: Option<&str>) -> Value {
        json!({ "matchLabels": labels(self.mode, &self.app.name, service) })
    }

    /// The dot keeps the names of different apps apart.
    fn name(&self, service: &str) -> String {
        format!("{}.{service}", self.app.name)
    }

    fn refuse(&mut self, key: impl Into<String>, remedy: impl Into<String>) {
        let problem = Unsupported::new(key, remedy);
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }
}
