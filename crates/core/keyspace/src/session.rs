//! Client sessions, which make a retried request run once and return its original response.
//!
//! A client that gets no response cannot know whether its request ran, so it retries. Each request
//! of a session carries a sequence number, and the group caches the responses, including errors,
//! for the newest [`SESSION_WINDOW`] numbers. The cache must survive leader changes, so it is
//! replicated state, covered by digests and snapshots (Ongaro's thesis, §6.3).
//!
//! The thesis allows one request at a time. Here a window of requests may be in flight and arrive
//! in any order. A request behind the window is rejected: it either ran long ago or arrived too
//! late. Three limits bound memory: an idle timeout, the number of sessions, and the total size of
//! cached responses.

mod accounting;

use alloc::collections::{BTreeSet, VecDeque};

use synod_base::{Bytes, ClientId, Digest, LogIndex, Time, mark};

use crate::session::accounting::SessionAccounting;
use crate::snapshot_map::SnapshotMap;
use crate::{ApplyEffects, Error, SessionBudget};

pub(crate) use accounting::{CachedReply, ReplyKey};

/// Number of recent sequence numbers that a session tracks. A client may have at most this many
/// requests in flight.
pub const SESSION_WINDOW: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientSession {
    pub client: ClientId,
    /// The timestamp of the session's last new request, or of its creation.
    pub last_used: Time,
}

/// The replicated state of one session.
#[derive(Clone, Debug)]
pub(crate) struct SessionEntry {
    /// The timestamp of the last new request.
    pub(crate) last_used: Time,
    /// The completed requests within the window, ordered by sequence number.
    pub(crate) replies: VecDeque<CachedReply>,
}

impl SessionEntry {
    fn find(&self, sequence: u64) -> Result<usize, usize> {
        match self.replies.back() {
            Some(newest) if newest.sequence >= sequence => {
                self.replies.binary_search_by_key(&sequence, |reply| reply.sequence)
            }
            _ => Err(self.replies.len()),
        }
    }
}

/// The result of looking up a request in its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DedupStatus {
    /// The request already ran, with this encoded response.
    Done(Bytes),
    /// The session is not open.
    Expired,
    /// The request ran but its response was evicted, or it is behind the window.
    Evicted,
    /// The request has not run yet.
    New,
}

/// All sessions of a group.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionTable {
    pub(crate) table: SnapshotMap<ClientId, SessionEntry>,
    /// The sessions, longest idle first.
    idle: BTreeSet<(Time, ClientId)>,
    accounting: SessionAccounting,
}

impl SessionTable {
    /// Looks up a request as of `now`.
    pub(crate) fn dedup_status(
        &self,
        (client, sequence): ReplyKey,
        now: Time,
        budget: &SessionBudget,
    ) -> DedupStatus {
        let Some(session) = self.table.get(&client) else { return DedupStatus::Expired };
        if now.since(session.last_used) > budget.idle {
            return DedupStatus::Expired;
        }
        let insert_at = match session.find(sequence) {
            Ok(slot) => {
                let response = session.replies[slot].response.clone();
                return response.map_or(DedupStatus::Evicted, DedupStatus::Done);
            }
            Err(insert_at) => insert_at,
        };
        if session.replies.back().is_some_and(|newest| is_behind_window(sequence, newest.sequence))
        {
            return DedupStatus::Evicted;
        }
        if insert_at < session.replies.len() {
            mark!(KeyspaceSequenceLate);
        }
        DedupStatus::New
    }

    /// Opens a session whose id is the entry's `index`.
    pub(crate) fn open(&mut self, index: LogIndex, now: Time, budget: &SessionBudget) -> ClientId {
        // Log indexes start at 1 and are unique, so ids are nonzero and never reused.
        let client = ClientId::new(index.get());
        self.restore(client, now);
        while self.idle.len() > budget.sessions_max.max(1) {
            let (_, longest_idle) = *self.idle.first().expect("more than one");
            mark!(KeyspaceSessionEvicted);
            self.close(longest_idle);
        }
        client
    }

    /// Inserts a session without cached replies.
    pub(crate) fn restore(&mut self, client: ClientId, last_used: Time) {
        self.close(client);
        self.table.insert(client, SessionEntry { last_used, replies: VecDeque::new() });
        self.idle.insert((last_used, client));
        self.accounting.add_session(client, last_used);
    }

    /// Closes a session. Returns whether it was open.
    pub(crate) fn close(&mut self, client: ClientId) -> bool {
        let Some(session) = self.table.remove(&client) else { return false };
        self.idle.remove(&(session.last_used, client));
        self.accounting.remove_session(client, session.last_used);
        for reply in &session.replies {
            self.accounting.remove_reply(client, reply);
        }
        true
    }

    /// Records that an open session was used at `now`.
    pub(crate) fn touch(&mut self, client: ClientId, now: Time) {
        let session = self.table.get_mut(&client).expect("only open sessions are used");
        let previous = core::mem::replace(&mut session.last_used, now);
        if previous != now {
            self.idle.remove(&(previous, client));
            self.idle.insert((now, client));
            self.accounting.remove_session(client, previous);
            self.accounting.add_session(client, now);
        }
    }

    /// Closes the sessions whose idle timeout has passed.
    pub(crate) fn expire(&mut self, now: Time, budget: &SessionBudget) {
        while let Some((last_used, client)) = self.idle.first().copied()
            && now.since(last_used) > budget.idle
        {
            mark!(KeyspaceSessionIdle);
            self.close(client);
        }
    }

    /// Caches the result of a request, unless the request closed its own session.
    pub(crate) fn cache_result(
        &mut self,
        index: LogIndex,
        (client, sequence): ReplyKey,
        result: &Result<ApplyEffects, Error>,
        budget: &SessionBudget,
    ) {
        let Some(session) = self.table.get_mut(&client) else { return };
        let reply = self.accounting.make_reply((client, sequence), index, result);
        match session.find(sequence) {
            Ok(slot) => {
                // Unreachable in a correct build. It handles the lab's mutants (injected bugs) that
                // run a request twice.
                let previous = core::mem::replace(&mut session.replies[slot], reply);
                self.accounting.remove_reply(client, &previous);
            }
            Err(insert_at) => session.replies.insert(insert_at, reply),
        }
        let newest = session.replies.back().expect("just added").sequence;
        while session
            .replies
            .front()
            .is_some_and(|oldest| is_behind_window(oldest.sequence, newest))
        {
            let oldest = session.replies.pop_front().expect("just seen");
            self.accounting.remove_reply(client, &oldest);
        }
        while let Some(slot) = self.accounting.next_to_evict(budget.response_bytes_max) {
            mark!(KeyspaceResponseEvicted);
            self.evict_response(slot);
        }
    }

    /// Restores a reply from a snapshot. Returns `false` if the session is unknown, or the reply is
    /// out of order or outside the window.
    pub(crate) fn restore_reply(&mut self, client: ClientId, reply: CachedReply) -> bool {
        let Some(session) = self.table.get_mut(&client) else { return false };
        let newest = reply.sequence;
        if session.replies.back().is_some_and(|last| last.sequence >= newest)
            || session.replies.front().is_some_and(|first| is_behind_window(first.sequence, newest))
        {
            return false;
        }
        self.accounting.add_reply(client, &reply);
        session.replies.push_back(reply);
        true
    }

    pub(crate) fn digest(&self) -> Digest {
        self.accounting.digest()
    }

    /// Recomputes the digest from scratch.
    pub(crate) fn recomputed_digest(&self) -> Digest {
        let mut accounting = SessionAccounting::default();
        for (client, session) in self.table.iter() {
            accounting.add_session(*client, session.last_used);
            for reply in &session.replies {
                accounting.add_reply(*client, reply);
            }
        }
        accounting.digest()
    }

    fn evict_response(&mut self, (client, sequence): ReplyKey) {
        let session =
            self.table.get_mut(&client).expect("a cached response belongs to an open session");
        let slot =
            session.find(sequence).expect("a cached response belongs to a completed request");
        let reply = &mut session.replies[slot];
        self.accounting.remove_reply(client, reply);
        reply.response = None;
        self.accounting.add_reply(client, reply);
    }
}

fn is_behind_window(sequence: u64, newest: u64) -> bool {
    newest.saturating_sub(sequence) >= SESSION_WINDOW
}
