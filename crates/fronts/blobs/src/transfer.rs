//! Streams blobs between files and HTTP bodies.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::try_unfold;
use http::Request;
use http_body_util::BodyExt;
use synod_http_client::ClientBody;
use synod_images::Blob;
use synod_nodes::NodeRecord;
use synod_oci::Digest;
use synod_peers::Peers;
use tokio::time::timeout;

const CHUNK_BYTES: usize = 256 << 10;
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Covers the server's check of the node's instances, which may read the store.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Streams the rest of `file`, and passes the length of each chunk to `on_read`.
pub fn file_body(file: File, on_read: impl Fn(usize) + Send + 'static) -> Body {
    let chunks = try_unfold(file, |mut file| {
        blocking(move || {
            let mut chunk = vec![0; CHUNK_BYTES];
            let count = file.read(&mut chunk)?;
            chunk.truncate(count);
            Ok((count > 0).then(|| (Bytes::from(chunk), file)))
        })
    });
    Body::from_stream(chunks.inspect_ok(move |chunk| on_read(chunk.len())))
}

/// Writes `body` to an empty file on the disk of `directory`, and verifies it.
pub(crate) async fn receive(
    mut body: Body,
    mut file: File,
    directory: &Path,
    name: &Digest,
) -> io::Result<Blob> {
    let (mut buffer, mut is_complete) = (Vec::new(), false);
    while !is_complete {
        match timeout(STALL_TIMEOUT, body.frame()).await?.transpose().map_err(io::Error::other)? {
            Some(frame) => buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
            None => is_complete = true,
        }
        if is_complete || buffer.len() >= CHUNK_BYTES {
            let chunk = std::mem::take(&mut buffer);
            Blob::check_space(directory, chunk.len() as u64)?;
            file = blocking(move || file.write_all(&chunk).map(|()| file)).await?;
        }
    }
    let name = name.clone();
    let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    blocking(move || Blob::verify(file, &name).map_err(invalid)).await
}

/// Starts a download from another node.
pub(crate) async fn request(peers: &Peers, node: &NodeRecord, path: &str) -> io::Result<Body> {
    let request = Request::get(path).body(ClientBody::empty()).map_err(io::Error::other)?;
    let response = async { Peers::check_status(node, peers.send(node, request).await?).await };
    let silent = |_| io::Error::other(format!("node {} did not respond", node.name));
    let response = timeout(RESPONSE_TIMEOUT, response).await.map_err(silent)?;
    Ok(Body::new(response.map_err(io::Error::other)?.into_body()))
}
