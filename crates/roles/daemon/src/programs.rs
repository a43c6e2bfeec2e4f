//! Connects a node's agent to the servers' blobs and to registries.

use std::io;
use std::sync::Arc;

use anyhow::{Context, Result};
use synod_agent::{ProgramSource, ValueSource};
use synod_blobs::{ProgramFetcher, RegistryPull};
use synod_controller::ControlKeyspace;
use synod_datadir::DataDir;
use synod_images::{ImageStore, ImageWriter};
use synod_nodes::NodeRole;
use synod_placement::Job;
use synod_releases::ReleaseStore;

use crate::store_handle::StoreHandle;

/// Returns `None` outside a cluster.
pub(crate) fn source(
    data_dir: &DataDir,
    handle: &StoreHandle,
    values: Arc<dyn ValueSource>,
) -> Option<Arc<dyn ProgramSource>> {
    let peers = handle.peers.clone()?;
    let releases = (peers.identity().settings.role == NodeRole::Server)
        .then(|| ReleaseStore::new(ControlKeyspace::new(handle.store.clone())));
    let pull: RegistryPull = Box::new(move |store, job| {
        let pulled = pull(store, job, values.clone());
        Box::pin(async { pulled.await.map_err(|error| io::Error::other(format!("{error:#}"))) })
    });
    let store = ImageStore::new(data_dir.images());
    Some(Arc::new(ProgramFetcher::new(data_dir.path(), store, peers, releases, pull)))
}

async fn pull(store: ImageWriter, job: Job, values: Arc<dyn ValueSource>) -> Result<()> {
    let image = job.spec.image().context("the service has no image")?;
    let mut login = None;
    if let Some(name) = job.spec.registry_login() {
        let binding = job.bindings.secrets.get(name).context("pull.login has no value")?;
        login = Some(values.secret(&job.app, name, binding.version).await?);
    }
    let digest = image.digest.as_deref().unwrap_or_default().parse()?;
    synod_pull::pull_digest(store, &image.source.to_string().parse()?, &digest, login).await
}
