//! Uploads the blobs that the servers lack.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use http::Request;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use synod_client::AdminClient;
use synod_http_client::{ClientBody, read_body};
use synod_images::ImageWriter;
use synod_oci::Digest;
use synod_operation::Reporter;
use synod_pull::run_blocking;
use synod_spec::App;
use tokio::sync::watch;

/// A further round is needed if the server that took an upload fails before copying it.
const ROUNDS_MAX: usize = 3;
const BAR_WIDTH: usize = 20;
const MIB: f64 = (1 << 20) as f64;
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// A service that uses a blob, and its directory if it is an artifact.
struct BlobSource<'a> {
    service: &'a str,
    directory: Option<PathBuf>,
}

#[derive(Default)]
struct UploadProgress {
    step: String,
    sent: u64,
    size: u64,
}

struct BlobUploader<'a> {
    client: &'a AdminClient,
    store: &'a ImageWriter,
    progress: watch::Sender<UploadProgress>,
}

/// Returns once a majority of the servers has the programs of the app's portable services.
pub(super) async fn run(
    client: &AdminClient,
    store: &ImageWriter,
    app: &App,
    reporter: &dyn Reporter,
) -> Result<()> {
    let blobs = list_blobs(store, app)?;
    let uploader = BlobUploader { client, store, progress: watch::Sender::default() };
    let uploaded = tokio::select! {
        biased;
        uploaded = uploader.upload_missing(&blobs) => uploaded,
        never = uploader.draw(reporter) => match never {},
    };
    reporter.clear_status();
    let bytes = uploaded.context("cannot upload to the cluster, and nothing was changed")?;
    if bytes > 0 {
        reporter.message(&format!("uploaded {:.1} MiB", (bytes as f64 / MIB).max(0.1)));
    }
    Ok(())
}

fn list_blobs<'a>(store: &ImageWriter, app: &'a App) -> Result<BTreeMap<Digest, BlobSource<'a>>> {
    let mut blobs = BTreeMap::new();
    let portable = app.services.values().filter(|it| it.is_portable() && it.external.is_none());
    for service in portable.filter(|it| it.image().is_none_or(|image| image.node_pull.is_none())) {
        for name in store.blob_names(&service.digests().next().unwrap_or_default().parse()?)? {
            let directory = service.artifact.as_ref().map(|artifact| artifact.path.clone());
            blobs.insert(name, BlobSource { service: &service.name, directory });
        }
    }
    Ok(blobs)
}

impl BlobUploader<'_> {
    /// Returns the number of bytes sent.
    async fn upload_missing(&self, blobs: &BTreeMap<Digest, BlobSource<'_>>) -> Result<u64> {
        let mut bytes = 0;
        for _ in 0..ROUNDS_MAX {
            self.start_step("waiting for the servers' copies".to_owned(), 0);
            let missing = self.replicate(&Vec::from_iter(blobs.keys())).await?;
            if missing.is_empty() {
                return Ok(bytes);
            }
            let wanted = blobs.iter().filter(|(name, _)| missing.contains(name));
            for (index, (name, source)) in wanted.enumerate() {
                let label = format!("{} ({}/{})", source.service, index + 1, missing.len());
                bytes += self.upload(name, source.directory.clone(), &label).await?;
            }
        }
        bail!("the servers do not keep the uploads; run `synod doctor`")
    }

    /// Returns the blobs that no server has. Copying takes long, so the request has no timeout.
    async fn replicate(&self, names: &[&Digest]) -> Result<Vec<Digest>> {
        let request = Request::post("/v1/blobs/replicate").header(CONTENT_TYPE, "application/json");
        let request = request.body(ClientBody::Full(serde_json::to_vec(names)?.into()))?;
        let response = AdminClient::check_status(self.client.request(request).await?).await?;
        Ok(serde_json::from_slice(&read_body(response.into_body(), RESPONSE_BYTES_MAX).await?)?)
    }

    async fn upload(&self, name: &Digest, directory: Option<PathBuf>, label: &str) -> Result<u64> {
        self.start_step(format!("compressing {label}"), 0);
        let (store, digest) = (self.store.clone(), name.clone());
        let file = run_blocking(move || store.export_blob(&digest, directory.as_deref())).await??;
        let (size, progress) = (file.metadata()?.len(), self.progress.clone());
        self.start_step(format!("uploading {label}"), size);
        let count = move |length| progress.send_modify(|it| it.sent += length as u64);
        let request = Request::put(format!("/v1/blobs/{name}")).header(CONTENT_LENGTH, size);
        let request = request.body(ClientBody::streamed(synod_blobs::file_body(file, count)))?;
        AdminClient::check_status(self.client.request(request).await?).await?;
        Ok(size)
    }

    fn start_step(&self, step: String, size: u64) {
        self.progress.send_replace(UploadProgress { step, sent: 0, size });
    }

    async fn draw(&self, reporter: &dyn Reporter) -> Infallible {
        let started = Instant::now();
        loop {
            // The reporter limits the rate of redraws.
            tokio::time::sleep(reporter.status_interval()).await;
            let line = self.progress.borrow().line();
            reporter.status(&format!("{line}, {}s", started.elapsed().as_secs()));
        }
    }
}

impl UploadProgress {
    fn line(&self) -> String {
        let Some(filled) = (self.sent * BAR_WIDTH as u64).checked_div(self.size) else {
            return self.step.clone();
        };
        let bar = "=".repeat(filled as usize);
        let (sent, size) = (self.sent as f64 / MIB, self.size as f64 / MIB);
        format!("[{bar:BAR_WIDTH$}] {sent:.1}/{size:.1} MiB, {}", self.step)
    }
}
