//! What is kept of a run: always a hash, and the story when someone will look.

use synod_base::Time;
use synod_record::{EventId, NodeId, ScriptedMessageFault, Trace, TraceEvent, TraceEventKind};

/// The hash of everything that happened so far, and perhaps the story.
#[derive(Debug)]
pub(crate) struct Tape {
    hash: u64,
    story: Option<Story>,
}

#[derive(Debug, Default)]
pub(crate) struct Story {
    pub(crate) trace: Trace,
    pub(crate) fates: Vec<ScriptedMessageFault>,
}

impl Tape {
    pub(crate) fn new(tells: bool) -> Self {
        Self { hash: 0x5eed_0f5e_ed0f_5eed, story: tells.then(Story::default) }
    }

    /// Mixes a number into the hash.
    pub(crate) fn fold(&mut self, number: u64) {
        self.hash = (self.hash ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    /// Whether the story is told.
    pub(crate) fn tells(&self) -> bool {
        self.story.is_some()
    }

    pub(crate) fn story(&mut self) -> Option<&mut Story> {
        self.story.as_mut()
    }

    pub(crate) fn into_story(self) -> Option<Story> {
        self.story
    }

    /// Adds to the story, if it is told.
    pub(crate) fn tell(
        &mut self,
        at: Time,
        node: NodeId,
        cause: Option<EventId>,
        what: impl FnOnce() -> TraceEventKind,
    ) -> Option<EventId> {
        let events = &mut self.story.as_mut()?.trace.events;
        let id = EventId(u32::try_from(events.len()).expect("stories are short"));
        events.push(TraceEvent { at, node, cause, kind: what() });
        Some(id)
    }
}
