//! The serialization of apps.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Serialize, Serializer};
use synod_controller::RecordDecodeError;
use synod_mesh::RetiredRule;
use synod_spec::{
    App, ConfigSpec, Mesh, Retention, Route, SagaSpec, Schedule, SecretSource, Service,
    Subscription,
};

use super::{FIRST_FORMAT, HasRepr, StoredValue, fields, service, words};
use crate::{AppRecord, AppState, ApplyParams, Sources};

impl StoredValue for AppRecord {
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        super::decode(bytes)
    }

    fn format(&self) -> u32 {
        required_format(&self.app)
    }
}

/// Returns the format that an app needs. Events and sagas need format 2, because a 0.1.0 daemon
/// would run the app without them.
#[must_use]
pub fn required_format(app: &App) -> u32 {
    let keeps_all = app.retention == Retention::default();
    let has_events = !app.subscriptions.is_empty() || !app.schedules.is_empty() || !keeps_all;
    let has_attached_route = app.routes.values().any(|route| route.attached_to.is_some());
    let minimum = if app.mesh.is_some() || has_attached_route {
        9
    } else if !app.routes.values().all(Route::is_plain) {
        5
    } else if app.has_configs_or_secrets() {
        4
    } else if has_events || !app.sagas.is_empty() {
        2
    } else {
        FIRST_FORMAT
    };
    app.services.values().map(service::required_format).fold(minimum, u32::max)
}

/// Serializes the body of `POST /v1/apply`. `format` is included only above 1. A 0.1.0 daemon
/// rejects that unknown field, and thus any app that it would run incorrectly.
impl Serialize for ApplyParams {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct ApplyRepr<'a> {
            #[serde(skip_serializing_if = "Option::is_none")]
            format: Option<u32>,
            app: <App as HasRepr>::Repr,
            builds: &'a BTreeMap<String, String>,
            #[serde(skip_serializing_if = "BTreeMap::is_empty")]
            sources: <BTreeMap<String, Sources> as HasRepr>::Repr,
            orphan_after_ms: Option<u64>,
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            force: bool,
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            on_save: bool,
            #[serde(skip_serializing_if = "std::ops::Not::not")]
            skip_canary: bool,
        }
        let &Self {
            ref app,
            ref builds,
            ref sources,
            orphan_after_ms,
            force,
            on_save,
            skip_canary,
        } = self;
        let format = Some(required_format(app)).filter(|format| *format > FIRST_FORMAT);
        let (app, sources) = (app.to_repr(), sources.to_repr());
        let repr = ApplyRepr {
            format,
            app,
            builds,
            sources,
            orphan_after_ms,
            force,
            on_save,
            skip_canary,
        };
        repr.serialize(serializer)
    }
}

fields!(AppRecord {
    app: App,
    #[serde(default)]
    builds: BTreeMap<String, String>,
    // An earlier release drops this field when it rewrites the record, and behaves as before.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    sources: BTreeMap<String, Sources>,
    orphan_after_ms: Option<u64>,
    generation: u64,
    state: AppState,
} optional {
    retired_rules: Vec<RetiredRule>,
});

fields!(Sources {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    files: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    trees: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    steps: BTreeMap<String, BTreeMap<String, String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    youngest_ms: Option<u64>,
});

words!(AppState {
    Remove = "remove",
    Run = "run",
});

fields!(App {
    name: String,
    path: PathBuf,
    services: BTreeMap<String, Service>,
    routes: BTreeMap<String, Route>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    subscriptions: BTreeMap<String, Subscription>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    sagas: BTreeMap<String, SagaSpec>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    schedules: BTreeMap<String, Schedule>,
    #[serde(default = "all", skip_serializing_if = "is_all")]
    retention: Retention,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    configs: BTreeMap<String, ConfigSpec>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    secrets: BTreeMap<String, SecretSource>,
} optional {
    mesh: Option<Mesh>,
});

fields!(Retention { age: Option<Duration>, bytes: Option<u64>, count: Option<u32> });

type StoredRetention = <Retention as HasRepr>::Repr;

/// Returns the retention of earlier releases, which kept all events.
fn all() -> StoredRetention {
    Retention::default().to_repr()
}

fn is_all(StoredRetention { age, bytes, count }: &StoredRetention) -> bool {
    age.is_none() && bytes.is_none() && count.is_none()
}
