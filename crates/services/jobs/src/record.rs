//! The app as the store keeps it, and what a caller asks to be applied.

use std::collections::BTreeMap;

use synod_spec::App;

use crate::Sources;

/// An app, as the store keeps it. Its jobs are kept beside it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppRecord {
    /// The manifest, as last applied.
    pub app: App,
    /// The fingerprint of what was built, by service.
    pub builds: BTreeMap<String, String>,
    /// The files that each service runs from, as they were when it was last applied.
    pub sources: BTreeMap<String, Sources>,
    /// How long its instances outlive a daemon that is gone, in milliseconds; `None` for ever.
    pub orphan_after_ms: Option<u64>,
    /// Advanced by each apply that changed something.
    pub generation: u64,
    /// What should become of it.
    pub state: AppState,
}

/// What should become of an app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppState {
    /// Its jobs should vanish, then it should.
    Remove,
    /// Its jobs say what should run.
    Run,
}

/// A manifest to be made true; the body of `POST /v1/apply`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplyParams {
    /// The checked manifest.
    pub app: App,
    /// The fingerprint of what was built, by service. One that is missing here counts as
    /// not built anew.
    pub builds: BTreeMap<String, String>,
    /// The files that each service runs from. Those of a service that is missing here count as they
    /// were.
    pub sources: BTreeMap<String, Sources>,
    /// How long instances outlive a daemon that is gone, in milliseconds; `None` for ever.
    pub orphan_after_ms: Option<u64>,
    /// Whether this manifest takes the place of another one that has the app's name, and whether the app may
    /// move away from the node that has its data.
    pub force: bool,
    /// Whether a saved file is the reason, and not a person who wants the app to run: then what was stopped
    /// stays stopped, and an app that was taken down stays down.
    pub on_save: bool,
}
