//! The stored record of an app, and the request that applies a manifest.

use std::collections::BTreeMap;

use synod_mesh::RetiredRule;
use synod_spec::App;

use crate::Sources;

/// The stored record of an app. Its jobs have their own keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppRecord {
    /// The manifest, as last applied.
    pub app: App,
    /// The build fingerprints, by service.
    pub builds: BTreeMap<String, String>,
    /// The source files of each service, as of the last apply.
    pub sources: BTreeMap<String, Sources>,
    /// The time that instances keep running without a daemon, in milliseconds. `None` means
    /// forever.
    pub orphan_after_ms: Option<u64>,
    /// Advanced by each apply that changed something.
    pub generation: u64,
    pub state: AppState,
    /// The mesh's derived rules that old instances, requests and sagas may still need.
    pub retired_rules: Vec<RetiredRule>,
}

/// The desired state of an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppState {
    /// Remove the app's jobs, and then the app.
    Remove,
    Run,
}

/// A request to apply a manifest: the body of `POST /v1/apply`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyParams {
    /// The checked manifest.
    pub app: App,
    /// The build fingerprints, by service. A missing service keeps its previous fingerprint.
    pub builds: BTreeMap<String, String>,
    /// The source files, by service. A missing service keeps its previous ones.
    pub sources: BTreeMap<String, Sources>,
    /// The time that instances keep running without a daemon, in milliseconds. `None` means
    /// forever.
    pub orphan_after_ms: Option<u64>,
    /// Whether this manifest may replace another one that has the app's name, and whether the app
    /// may move away from the node that has its data.
    pub force: bool,
    /// Whether a file save triggered the apply. If so, stopped services stay stopped, and an app
    /// that was taken down stays down.
    pub on_save: bool,
    /// Whether services with a canary are updated without it. A file save implies this for the
    /// services that it changes.
    pub skip_canary: bool,
}

/// The place of a change among the app's releases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReleaseContext {
    /// The newest release before the change; `None` if the change records no release.
    pub newest: Option<u64>,
    /// The release that the change restores.
    pub restores: Option<u64>,
    /// The service whose failed rollout is the reason for restoring it.
    pub failed_service: Option<String>,
}
