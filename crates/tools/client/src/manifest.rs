//! Finds the manifest with which an app was applied.

use std::fs;
use std::path::Path;

use synod_api::AppliedManifest;
use synod_manifest::ManifestOptions;
use synod_spec::App;

use crate::AdminClient;

/// The default file name of a manifest.
pub const NAME: &str = "app.toml";

/// Parses the manifest at `path`, without profiles or variables. Returns `None` if it is unreadable
/// or invalid.
pub fn read_app(path: &Path) -> Option<App> {
    let path = fs::canonicalize(path).ok()?;
    let path = if path.is_dir() { path.join(NAME) } else { path };
    let text = synod_manifest::decode_text(&fs::read(&path).ok()?).ok()?;
    synod_manifest::parse(&text, &path, &ManifestOptions::default()).ok()
}

/// Returns the app as it was applied. The manifest may have changed or vanished since, as after a
/// branch switch.
pub async fn applied(client: &AdminClient, app: &str, path: &Path) -> Option<App> {
    match client.app(app).show_manifest().await {
        Ok(AppliedManifest { app }) => Some(app),
        // Earlier releases lack this route.
        Err(_) => read_app(path),
    }
}
