//! Proposals: from a request to an entry of the log, and from a committed entry to its answer.
//!
//! A proposal is checked before it is proposed: nobody can take back what is in the log, and what
//! can't be read there stops every member. So a member proposes only what the feature level allows
//! that it has applied. It need not be checked again, by the leader that it is handed to or when it is
//! proposed anew: the entry that raised the level is committed, and what comes later lies behind it in
//! every log. The protocol core sees to it that it becomes one entry,
//! whoever leads; its token in the entry tells who waits for the answer here. So a client reads on
//! the same member what it has written.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

use synod_base::{Bytes, Encode, Time, Xoshiro256, decode_all};
use synod_keyspace::{Command, Error as Refusal, Origin, Request};
use synod_raft::{Entry, Payload};

use crate::watch::Woken;
use crate::{Answer, Error, Replica, Token};

/// Room for encoding that is kept from one request to the next.
const SCRATCH_BYTES: usize = 256 << 10;

/// Proposals that are not answered.
#[derive(Debug)]
pub(crate) struct Proposals {
    /// By the protocol core's token, without gaps. They are answered roughly in order.
    pending: VecDeque<Option<Pending>>,
    /// The token of the first. Those of other requests stay far below.
    first: u64,
    /// Encoded bytes of all.
    bytes: usize,
    /// The newest time given to an entry.
    time: Time,
    /// Where requests are encoded: a vector of their own would be copied each time that it grows.
    scratch: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Pending {
    /// Who waits for the answer.
    pub(crate) token: Token,
    request: Request,
    bytes: usize,
}

impl Proposals {
    /// Tokens are written into the log: they begin where those of no other member do, and none of
    /// an earlier life.
    pub(crate) fn new(seed: u64) -> Self {
        let first = 1 << 63 | Xoshiro256::new(!seed).next_u64() >> 2;
        Self { pending: VecDeque::new(), first, bytes: 0, time: Time::ZERO, scratch: Vec::new() }
    }

    fn push(&mut self, pending: Pending) -> synod_raft::Token {
        let token = self.first + self.pending.len() as u64;
        self.bytes += pending.bytes;
        self.pending.push_back(Some(pending));
        synod_raft::Token::new(token)
    }

    /// The proposal with this token, if it is one of this member and not answered.
    pub(crate) fn take(&mut self, token: synod_raft::Token) -> Option<Pending> {
        let at = usize::try_from(token.get().checked_sub(self.first)?).ok()?;
        let pending = self.pending.get_mut(at)?.take()?;
        self.bytes -= pending.bytes;
        while self.pending.front().is_some_and(Option::is_none) {
            self.pending.pop_front();
            self.first += 1;
        }
        Some(pending)
    }

    /// Those who wait for an answer, in order.
    pub(crate) fn drain_tokens(&mut self) -> Vec<Token> {
        self.bytes = 0;
        self.first += self.pending.len() as u64;
        self.pending.drain(..).flatten().map(|pending| pending.token).collect()
    }

    /// Whether nobody waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }
}

impl Replica {
    pub(crate) fn on_propose(&mut self, now: Time, token: Token, request: Request) {
        // Before anything is written: what is nested too deeply could not be read back.
        let result = match self.keyspaces.check(&request.command) {
            // After a start the state may be from before the level rose.
            Err(Refusal::FeatureLevel { .. }) if self.applied.index < self.recovered => {
                Err(Error::Busy)
            }
            Err(refusal) => Err(Error::Refused(refusal)),
            Ok(()) if self.proposals.bytes >= self.pending_bytes_max() => Err(Error::Busy),
            Ok(()) => self.propose(now, token, request),
        };
        if let Err(error) = result {
            self.reply(token, Err(error));
        }
    }

    fn propose(&mut self, now: Time, token: Token, mut request: Request) -> Result<(), Error> {
        let payload = self.encode(&mut request);
        let (len, max) = (payload.len(), self.options.request_bytes_max);
        if len > max {
            return Err(Error::TooLarge { len, max });
        }
        let token = self.proposals.push(Pending { token, request, bytes: len });
        self.raft.take(now, synod_raft::Input::Propose { token, command: payload });
        Ok(())
    }

    /// Proposes what the replica itself wants as the leader: nobody else is to do it in its place.
    /// Answers whether there was room.
    pub(crate) fn propose_own(&mut self, now: Time, command: Command) -> bool {
        assert!(self.keyspaces.check(&command).is_ok(), "a leader asks for what all members know");
        let mut request = Request { origin: Origin::default(), time: Time::ZERO, command };
        let payload = self.encode(&mut request);
        let has_room = self.raft.has_room(payload.len());
        if has_room {
            self.raft.take(now, synod_raft::Input::ProposeOwn { command: payload });
        }
        has_room
    }

    /// The bytes of a request, at a time not before any that is known.
    fn encode(&mut self, request: &mut Request) -> Bytes {
        request.time = request.time.max(self.proposals.time).max(self.keyspaces.clock());
        self.proposals.time = request.time;
        let scratch = &mut self.proposals.scratch;
        request.encode(scratch);
        let bytes = Bytes::from(&scratch[..]);
        scratch.clear();
        scratch.shrink_to(SCRATCH_BYTES);
        bytes
    }

    /// Applies committed entries, in order.
    pub(crate) fn on_apply(&mut self, now: Time, entries: Vec<Entry>) {
        let mut woken = Woken::default();
        for entry in entries {
            if !self.apply(now, entry, &mut woken) {
                return;
            }
        }
        self.feed_woken(now, &woken);
        self.schedule_trim(now);
    }

    /// Applies one entry; answers whether it could.
    fn apply(&mut self, now: Time, entry: Entry, woken: &mut Woken) -> bool {
        let Entry { position, payload } = entry;
        let index = position.index;
        assert!(index == self.applied.index.next(), "entries are applied in order");
        let (token, request) = match payload {
            Payload::Command(command) => match self.proposals.take(command.token) {
                // What was proposed here is what its bytes say.
                Some(pending) => (Some(pending.token), pending.request),
                None => match decode_all(&command.bytes) {
                    Ok(request) => (None, request),
                    // Skipping it would make this member's state another than the others'.
                    Err(error) => {
                        self.halt(&alloc::format!(
                            "committed entry {index} can't be read ({error}); start the release \
                             that wrote it"
                        ));
                        return false;
                    }
                },
            },
            Payload::Membership(membership) => {
                self.membership = membership;
                (None, self.nothing())
            }
            Payload::Noop => (None, self.nothing()),
        };
        if let Command::RaiseFeatures { level } = request.command
            && level > self.options.feature_level
        {
            let reason = newer_features(level, self.options.feature_level);
            if let Some(token) = token {
                self.reply(token, Err(Error::Unknown { reason: reason.clone() }));
            }
            self.halt(&reason);
            return false;
        }
        if let Command::Compact { .. } = request.command {
            // Watchers are to lose nothing because it shares a batch with what it compacts.
            self.feed_woken(now, &mem::take(woken));
        }
        let is_retention = matches!(request.command, Command::SetRetention { .. });
        self.applied = position;
        let clock = self.keyspaces.clock();
        let result = self.keyspaces.apply(index, &request);
        if self.keyspaces.clock() > clock {
            self.clock_moved = now;
        }
        if is_retention {
            self.schedule_retiring(now);
        }
        if let Ok(applied) = &result {
            if !applied.repeated {
                self.on_lease_outcome(now, &applied.outcome);
            }
            self.records.append(&self.options, position, &applied.appended);
            self.on_dropped(&applied.dropped);
            for (keyspace, revision) in &applied.changed {
                self.wake_watches(woken, *keyspace, *revision);
            }
        }
        if let Some(token) = token {
            self.reply(token, result.map(Answer::Applied).map_err(Error::Refused));
        }
        true
    }

    /// What an entry without a command does to the state: its index is applied.
    fn nothing(&self) -> Request {
        Request { origin: Origin::default(), time: self.keyspaces.clock(), command: Command::Noop }
    }
}

/// Why a member stops that is too old for its cluster.
pub(crate) fn newer_features(needed: u32, understood: u32) -> alloc::string::String {
    alloc::format!(
        "the cluster has feature level {needed}, and this release understands {understood}: start a \
         newer one"
    )
}
