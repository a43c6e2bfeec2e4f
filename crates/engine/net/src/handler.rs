//! What a transport hands to its owner.

use std::ops::Range;

use synod_base::{GroupId, MemberId};
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::OwnedPermit;

use crate::frame::{Frame, Kind};

/// Questions of one connection that may wait for their answers.
pub(crate) const QUESTIONS_MAX: usize = 64;

/// Takes what arrives. Called on the transport's only thread: it must not wait for anything, and
/// passes work on.
pub trait Handler: Send + Sync + 'static {
    /// Messages of `from`, in the order in which they were sent. All that one read brought come
    /// together, so that the one who decides is woken once.
    fn on_messages(&self, from: MemberId, messages: Messages<'_>);

    /// A question. It may be answered later, from any thread.
    fn on_question(&self, question: Question);

    /// Somebody says that this member is none any more: that it was removed, or was met with a data directory
    /// that is gone. [`Handle::conclude`](crate::Handle::conclude) tells what to make of it. Called as often as
    /// it is said, and never under [`Security::Keys`](crate::Security::Keys).
    fn on_doubt(&self) {}

    /// This member has gone back in time or runs twice, and has to stop. The reason says what to do. Called only
    /// for a member with a [`Notebook`](crate::Notebook), maybe more than once.
    fn on_refused(&self, _reason: String) {}
}

/// Messages that arrived together: an iterator over group and bytes.
#[derive(Clone, Debug)]
pub struct Messages<'a> {
    pub(crate) buffer: &'a [u8],
    pub(crate) messages: std::slice::Iter<'a, (GroupId, Range<usize>)>,
}

impl<'a> Iterator for Messages<'a> {
    type Item = (GroupId, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (group, place) = self.messages.next()?;
        Some((*group, &self.buffer[place.clone()]))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.messages.size_hint()
    }
}

impl ExactSizeIterator for Messages<'_> {}

/// A question that waits for its answer. Dropped, it tells the asker that there is none.
#[derive(Debug)]
pub struct Question {
    /// Who asks; `None` for one that is not a member, which may only ask to become one.
    pub from: Option<MemberId>,
    /// What it is about.
    pub topic: u16,
    /// The question.
    pub bytes: Vec<u8>,
    pub(crate) id: u64,
    pub(crate) place: Option<OwnedPermit<Frame>>,
    /// Its part of what a member that may lie can have waiting.
    pub(crate) _share: Option<OwnedSemaphorePermit>,
}

impl Question {
    /// Sends the answer. It is lost when the connection is.
    pub fn answer(mut self, bytes: &[u8]) {
        self.send(Some(bytes));
    }

    fn send(&mut self, answer: Option<&[u8]>) {
        if let Some(place) = self.place.take() {
            place.send(answer_frame(self.id, answer));
        }
    }
}

impl Drop for Question {
    fn drop(&mut self) {
        self.send(None);
    }
}

/// An answer: the question's number, whether there is one, and its bytes.
pub(crate) fn answer_frame(id: u64, answer: Option<&[u8]>) -> Frame {
    let mut frame = Frame::of(&id);
    frame.encode(&answer.is_some());
    frame.copy(answer.unwrap_or_default());
    frame.seal(Kind::Answer, 0, GroupId::default());
    frame
}
