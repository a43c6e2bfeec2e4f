//! One message as it came: read within bounds, and unpacked.

use std::io::Read;
use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use flate2::read::GzDecoder;
use http_body_util::BodyExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::refusal::Refusal;

/// Bytes that a request may have, packed and unpacked. SDKs send some hundred kilobytes at a time.
pub(crate) const BYTES_MAX: usize = 8 << 20;

/// How long a request may take to come. SDKs give up after ten seconds.
const TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Protobuf,
}

/// Reads a body whose bytes find room, and holds that until the returned permit is dropped.
pub(crate) async fn receive(
    body: Body,
    room: &Semaphore,
) -> Result<(Bytes, SemaphorePermit<'_>), Refusal> {
    timeout(TIME_MAX, read(body, room)).await.unwrap_or(Err(Refusal::Unfinished))
}

async fn read(mut body: Body, room: &Semaphore) -> Result<(Bytes, SemaphorePermit<'_>), Refusal> {
    let mut held = room.try_acquire_many(0).map_err(|_| Refusal::Busy)?;
    let mut received = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| Refusal::Unfinished)?.into_data() else { continue };
        if received.len() + data.len() > BYTES_MAX {
            return Err(Refusal::TooLong { max: BYTES_MAX });
        }
        let len = u32::try_from(data.len()).expect("it is no longer than a request may be");
        held.merge(room.try_acquire_many(len).map_err(|_| Refusal::Busy)?);
        received.extend_from_slice(&data);
    }
    Ok((received.freeze(), held))
}

/// Unpacks what gzip has packed.
pub(crate) fn unpack(packed: &[u8]) -> Result<Bytes, Refusal> {
    let mut plain = Vec::new();
    // One byte more tells that there are too many.
    let read = GzDecoder::new(packed).take(BYTES_MAX as u64 + 1).read_to_end(&mut plain);
    read.map_err(|error| Refusal::Malformed(format!("gzip can't unpack it: {error}")))?;
    if plain.len() > BYTES_MAX {
        Err(Refusal::TooLong { max: BYTES_MAX })
    } else {
        Ok(plain.into())
    }
}
