//! Reads and decompresses request bodies within size and time limits.

use std::io::Read;
use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use flate2::read::GzDecoder;
use http_body_util::BodyExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::error::ExportError;

/// Maximum request size, both compressed and decompressed. SDKs send a few hundred kilobytes at a
/// time.
pub(crate) const BYTES_MAX: usize = 8 << 20;

/// Time limit for reading a body. SDKs give up after ten seconds.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PayloadFormat {
    Json,
    Protobuf,
}

/// Reads a body, and reserves its size in `memory_budget` until the returned permit is dropped.
pub(crate) async fn receive(
    body: Body,
    memory_budget: &Semaphore,
) -> Result<(Bytes, SemaphorePermit<'_>), ExportError> {
    timeout(READ_TIMEOUT, read(body, memory_budget))
        .await
        .unwrap_or(Err(ExportError::IncompleteBody))
}

async fn read(
    mut body: Body,
    memory_budget: &Semaphore,
) -> Result<(Bytes, SemaphorePermit<'_>), ExportError> {
    let mut reservation = memory_budget.try_acquire_many(0).map_err(|_| ExportError::Busy)?;
    let mut received = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| ExportError::IncompleteBody)?.into_data() else {
            continue;
        };
        if received.len() + data.len() > BYTES_MAX {
            return Err(ExportError::TooLarge { max: BYTES_MAX });
        }
        let len = u32::try_from(data.len()).expect("length is at most BYTES_MAX");
        reservation.merge(memory_budget.try_acquire_many(len).map_err(|_| ExportError::Busy)?);
        received.extend_from_slice(&data);
    }
    Ok((received.freeze(), reservation))
}

pub(crate) fn gunzip(compressed: &[u8]) -> Result<Bytes, ExportError> {
    let mut decompressed = Vec::new();
    // Read one extra byte to detect an oversized body.
    let read = GzDecoder::new(compressed).take(BYTES_MAX as u64 + 1).read_to_end(&mut decompressed);
    read.map_err(|error| ExportError::Malformed(format!("invalid gzip data: {error}")))?;
    if decompressed.len() > BYTES_MAX {
        Err(ExportError::TooLarge { max: BYTES_MAX })
    } else {
        Ok(decompressed.into())
    }
}
