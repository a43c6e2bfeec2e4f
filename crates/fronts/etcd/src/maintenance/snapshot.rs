//! The `Snapshot` method, which streams the store's newest snapshot in etcd's framing.
//!
//! Clients check that a backup is a whole number of disk sectors followed by their SHA-256. The
//! snapshot is therefore padded with zeros, which a restore ignores. Its content is in Synod's
//! format, so etcd cannot restore it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::unfold;
use synod_access::RequiredAccess;
use synod_crypto::Sha256;
use synod_etcd_proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use synod_store::SnapshotStream;
use tonic::Status;

use crate::Error;
use crate::call::{CallContext, StreamCall};
use crate::convert::shared_bytes;

const SECTOR_BYTES: u64 = 512;

impl StreamCall for SnapshotRequest {
    type Response = SnapshotResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    fn open(
        self,
        ctx: Arc<CallContext>,
    ) -> impl Stream<Item = Result<SnapshotResponse, Status>> + Send + 'static {
        let version = ctx.options.cluster_version();
        unfold(Some(BackupState::Requested(ctx)), move |backup| {
            let version = version.clone();
            async {
                match backup?.next().await {
                    Ok((blob, remaining_bytes, next)) => {
                        let part =
                            SnapshotResponse { header: None, remaining_bytes, blob, version };
                        Some((Ok(part), next))
                    }
                    Err(error) => Some((Err(error.into()), None)),
                }
            }
        })
    }
}

enum BackupState {
    /// The store has not taken the snapshot yet.
    Requested(Arc<CallContext>),
    Streaming(BackupStream),
    /// Only the checksum remains to be sent.
    Checksum(Sha256),
}

struct BackupStream {
    snapshot: SnapshotStream,
    hash: Sha256,
    /// Bytes left to send, including the padding.
    remaining: u64,
}

impl BackupState {
    /// Returns the next chunk, the number of bytes after it, and the next state.
    async fn next(self) -> Result<(Bytes, u64, Option<Self>), Error> {
        match self {
            Self::Requested(ctx) => {
                let snapshot = ctx.cluster.snapshot().await?;
                let remaining = snapshot.len.next_multiple_of(SECTOR_BYTES);
                BackupStream { snapshot, hash: Sha256::default(), remaining }.next().await
            }
            Self::Streaming(stream) => stream.next().await,
            Self::Checksum(hash) => Ok((hash.finish().to_vec().into(), 0, None)),
        }
    }
}

impl BackupStream {
    async fn next(mut self) -> Result<(Bytes, u64, Option<BackupState>), Error> {
        let blob = match self.snapshot.parts.recv().await {
            Some(part) => shared_bytes(&part?),
            None if self.remaining < SECTOR_BYTES => {
                vec![0; usize::try_from(self.remaining).unwrap_or(0)].into()
            }
            // The snapshot is shorter than its declared length.
            None => return Err(Error::Internal),
        };
        self.hash.update(&blob);
        self.remaining = self.remaining.saturating_sub(blob.len() as u64);
        let remaining = self.remaining;
        let next = if remaining == 0 {
            BackupState::Checksum(self.hash)
        } else {
            BackupState::Streaming(self)
        };
        Ok((blob, remaining, Some(next)))
    }
}
