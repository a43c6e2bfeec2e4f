//! Pushes a loaded image to a registry, where it keeps its digest.

use std::path::PathBuf;

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use synod_images::ImageWriter;
use synod_oci::{Descriptor, Digest, ImageManifest, ImageReference};
use synod_operation::Reporter;
use tokio::sync::Semaphore;

use crate::progress::PullProgress;
use crate::repository::{RepositoryClient, registry_url};
use crate::run_blocking;

const PARALLEL_UPLOADS: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PushRequest {
    /// The archive or layout from which the image was loaded.
    pub source: PathBuf,
    pub digest: Digest,
    /// A name without a tag, such as `registry.example.com/team/shop`.
    pub repository: String,
}

/// Uploads the parts of an image that the repository lacks.
///
/// Cancel safety: the next push skips the layers that are complete.
pub async fn push(
    store: &ImageWriter,
    request: &PushRequest,
    reporter: &dyn Reporter,
) -> Result<()> {
    let progress = PullProgress::new(reporter);
    let pushed = tokio::select! {
        biased;
        pushed = Box::pin(push_missing(store, request, &progress)) => pushed,
        never = progress.draw() => match never {},
    };
    pushed.with_context(|| format!("cannot push to {}", request.repository))
}

async fn push_missing(
    store: &ImageWriter,
    request: &PushRequest,
    progress: &PullProgress<'_>,
) -> Result<()> {
    let PushRequest { source, digest, repository } = request.clone();
    let reference: ImageReference = repository.parse()?;
    let url = registry_url(reference.registry()).await?;
    let client = RepositoryClient::new(url, reference.repository(), progress).for_push();
    if client.contains("manifests", &digest).await? {
        return Ok(());
    }
    // Registries may delete an image that has no tag.
    let tag = digest.short();
    progress.message(&format!("pushing {repository}:{tag}"));
    let document = store.read_manifest(&digest)?;
    let manifest = ImageManifest::parse(&document)?;
    let missing = missing_blobs(&client, &manifest).await?;
    let (store, wanted) = (store.clone(), missing.clone());
    let files = run_blocking(move || store.open_original_blobs(&source, &manifest, &wanted));
    let slots = Semaphore::new(PARALLEL_UPLOADS);
    let upload = async |(blob, file)| {
        progress.add(blob);
        let _slot = slots.acquire().await;
        client.put_blob(blob, file).await?;
        progress.update(blob, |it| it.is_complete = true);
        anyhow::Ok(())
    };
    try_join_all(missing.iter().zip(files.await??).map(upload)).await?;
    client.put_manifest(tag, document).await
}

async fn missing_blobs(
    client: &RepositoryClient<'_>,
    manifest: &ImageManifest,
) -> Result<Vec<Descriptor>> {
    let mut missing = Vec::new();
    for blob in manifest.layers.iter().chain([&manifest.config]) {
        if !missing.contains(blob) && !client.contains("blobs", &blob.digest).await? {
            missing.push(blob.clone());
        }
    }
    Ok(missing)
}
