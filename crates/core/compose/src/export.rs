//! Writes an app as a compose file, for `synod export compose`.

mod mounts;
mod service;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};
use synod_spec::{App, Retention};

pub struct ExportOptions<'a> {
    /// Selects the older format that `docker stack deploy` reads.
    pub for_swarm: bool,
    /// The manifest's directory. Paths inside it become relative.
    pub root: &'a Path,
    /// The prefix of the names of built images.
    pub registry: Option<&'a str>,
    /// Returns a configuration's value at a key, or its whole text for an empty key.
    pub config_value: &'a dyn Fn(&str, &str) -> Option<String>,
}

#[derive(Debug)]
pub struct ExportedProject {
    pub document: Value,
    /// One line for each manifest key that the document does not express.
    pub omissions: BTreeSet<String>,
}

/// Exports the services that have an image. The document has no secret values.
#[must_use]
pub fn export(app: &App, options: &ExportOptions<'_>) -> ExportedProject {
    let document =
        if options.for_swarm { json!({"version": "3.9"}) } else { json!({"name": app.name}) };
    let mut project = ExportedProject { document, omissions: BTreeSet::new() };
    for service in app.services.values() {
        if service.external.is_some() {
            let reason = "there is no catalog; give its callers the address in `environment`";
            project.omissions.insert(format!("external.{}: {reason}", service.name));
            continue;
        }
        ServiceExporter { app, service, options, project: &mut project }.export();
    }
    let no_gateway = "there is no gateway; add a proxy, or `publish` the target's port";
    let omissions = &mut project.omissions;
    omissions.extend(app.routes.keys().map(|name| format!("route.{name}: {no_gateway}")));
    let needs_synod = (app.subscriptions.keys().map(|name| format!("subscription.{name}")))
        .chain(app.sagas.keys().map(|name| format!("saga.{name}")))
        .chain(app.schedules.keys().map(|name| format!("schedule.{name}")))
        .chain((app.retention != Retention::default()).then(|| "events".to_owned()));
    omissions.extend(needs_synod.map(|key| format!("{key}: needs Synod")));
    project
}

struct ServiceExporter<'a> {
    app: &'a App,
    service: &'a synod_spec::Service,
    options: &'a ExportOptions<'a>,
    project: &'a mut ExportedProject,
}

impl ServiceExporter<'_> {
    /// Sets a dotted key of the service, unless the value is null, false or an empty collection.
    fn set(&mut self, key: &str, value: impl Into<Value>) {
        let value = value.into();
        if ![Value::Null, json!(false), json!([]), json!({})].contains(&value) {
            *self.field(key) = value;
        }
    }

    fn field(&mut self, key: &str) -> &mut Value {
        let service = &mut self.project.document["services"][&self.service.name];
        key.split('.').fold(service, |parent, name| &mut parent[name])
    }

    fn push(&mut self, key: &str, item: Value) {
        match self.field(key) {
            Value::Array(items) => items.push(item),
            unset => *unset = Value::Array(vec![item]),
        }
    }

    fn omit(&mut self, key: &str, reason: &str) {
        self.project.omissions.insert(format!("service.{}.{key}: {reason}", self.service.name));
    }

    fn path(&self, path: &Path) -> String {
        escape(&match path.strip_prefix(self.options.root) {
            Ok(relative) => format!("./{}", relative.display()),
            Err(_) => path.display().to_string(),
        })
    }
}

/// Protects literal text from Compose's interpolation.
fn escape(text: &str) -> String {
    text.replace('$', "$$")
}
