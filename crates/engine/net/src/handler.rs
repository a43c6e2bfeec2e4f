//! What a transport hands to its owner.

use std::ops::Range;

use synod_base::{GroupId, MemberId};
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::OwnedPermit;

use crate::frame::{PeerFrame, PeerFrameKind};

/// Questions of one connection that may wait for their answers.
pub(crate) const PENDING_REQUESTS_MAX: usize = 64;

/// Takes what arrives. Called on the transport's only thread: it must not wait for anything, and
/// passes work on.
pub trait PeerHandler: Send + Sync + 'static {
    /// Messages of `from`, in the order in which they were sent. All that one read brought come
    /// together, so that the one who decides is woken once.
    fn on_messages(&self, from: MemberId, messages: MessageBatch<'_>);

    /// A question. It may be answered later, from any thread.
    fn on_request(&self, request: PeerRequest);

    /// Somebody says that this member is none any more: that it was removed, or was met with a data directory
    /// that is gone. [`TransportHandle::check_exclusion`](crate::TransportHandle::check_exclusion) tells what to make of it. Called as often as
    /// it is said, and never under [`PeerSecurity::PinnedKeys`](crate::PeerSecurity::PinnedKeys).
    fn on_exclusion_report(&self) {}

    /// This member has gone back in time or runs twice, and has to stop. The reason says what to do. Called only
    /// for a member with a [`PeerProgressStore`](crate::PeerProgressStore), maybe more than once.
    fn on_rejected(&self, _reason: String) {}
}

/// Messages that arrived together: an iterator over group and bytes.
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

/// A question that waits for its answer. Dropped, it tells the asker that there is none.
#[derive(Debug)]
pub struct PeerRequest {
    /// Who asks; `None` for one that is not a member, which may only ask to become one.
    pub from: Option<MemberId>,
    /// What it is about.
    pub topic: u16,
    /// The question.
    pub body: Vec<u8>,
    pub(crate) id: u64,
    pub(crate) response_slot: Option<OwnedPermit<PeerFrame>>,
    /// Its part of what a member that may lie can have waiting.
    pub(crate) _quota_permit: Option<OwnedSemaphorePermit>,
}

impl PeerRequest {
    /// Sends the answer. It is lost when the connection is.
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

/// An answer: the question's number, whether there is one, and its bytes.
pub(crate) fn response_frame(id: u64, response: Option<&[u8]>) -> PeerFrame {
    let mut frame = PeerFrame::from_value(&id);
    frame.encode(&response.is_some());
    frame.extend_from_slice(response.unwrap_or_default());
    frame.seal(PeerFrameKind::Response, 0, GroupId::default());
    frame
}
