//! The services and instances on each version of a configuration or a secret.

use std::collections::BTreeMap;

use synod_correlate::plain_text;
use synod_jobs::{AppReadError, ServiceStatus, ValueKind, ValueVersion};
use synod_placement::InstanceStatus;

use crate::console::Console;
use crate::display::StatusLabel;
use crate::error::PageError;
use crate::frame::PageFrame;
use crate::link::PageUrl;

/// The instances of one service that have the same version of a value.
#[derive(Clone)]
pub(super) struct ValueUse {
    kind: ValueKind,
    /// The app and the name under which the value is stored.
    owner: (String, String),
    /// The value and its version, such as `config prices v3`.
    pub(super) label: String,
    pub(super) link: PageUrl,
    /// Includes the app, unless it is the selected one.
    pub(super) service: String,
    pub(super) service_link: PageUrl,
    pub(super) is_behind: bool,
    pub(super) instances: Vec<String>,
    pub(super) reload_error: Option<String>,
}

impl ValueUse {
    /// Returns the version that the service should have of each value, followed by the older ones
    /// that instances still have.
    pub(super) fn of_service(frame: &PageFrame, app: &str, service: &ServiceStatus) -> Vec<Self> {
        let mut uses = Vec::new();
        for wanted in ValueVersion::all(&service.bindings) {
            let mut groups = BTreeMap::from([((wanted.version, wanted.previous), Vec::new())]);
            for status in service.running_instances() {
                if let Some(value) = ValueVersion::find(&status.bindings, wanted.kind, wanted.name)
                {
                    groups.entry((value.version, value.previous)).or_default().push(status);
                }
            }
            for ((version, previous), instances) in groups.into_iter().rev() {
                let value = ValueVersion { version, previous, ..wanted };
                uses.push(Self::new(frame, app, service, value, &instances));
            }
        }
        uses
    }

    fn new(
        frame: &PageFrame,
        app: &str,
        service: &ServiceStatus,
        value: ValueVersion<'_>,
        instances: &[&InstanceStatus],
    ) -> Self {
        let config =
            service.bindings.configs.get(value.name).filter(|_| value.kind == ValueKind::Config);
        let (link, owner) = match config {
            Some(config) => (
                frame.link("/config").with("version", value.version),
                (config.app.clone(), config.name.clone()),
            ),
            None => (frame.link("/secret"), (app.to_owned(), value.name.to_owned())),
        };
        let is_behind =
            ValueVersion::find(&service.bindings, value.kind, value.name) != Some(value);
        let error = instances.iter().find_map(|status| status.reload_error.as_deref());
        let name = &service.name;
        Self {
            kind: value.kind,
            owner,
            label: value.to_string(),
            link: link.with("app", app).with("name", value.name),
            service: if app == frame.app { name.clone() } else { format!("{app}/{name}") },
            service_link: frame.link("/service").with("app", app).with("name", name),
            is_behind,
            instances: instances.iter().map(|status| status.id.clone()).collect(),
            reload_error: error.filter(|_| is_behind).map(plain_text),
        }
    }

    pub(super) fn badge(&self) -> StatusLabel {
        StatusLabel::new(match (self.is_behind, self.instances.is_empty()) {
            (true, _) => "behind",
            (false, true) => "no instances",
            (false, false) => "current",
        })
    }
}

pub(super) struct ValueUses(pub(super) Vec<ValueUse>);

impl ValueUses {
    /// Reads the uses of all values of one kind. Only configurations cross apps.
    pub(super) async fn read(
        console: &Console,
        frame: &PageFrame,
        kind: ValueKind,
    ) -> Result<Self, PageError> {
        let mut uses = Vec::new();
        let apps = frame.running.iter().map(|overview| &overview.app);
        for app in apps.filter(|app| kind == ValueKind::Config || **app == frame.app) {
            let services = match console.jobs.status(app).await {
                Err(AppReadError::NotFound(_)) => continue,
                status => status?.services,
            };
            uses.extend(
                services.iter().flat_map(|service| ValueUse::of_service(frame, app, service)),
            );
        }
        uses.retain(|item| item.kind == kind);
        Ok(Self(uses))
    }

    /// Returns the uses of the value that `app` stores as `name`.
    pub(super) fn of(&self, app: &str, name: &str) -> Self {
        Self(
            self.0
                .iter()
                .filter(|item| item.owner.0 == app && item.owner.1 == name)
                .cloned()
                .collect(),
        )
    }

    /// Returns one use for each service.
    pub(super) fn services(&self) -> impl Iterator<Item = &ValueUse> {
        self.0.iter().filter(|item| !item.is_behind)
    }

    pub(super) fn behind_count(&self) -> usize {
        self.0.iter().filter(|item| item.is_behind).map(|item| item.instances.len()).sum()
    }
}
