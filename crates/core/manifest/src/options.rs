//! How a manifest is to be read.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// What is chosen outside of the manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ManifestOptions {
    /// The profile that is laid over the manifest.
    pub profile: Option<String>,
    /// Values that replace those of `[vars]`. The variables must be declared there.
    pub vars: BTreeMap<String, String>,
    /// Where the daemon that will run the app keeps its state, for `${daemon.dir}`. `None` where nothing is
    /// to run: then it stands for the manifest's own.
    pub daemon_dir: Option<PathBuf>,
}
