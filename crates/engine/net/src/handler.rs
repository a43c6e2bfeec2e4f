//! The callbacks through which a transport delivers inbound traffic.

use std::ops::Range;

use synod_base::{GroupId, MemberId};
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::OwnedPermit;

use crate::frame::{PeerFrame, PeerFrameKind};

/// The maximum number of pending requests per connection.
pub(crate) const PENDING_REQUESTS_MAX: usize = 64;

/// Receives inbound traffic. The methods run on the transport's only thread, so they must not
/// block.
pub trait PeerHandler: Send + Sync + 'static {
    /// Handles messages from a peer, in the order sent. All messages of one read arrive together,
    /// so the receiving thread is woken only once.
    fn on_messages(&self, from: MemberId, messages: MessageBatch<'_>);

    /// Handles a request. The response may be sent later, from any thread.
    fn on_request(&self, request: PeerRequest);

    /// Called each time a peer reports that this member was removed or has lost its data directory.
    /// [`check_exclusion`](crate::TransportHandle::check_exclusion) evaluates the reports. Never
    /// called under [`PinnedKeys`](crate::PeerSecurity::PinnedKeys).
    fn on_exclusion_report(&self) {}

    /// Called, possibly more than once, when this member must stop because it has rolled back or is
    /// a clone. The reason includes the remedy. Requires a
    /// [`PeerProgressStore`](crate::PeerProgressStore).
    fn on_rejected(&self, _reason: String) {}
}

/// An iterator over the group and payload of messages that arrived together.
#[derive(Clone, Debug)]
pub struct MessageBatch<'a> {
    pub(crate) buffer: &'a [u8],
    pub(crate) messages: std::slice::Iter<'a, (GroupId, Range<usize>)>,
}

impl<'a> Iterator for MessageBatch<'a> {
    type Item = (GroupId, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (group, range) = self.messages.next()?;
        Some((*group, &self.buffer[range.clone()]))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.messages.size_hint()
    }
}

impl ExactSizeIterator for MessageBatch<'_> {}

/// An inbound request. Dropping it without a response declines it.
#[derive(Debug)]
pub struct PeerRequest {
    /// The sender, or `None` for a non-member, which may only request to join.
    pub from: Option<MemberId>,
    /// The request type.
    pub topic: u16,
    pub body: Vec<u8>,
    pub(crate) id: u64,
    pub(crate) response_slot: Option<OwnedPermit<PeerFrame>>,
    /// Counts the request toward its sender's quota, under pinned keys.
    pub(crate) _quota_permit: Option<OwnedSemaphorePermit>,
}

impl PeerRequest {
    /// Sends the response. It is lost if the connection has closed.
    pub fn respond(mut self, bytes: &[u8]) {
        self.send(Some(bytes));
    }

    fn send(&mut self, response: Option<&[u8]>) {
        if let Some(slot) = self.response_slot.take() {
            slot.send(response_frame(self.id, response));
        }
    }
}

impl Drop for PeerRequest {
    fn drop(&mut self) {
        self.send(None);
    }
}

/// Builds a response frame from the request id, a flag that is false for a declined request, and
/// the body.
pub(crate) fn response_frame(id: u64, response: Option<&[u8]>) -> PeerFrame {
    let mut frame = PeerFrame::from_value(&id);
    frame.encode(&response.is_some());
    frame.extend_from_slice(response.unwrap_or_default());
    frame.seal(PeerFrameKind::Response, 0, GroupId::default());
    frame
}
