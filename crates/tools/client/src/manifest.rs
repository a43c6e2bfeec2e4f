//! Finds the manifest with which an app was applied.

use std::fs;
use std::path::Path;

use synod_api::AppliedManifest;
use synod_manifest::ManifestOptions;
use synod_spec::App;

use crate::AdminClient;

/// What a manifest is called where nobody names it.
pub const NAME: &str = "app.toml";

/// The app that the manifest at `path` describes without profiles and variables, if it is a good one.
pub fn read_app(path: &Path) -> Option<App> {
    let path = fs::canonicalize(path).ok()?;
    let path = if path.is_dir() { path.join(NAME) } else { path };
    let text = synod_manifest::decode_text(&fs::read(&path).ok()?).ok()?;
    synod_manifest::parse(&text, &path, &ManifestOptions::default()).ok()
}

/// The app is looked at as it was applied, since the manifest may say something else now, or be gone, as on another
/// branch.
pub async fn applied(client: &AdminClient, app: &str, path: &Path) -> Option<App> {
    match client.app(app).show_manifest().await {
        Ok(AppliedManifest { app }) => Some(app),
        // An earlier release does not tell it.
        Err(_) => read_app(path),
    }
}
