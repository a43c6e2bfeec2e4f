//! Downloads and unpacks images. Each layer is unpacked as soon as it has arrived, in any order.

mod background;

use std::cmp::Reverse;
use std::io::Write;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use http::{StatusCode, Uri};
use http_body_util::BodyExt;
use synod_images::{Download, ImageError, ImageStore, ImageWriter};
use synod_oci::{Descriptor, Digest, ImageConfig, ImageReference, Platform};
use synod_operation::{Failure, FailureKind, Reporter};
use tokio::sync::Semaphore;

use crate::credentials::Credentials;
use crate::progress::PullProgress;
use crate::repository::{RepositoryClient, registry_url};
use crate::retry::backoff;
use crate::run_blocking;
use crate::settings::{authority, mirrors};
use crate::transport::STALL_TIMEOUT;

pub use background::pull_digest;

const PARALLEL_DOWNLOADS: usize = 6;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRequest {
    pub reference: ImageReference,
    pub platform: Platform,
}

impl PullRequest {
    /// Returns the image if the store has it.
    pub fn find(&self, store: &ImageStore) -> Result<Option<Digest>> {
        let find = |tag: &str| anyhow::Ok(store.tag(tag)?.and_then(|it| store.image(&it).ok()));
        let image = match find(&self.tag())? {
            Some(image) => Some(image),
            None => find(&self.reference.to_string())?
                .filter(|it| self.platform.can_run(&it.config.platform)),
        };
        Ok(image.map(|image| image.digest))
    }

    /// Returns the name in the store. Another platform's image does not replace this machine's.
    fn tag(&self) -> String {
        let Self { reference, platform } = self;
        if *platform == Platform::host() {
            reference.to_string()
        } else {
            format!("{reference} ({platform})")
        }
    }
}

/// Pulls and tags the images in parallel. Returns their digests in the order of `requests`.
///
/// Cancel safety: the next pull resumes the downloads.
pub async fn pull_all(
    store: &ImageWriter,
    requests: &[PullRequest],
    reporter: &dyn Reporter,
) -> Result<Vec<Digest>> {
    let puller = ImagePuller::new(store, reporter);
    let pull = async |request: &PullRequest| {
        let tag = request.tag();
        puller.progress.message(&format!("pulling {tag}"));
        let digest = puller.pull(request).await.with_context(|| format!("cannot pull {tag}"))?;
        store.set_tag(&tag, &digest)?;
        Ok(digest)
    };
    tokio::select! {
        biased;
        digests = try_join_all(requests.iter().map(pull)) => digests,
        never = puller.progress.draw() => match never {},
    }
}

struct ImagePuller<'a> {
    store: &'a ImageWriter,
    progress: PullProgress<'a>,
    download_slots: Semaphore,
    unpack_slots: Semaphore,
    /// The credentials for the registry itself. Mirrors do not get them.
    login: Option<Credentials>,
}

impl<'a> ImagePuller<'a> {
    fn new(store: &'a ImageWriter, reporter: &'a dyn Reporter) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            store,
            progress: PullProgress::new(reporter),
            download_slots: Semaphore::new(PARALLEL_DOWNLOADS),
            unpack_slots: Semaphore::new(cores + 1),
            login: None,
        }
    }

    async fn pull(&self, request: &PullRequest) -> Result<Digest> {
        let registry = request.reference.registry();
        for mirror in mirrors(registry)? {
            match self.pull_from(mirror.clone(), None, request).await {
                Err(error) if !is_local_error(&error) => {
                    let mirror = authority(&mirror);
                    self.progress
                        .message(&format!("warning: skipping the mirror {mirror}: {error:#}"));
                }
                result => return result,
            }
        }
        self.pull_from(registry_url(registry).await?, self.login.clone(), request).await
    }

    async fn pull_from(
        &self,
        url: Uri,
        login: Option<Credentials>,
        request: &PullRequest,
    ) -> Result<Digest> {
        let PullRequest { reference, platform } = request;
        let client =
            RepositoryClient::new(url, reference.repository(), &self.progress).with_login(login);
        let (manifest, manifest_bytes) = client.manifest(reference.version(), platform).await?;
        if let Ok(image) = self.store.image(&Digest::of(&manifest_bytes)) {
            return Ok(image.digest);
        }
        let config_bytes = client.document("blobs", manifest.config.digest.as_str()).await?;
        let ImageConfig { platform: actual, diff_ids, .. } = ImageConfig::parse(&config_bytes)?;
        ensure!(actual.os != "windows", "the image is for {actual}");
        ensure!(
            diff_ids.len() == manifest.layers.len(),
            "its manifest and configuration list different layers"
        );
        if !platform.can_run(&actual) {
            self.progress.message(&format!("warning: {reference} is for {actual}, not {platform}"));
        }
        let mut layers: Vec<_> = manifest.layers.iter().zip(&diff_ids).collect();
        layers.retain(|(_, diff_id)| !self.store.has_layer(diff_id));
        // The largest layer decides when the pull ends, so it starts first.
        layers.sort_by_key(|(layer, _)| Reverse(layer.size));
        try_join_all(layers.iter().map(|(layer, id)| self.pull_layer(&client, layer, id))).await?;
        Ok(self.store.add_image(&manifest_bytes, &config_bytes)?)
    }

    async fn pull_layer(
        &self,
        client: &RepositoryClient<'_>,
        layer: &Descriptor,
        diff_id: &Digest,
    ) -> Result<()> {
        self.progress.add(layer);
        let mut result = self.try_pull_layer(client, layer, diff_id).await;
        // A crash may have damaged a partial download. The store has now deleted it.
        if result.as_ref().is_err_and(is_mismatch) {
            result = self.try_pull_layer(client, layer, diff_id).await;
        }
        self.progress.update(layer, |progress| progress.is_complete = result.is_ok());
        result.with_context(|| format!("layer {}", layer.digest.short()))
    }

    async fn try_pull_layer(
        &self,
        client: &RepositoryClient<'_>,
        layer: &Descriptor,
        diff_id: &Digest,
    ) -> Result<()> {
        let download_slot = self.download_slots.acquire().await?;
        let (store, digest, diff_id) = (self.store.clone(), layer.digest.clone(), diff_id.clone());
        let mut download = run_blocking(move || store.download(&digest)).await??;
        // Another pull may have held the download's lock.
        if self.store.has_layer(&diff_id) {
            return Ok(());
        }
        self.download(client, layer, &mut download).await?;
        drop(download_slot);
        let _unpack_slot = self.unpack_slots.acquire().await?;
        run_blocking(move || download.unpack(&diff_id)).await??;
        Ok(())
    }

    /// Completes `download`. Resumes after broken connections for as long as that makes progress.
    async fn download(
        &self,
        client: &RepositoryClient<'_>,
        layer: &Descriptor,
        download: &mut Download,
    ) -> Result<()> {
        let (mut retries, mut offset_max) = (0, download.offset());
        while download.offset() < layer.size {
            let Err(error) = self.download_rest(client, layer, download).await else { break };
            if download.offset() > offset_max {
                (retries, offset_max) = (0, download.offset());
            }
            let delay = backoff(retries).filter(|_| !error.is::<Failure>());
            tokio::time::sleep(delay.ok_or(error)?).await;
            retries += 1;
        }
        Ok(())
    }

    /// Returns a [`Failure`] for errors that a retry cannot fix.
    async fn download_rest(
        &self,
        client: &RepositoryClient<'_>,
        layer: &Descriptor,
        download: &mut Download,
    ) -> Result<()> {
        let failure = |message| Failure::new(FailureKind::Failed, message);
        let mut response = client.get("blobs", layer.digest.as_str(), download.offset()).await?;
        if response.status() != StatusCode::PARTIAL_CONTENT {
            download.restart()?;
        }
        while let Some(frame) = tokio::time::timeout(STALL_TIMEOUT, response.frame())
            .await
            .context("the download stalled")?
        {
            let Ok(data) = frame?.into_data() else { continue };
            if download.offset() + data.len() as u64 > layer.size {
                download.restart()?;
                return Err(failure(format!("it exceeds its declared {} bytes", layer.size)).into());
            }
            download
                .write_all(&data)
                .map_err(|error| failure(format!("cannot save it: {error}")))?;
            self.progress.update(layer, |progress| {
                progress.offset = download.offset();
                progress.received += data.len() as u64;
            });
        }
        ensure!(download.offset() == layer.size, "the download ended early");
        Ok(())
    }
}

fn is_mismatch(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ImageError::DigestMismatch { .. }))
}

/// Returns whether a pull from another server would fail in the same way.
fn is_local_error(error: &anyhow::Error) -> bool {
    error.is::<ImageError>() && !is_mismatch(error)
}
