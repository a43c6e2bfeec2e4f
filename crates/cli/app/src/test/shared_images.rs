//! Lets a test in its own data directory run the images that the default one has pulled.

use anyhow::Result;
use synod_build::builds::BuildPolicy;
use synod_build::builds::images::dockerfile_build;
use synod_cli_session::CliSession;
use synod_datadir::DataDir;
use synod_images::{ImageStore, ImageWriter};
use synod_isolation::{image_store, resolve, share_images};
use synod_spec::{App, ImageSource};

use crate::images;

/// Sets the digests of those images. They are not pruned until the result is dropped.
pub(super) fn borrow(session: &CliSession, app: &mut App) -> Result<Option<ImageWriter>> {
    let Ok(data_dir) = DataDir::resolve(None) else { return Ok(None) };
    let Some(store) = image_store(app, &data_dir) else { return Ok(None) };
    // A name that the app builds would find an outdated image.
    let builds_names =
        app.services.values().filter_map(dockerfile_build).any(|it| it.tag.is_some());
    if builds_names || !store.is_dir() || store == resolve(&session.data_dir.images()) {
        return Ok(None);
    }
    let lock = ImageStore::new(store.clone()).writer()?;
    let mut named = app.clone();
    named.services.retain(|_, service| {
        service.image().is_some_and(|image| matches!(image.source, ImageSource::Reference(_)))
    });
    let default = CliSession { data_dir, terminal: session.terminal };
    images::resolver(&default, BuildPolicy::IfChanged.into()).plan(&mut named)?;
    app.services.extend(named.services);
    share_images(&store, &session.data_dir)?;
    Ok(Some(lock))
}
