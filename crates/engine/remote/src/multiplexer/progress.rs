//! The resume position and flow-control credit of a watch or snapshot stream. One credit lets the
//! member send one part: a batch of events or a chunk of a snapshot.
//!
//! Two rules keep a watch free of gaps across reconnects. First, it resumes after the last part in
//! the reader's queue, so the position advances only once a part is queued. Second, the member
//! never has more credit than the queue has free slots. It gets credit for all free slots when it
//! starts or resumes the stream, and one more for each part consumed afterwards. Parts consumed
//! earlier are already included in the initial credit.

use synod_base::Revision;

/// Maximum number of parts in flight or in the reader's queue.
pub(super) const WINDOW: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct StreamProgress {
    /// For a watch, the first revision not yet queued; initially the requested one. `None` means
    /// "from now", until a member reports the start revision.
    next_revision: Option<Revision>,
    /// Parts in the reader's queue.
    unread_parts: u32,
    /// Whether the connected member is serving the stream and therefore counts credit.
    is_running: bool,
}

impl StreamProgress {
    pub(super) fn new(from: Option<Revision>) -> Self {
        Self { next_revision: from, unread_parts: 0, is_running: false }
    }

    /// Returns the revision at which to start or resume.
    pub(super) fn next_revision(&self) -> Option<Revision> {
        self.next_revision
    }

    /// Records that the stream has started. `start` is a watch's first revision, or `None` for a
    /// snapshot. Returns the credit to grant.
    pub(super) fn on_started(&mut self, start: Option<Revision>) -> u32 {
        self.next_revision = start;
        self.is_running = true;
        WINDOW - self.unread_parts
    }

    /// Records that a member resumed the watch at `start`. Returns the credit to grant, or `None`
    /// if revisions would be skipped.
    pub(super) fn on_resumed(&mut self, start: Revision) -> Option<u32> {
        self.is_running = self.next_revision.is_some_and(|next| start <= next);
        self.is_running.then_some(WINDOW - self.unread_parts)
    }

    pub(super) fn on_disconnected(&mut self) {
        self.is_running = false;
    }

    /// Returns whether the member may send a part now.
    pub(super) fn has_capacity(&self) -> bool {
        self.is_running && self.unread_parts < WINDOW
    }

    /// Records a queued part. For a watch, the part covers all events up to `revision`.
    pub(super) fn on_queued(&mut self, revision: Option<Revision>) {
        self.unread_parts += 1;
        self.next_revision = self.next_revision.max(revision.map(Revision::next));
    }

    /// Records that the reader consumed a part. Returns the credit to grant.
    pub(super) fn on_consumed(&mut self) -> u32 {
        self.unread_parts -= 1;
        self.is_running.into()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashSet, VecDeque};

    use super::*;

    /// The model's bounds. Larger ones find no further bugs.
    const REVISIONS: u64 = 7;
    const DISCONNECTS: u32 = 2;

    /// One state of a model with a reader, a client, a connection and a member.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct WatchModel {
        progress: StreamProgress,
        /// Batches in the reader's queue, each by its first and last revision.
        queue: VecDeque<(u64, u64)>,
        /// The last revision that the reader has consumed.
        last_consumed: u64,
        /// The store's latest revision.
        store_revision: u64,
        disconnects: u32,
        to_member: VecDeque<ModelRequest>,
        to_client: VecDeque<ModelResponse>,
        member: ModelMember,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum ModelRequest {
        Credit(u32),
        Watch(u64),
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum ModelResponse {
        Batch(u64, u64),
        Watching(u64),
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum ModelMember {
        Idle,
        /// The member has read the call but not responded yet. It ignores credit in this state.
        Starting(u64),
        Running {
            next: u64,
            credit: u32,
        },
    }

    impl WatchModel {
        fn new() -> Self {
            let mut progress = StreamProgress::new(None);
            let credit = progress.on_started(Some(Revision::new(1)));
            Self {
                progress,
                queue: VecDeque::new(),
                last_consumed: 0,
                store_revision: 0,
                disconnects: 0,
                to_member: [ModelRequest::Credit(credit)].into(),
                to_client: VecDeque::new(),
                member: ModelMember::Running { next: 1, credit: 0 },
            }
        }

        /// Returns all possible next states.
        fn successors(&self) -> Vec<Self> {
            let steps = [
                Self::write,
                Self::disconnect,
                Self::member_reads,
                Self::member_responds,
                Self::member_sends,
                Self::client_reads,
                Self::reader_consumes,
            ];
            let after = |step: fn(&mut Self) -> Option<()>| {
                let mut state = self.clone();
                step(&mut state).map(|()| state)
            };
            steps.into_iter().filter_map(after).collect()
        }

        fn write(&mut self) -> Option<()> {
            self.store_revision += 1;
            (self.store_revision <= REVISIONS).then_some(())
        }

        /// Drops all messages in flight and resumes at another member.
        fn disconnect(&mut self) -> Option<()> {
            self.disconnects += 1;
            self.progress.on_disconnected();
            let next = self.progress.next_revision().expect("the watch has started").get();
            (self.to_member, self.to_client) =
                ([ModelRequest::Watch(next)].into(), VecDeque::new());
            self.member = ModelMember::Idle;
            (self.disconnects <= DISCONNECTS).then_some(())
        }

        fn member_reads(&mut self) -> Option<()> {
            match (self.to_member.pop_front()?, &mut self.member) {
                (ModelRequest::Watch(from), member) => *member = ModelMember::Starting(from),
                (ModelRequest::Credit(parts), ModelMember::Running { credit, .. }) => {
                    *credit += parts;
                }
                (ModelRequest::Credit(_), _) => {}
            }
            Some(())
        }

        fn member_responds(&mut self) -> Option<()> {
            let ModelMember::Starting(next) = self.member else { return None };
            self.member = ModelMember::Running { next, credit: 0 };
            self.to_client.push_back(ModelResponse::Watching(next));
            Some(())
        }

        fn member_sends(&mut self) -> Option<()> {
            let ModelMember::Running { next, credit } = &mut self.member else { return None };
            let is_due = *credit > 0 && *next <= self.store_revision;
            is_due.then(|| {
                self.to_client.push_back(ModelResponse::Batch(*next, self.store_revision));
                (*next, *credit) = (self.store_revision + 1, *credit - 1);
            })
        }

        fn client_reads(&mut self) -> Option<()> {
            match self.to_client.pop_front()? {
                ModelResponse::Batch(first, last) => {
                    assert!(self.progress.has_capacity(), "{self:?}");
                    self.queue.push_back((first, last));
                    self.progress.on_queued(Some(Revision::new(last)));
                }
                ModelResponse::Watching(start) => {
                    let credit = self.progress.on_resumed(Revision::new(start));
                    self.to_member.push_back(ModelRequest::Credit(credit.expect("no gap")));
                }
            }
            Some(())
        }

        fn reader_consumes(&mut self) -> Option<()> {
            let (first, last) = self.queue.pop_front()?;
            assert_eq!(
                first,
                self.last_consumed + 1,
                "a revision was skipped or repeated: {self:?}"
            );
            self.last_consumed = last;
            match self.progress.on_consumed() {
                0 => {}
                parts => self.to_member.push_back(ModelRequest::Credit(parts)),
            }
            Some(())
        }
    }

    #[test]
    fn delivers_each_revision_once_in_all_interleavings() {
        let mut visited = HashSet::from([WatchModel::new()]);
        let mut unexplored = vec![WatchModel::new()];
        let mut terminal_states = 0;
        while let Some(state) = unexplored.pop() {
            let successors = state.successors();
            if successors.is_empty() {
                // In a terminal state, every revision must have been delivered.
                assert_eq!(state.last_consumed, REVISIONS, "{state:?}");
                terminal_states += 1;
            }
            unexplored.extend(successors.into_iter().filter(|next| visited.insert(next.clone())));
        }
        assert!(
            terminal_states > 0 && visited.len() > 10_000,
            "{} states, {terminal_states} terminal",
            visited.len()
        );
    }

    #[test]
    fn grants_no_credit_for_resume_with_gap() {
        let mut progress = StreamProgress::new(None);
        assert_eq!(progress.on_started(Some(Revision::new(5))), WINDOW);
        progress.on_disconnected();
        assert_eq!(progress.on_resumed(Revision::new(6)), None);
        assert!(!progress.has_capacity());
        assert_eq!(progress.on_resumed(Revision::new(5)), Some(WINDOW));
    }
}
