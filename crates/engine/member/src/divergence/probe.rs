//! Compares this member's checksum with one peer's.

use std::time::Duration;

use synod_base::{Backoff, Decode, LogIndex, MemberId, Reader};
use synod_net::{PeerRequestError, TransportHandle};
use synod_replica::{ChecksumComparison, ChecksumLookup};
use synod_store::MemberStatus;
use tokio::time::sleep;

use super::ROUND_TIMEOUT;
use crate::core_thread::mailbox::{CoreMessage, Mailbox};
use crate::topic::{self, STATUS_ONLY};

const POLL_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Clone, Copy, Debug)]
pub(super) enum ProbeOutcome {
    Compared(LogIndex, ChecksumComparison),
    /// The peer is overloaded, starting or stopping, or runs release 0.1.0.
    Declined,
    Failed,
}

/// Compares checksums at the peer's applied index. Waits for whichever member is behind, so the
/// caller must set a timeout. Cancel safe.
pub(super) async fn compare(
    mailbox: Mailbox,
    peers: TransportHandle,
    peer: MemberId,
) -> ProbeOutcome {
    let backoff = Backoff::new(POLL_INTERVAL, Duration::MAX);
    let mut delay = backoff.min;
    loop {
        let response = match peers.request(peer, topic::HEALTH, STATUS_ONLY, ROUND_TIMEOUT).await {
            Ok(response) => response,
            Err(PeerRequestError::Declined) => return ProbeOutcome::Declined,
            Err(_) => return ProbeOutcome::Failed,
        };
        let Ok(status) = MemberStatus::decode(&mut Reader::new(&response)) else {
            return ProbeOutcome::Failed;
        };
        if let Some(comparison) = compare_with(&mailbox, &status).await {
            return ProbeOutcome::Compared(status.applied, comparison);
        }
        sleep(delay).await;
        delay = backoff.after(delay);
    }
}

/// Returns `None` if this member has no checksum at the peer's index.
async fn compare_with(mailbox: &Mailbox, peer: &MemberStatus) -> Option<ChecksumComparison> {
    loop {
        let request = |responder, permit| CoreMessage::Checksum(peer.applied, responder, permit);
        match mailbox.request(request).await.ok()? {
            ChecksumLookup::Known(digest) if digest == peer.digest => {
                return Some(ChecksumComparison::Match);
            }
            ChecksumLookup::Known(_) => return Some(ChecksumComparison::Mismatch),
            ChecksumLookup::Pending => sleep(POLL_INTERVAL).await,
            ChecksumLookup::Unavailable => return None,
        }
    }
}
