//! Client sessions: a request that a client sends again is done once, and answered as it was.
//!
//! A client that hears nothing cannot know whether its request was done, and asks again. Each
//! request of a session carries a sequence number; the group remembers which of the newest
//! [`SESSION_WINDOW`] were done, and with what answer, refusals too. All of it is replicated state,
//! in digests and snapshots, for it must outlive leaders (Ongaro's thesis, §6.3).
//!
//! The thesis serves one request at a time; here a window of them may be on its way and arrive in
//! any order. What lies behind the window is neither done nor answered: it was done long ago, or
//! comes too late. Memory is bounded thrice: sessions idle for long end, at most so many are open,
//! and the oldest answers go when all together grow too large.

mod accounting;

use alloc::collections::{BTreeSet, VecDeque};

use synod_base::{Bytes, ClientId, Digest, LogIndex, Time, mark};

use crate::session::accounting::SessionAccounting;
use crate::snapshot_map::SnapshotMap;
use crate::{ApplyEffects, Error, SessionBudget};

pub(crate) use accounting::{CachedReply, ReplyKey};

/// How many sequence numbers of a session, counted back from its newest, are told apart. A client
/// has at most this many requests on their way.
pub const SESSION_WINDOW: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientSession {
    pub client: ClientId,
    /// The agreed time of its last new request, or of its opening.
    pub last_used: Time,
}

/// What is remembered of a client.
#[derive(Clone, Debug)]
pub(crate) struct SessionEntry {
    /// When it last asked for something new.
    pub(crate) last_used: Time,
    /// The requests done within the window, by ascending number.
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

/// How a request stands to what its session remembers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DedupStatus {
    /// It was done, with this answer.
    Done(Bytes),
    /// The session is not open.
    Expired,
    /// It was done but its answer is gone, or it is behind the window.
    Evicted,
    /// It is to be done.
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
    /// How the request stands at `now`. Changes nothing.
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

    /// Opens the session that belongs to the entry at `index`.
    pub(crate) fn open(&mut self, index: LogIndex, now: Time, budget: &SessionBudget) -> ClientId {
        // Entries count from 1 and never twice, so that no id is zero or given out again.
        let client = ClientId::new(index.get());
        self.restore(client, now);
        while self.idle.len() > budget.sessions_max.max(1) {
            let (_, longest_idle) = *self.idle.first().expect("more than one");
            mark!(KeyspaceSessionEvicted);
            self.close(longest_idle);
        }
        client
    }

    /// Puts back a session that remembers nothing yet.
    pub(crate) fn restore(&mut self, client: ClientId, last_used: Time) {
        self.close(client);
        self.table.insert(client, SessionEntry { last_used, replies: VecDeque::new() });
        self.idle.insert((last_used, client));
        self.accounting.add_session(client, last_used);
    }

    /// Ends a session. Returns whether it was open.
    pub(crate) fn close(&mut self, client: ClientId) -> bool {
        let Some(session) = self.table.remove(&client) else { return false };
        self.idle.remove(&(session.last_used, client));
        self.accounting.remove_session(client, session.last_used);
        for reply in &session.replies {
            self.accounting.remove_reply(client, reply);
        }
        true
    }

    /// Notes that an open session is used at `now`.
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

    /// Ends the sessions that are idle for longer than they may at `now`.
    pub(crate) fn expire(&mut self, now: Time, budget: &SessionBudget) {
        while let Some((last_used, client)) = self.idle.first().copied()
            && now.since(last_used) > budget.idle
        {
            mark!(KeyspaceSessionIdle);
            self.close(client);
        }
    }

    /// Remembers what the entry at `index` did for a request, unless it ended the session.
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
                // Only a bug put back on purpose does a request again.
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
            mark!(KeyspaceAnswerForgotten);
            self.evict_response(slot);
        }
    }

    /// Puts back a reply as it was. Returns whether it may follow those of the session so far.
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

    /// The digest computed anew.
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
        let session = self.table.get_mut(&client).expect("answers are of open sessions");
        let slot = session.find(sequence).expect("answers are of requests done");
        let reply = &mut session.replies[slot];
        self.accounting.remove_reply(client, reply);
        reply.response = None;
        self.accounting.add_reply(client, reply);
    }
}

fn is_behind_window(sequence: u64, newest: u64) -> bool {
    newest.saturating_sub(sequence) >= SESSION_WINDOW
}
