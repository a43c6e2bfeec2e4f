//! Options for parsing a manifest.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// Parser inputs that come from outside the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ManifestOptions {
    /// The profile to apply.
    pub profile: Option<String>,
    /// Values that replace those of `[vars]`. The variables must be declared there.
    pub vars: BTreeMap<String, String>,
    /// The daemon's data directory, for `${daemon.dir}`. If `None`, as when the app will not run,
    /// the manifest's directory is used.
    pub daemon_dir: Option<PathBuf>,
}
