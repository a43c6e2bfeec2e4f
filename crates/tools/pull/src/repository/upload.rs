//! The requests that add an image to a repository.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use http::{Request, Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use synod_http_client::ClientBody;
use synod_oci::media_type::{DOCKER_MANIFEST, MANIFEST};
use synod_oci::{Descriptor, Digest};
use tokio::sync::watch;
use tokio::time::timeout;

use super::RepositoryClient;
use crate::retry::backoff;
use crate::transport::{self, header, is_same_origin, resolve_url};

const CHUNK_BYTES: usize = 256 << 10;
/// Includes the time in which the registry verifies and stores a large layer.
const UPLOAD_STALL_TIMEOUT: Duration = Duration::from_secs(300);

impl RepositoryClient<'_> {
    /// Returns whether `manifests` or `blobs` has the item.
    pub(crate) async fn contains(&self, collection: &str, digest: &Digest) -> Result<bool> {
        let request = Request::head(self.item_url(collection, digest.as_str())?)
            .header(ACCEPT, [MANIFEST, DOCKER_MANIFEST].join(", "));
        let status = self.send(request.body(Bytes::new())?).await?.0.status();
        // Some registries deny reading a repository that does not exist yet. The upload reports a
        // real error, whose message a response to HEAD would lack.
        Ok(status.is_success())
    }

    pub(crate) async fn put_manifest(&self, tag: &str, manifest: Vec<u8>) -> Result<()> {
        let document: serde_json::Value = serde_json::from_slice(&manifest)?;
        let request = Request::put(self.item_url("manifests", tag)?)
            .header(CONTENT_TYPE, document["mediaType"].as_str().unwrap_or(MANIFEST));
        let (response, sender) = self.send(request.body(manifest.into())?).await?;
        self.check_status(response, &sender).await.map(drop)
    }

    /// Starts again after a broken connection, an expired token or a server error.
    pub(crate) async fn put_blob(&self, blob: &Descriptor, file: File) -> Result<()> {
        let (file, mut retries) = (Arc::new(file), 0);
        loop {
            let result = self.try_put_blob(blob, Arc::clone(&file)).await;
            let is_transient = match &result {
                Ok(response) => matches!(response.status().as_u16(), 401 | 408 | 429 | 500..=504),
                Err(error) => error.is::<hyper::Error>(),
            };
            let Some(delay) = backoff(retries).filter(|_| is_transient) else {
                return self.check_status(result?, &self.url).await.map(drop);
            };
            // Give the registry time to recover.
            tokio::time::sleep(delay).await;
            retries += 1;
        }
    }

    async fn try_put_blob(&self, blob: &Descriptor, file: Arc<File>) -> Result<Response<Incoming>> {
        let start = Request::post(self.item_url("blobs", "uploads/")?).header(CONTENT_LENGTH, 0);
        let (response, sender) = self.send(start.body(Bytes::new())?).await?;
        if response.status() == StatusCode::NOT_FOUND {
            bail!("the registry has no repository {}; create it first", self.name);
        }
        let response = self.check_status(response, &sender).await?;
        let location = header(&response, &LOCATION).context("the registry sent no upload URL")?;
        let url = resolve_url(&sender, location)?;
        let separator = if url.query().is_some() { '&' } else { '?' };
        let mut request = Request::put(format!("{url}{separator}digest={}", blob.digest))
            .header(CONTENT_TYPE, "application/octet-stream")
            .header(CONTENT_LENGTH, blob.size);
        let authorization = self.authorization.lock().await.clone();
        if let Some(value) = authorization.filter(|_| is_same_origin(&self.url, &url)) {
            request = request.header(AUTHORIZATION, value);
        }
        let (offset, mut changes) = watch::channel(0);
        let request = request.body(file_body(file, offset.clone()))?;
        let stalled = async {
            while timeout(UPLOAD_STALL_TIMEOUT, changes.changed()).await.is_ok() {
                let sent = *offset.borrow();
                self.progress.update(blob, |it| (it.offset, it.received) = (sent, sent));
            }
        };
        tokio::select! {
            biased;
            response = transport::send_without_timeout(request) => response,
            () = stalled => bail!("the upload made no progress for {UPLOAD_STALL_TIMEOUT:?}"),
        }
    }
}

/// Streams `file`, and advances `offset`.
fn file_body(file: Arc<File>, offset: watch::Sender<u64>) -> ClientBody {
    let read = move || -> io::Result<_> {
        let mut chunk = vec![0; CHUNK_BYTES];
        let length = file.read_at(&mut chunk, *offset.borrow())?;
        chunk.truncate(length);
        offset.send_modify(|offset| *offset += length as u64);
        Ok((length > 0).then(|| Frame::data(Bytes::from(chunk))))
    };
    let chunks = std::iter::from_fn(move || read().transpose());
    ClientBody::streamed(StreamBody::new(futures_util::stream::iter(chunks)))
}
