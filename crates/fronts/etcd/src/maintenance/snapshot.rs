//! Backups: the store's newest snapshot, sent as etcd sends its own.
//!
//! Clients check that what they saved is a whole number of disk sectors and a SHA-256 of them. So
//! the snapshot is filled up with zeros, which whoever reads it back leaves out. The content is
//! Synod's and not etcd's: it can be restored by Synod only.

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

const SECTOR: u64 = 512;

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

/// How far a backup is.
enum BackupState {
    /// The store is yet to make a snapshot.
    Requested(Arc<CallContext>),
    /// Its bytes are on their way.
    Streaming(BackupStream),
    /// Only their hash is left.
    Checksum(Sha256),
}

struct BackupStream {
    snapshot: SnapshotStream,
    hash: Sha256,
    /// Bytes to come, with the zeros that fill the last sector.
    remaining: u64,
}

impl BackupState {
    /// The next bytes, how many remain behind them, and what comes then.
    async fn next(self) -> Result<(Bytes, u64, Option<Self>), Error> {
        match self {
            Self::Requested(ctx) => {
                let snapshot = ctx.cluster.snapshot().await?;
                let remaining = snapshot.len.next_multiple_of(SECTOR);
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
            None if self.remaining < SECTOR => {
                vec![0; usize::try_from(self.remaining).unwrap_or(0)].into()
            }
            // The file was shorter than it said.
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
