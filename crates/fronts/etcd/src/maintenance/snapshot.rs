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
use crate::call::{Shared, StreamCall};
use crate::convert::shared as shared_bytes;

const SECTOR: u64 = 512;

impl StreamCall for SnapshotRequest {
    type Answer = SnapshotResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    fn open(
        self,
        shared: Arc<Shared>,
    ) -> impl Stream<Item = Result<SnapshotResponse, Status>> + Send + 'static {
        let version = shared.options.cluster_version();
        unfold(Some(Backup::Asked(shared)), move |backup| {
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
enum Backup {
    /// The store is yet to make a snapshot.
    Asked(Arc<Shared>),
    /// Its bytes are on their way.
    Reading(Reading),
    /// Only their hash is left.
    Hashed(Sha256),
}

struct Reading {
    snapshot: SnapshotStream,
    hash: Sha256,
    /// Bytes to come, with the zeros that fill the last sector.
    remaining: u64,
}

impl Backup {
    /// The next bytes, how many remain behind them, and what comes then.
    async fn next(self) -> Result<(Bytes, u64, Option<Self>), Error> {
        match self {
            Self::Asked(shared) => {
                let snapshot = shared.cluster.snapshot().await?;
                let remaining = snapshot.len.next_multiple_of(SECTOR);
                Reading { snapshot, hash: Sha256::default(), remaining }.next().await
            }
            Self::Reading(reading) => reading.next().await,
            Self::Hashed(hash) => Ok((hash.finish().to_vec().into(), 0, None)),
        }
    }
}

impl Reading {
    async fn next(mut self) -> Result<(Bytes, u64, Option<Backup>), Error> {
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
        let next = if remaining == 0 { Backup::Hashed(self.hash) } else { Backup::Reading(self) };
        Ok((blob, remaining, Some(next)))
    }
}
