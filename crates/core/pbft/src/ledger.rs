//! The protocol's part of the replicated state: the last executed batch, the agreed time, the
//! roster, and each client's last timestamp (§4.1).
//!
//! A faulty primary may order a request twice, or long after its client has given up. So requests
//! are filtered deterministically at execution. A request is admitted if its timestamp is newer
//! than its session's last one and close to the agreed time. Evicting a session raises its key's
//! *floor*, below which requests of unknown sessions are ignored.
//!
//! The ledger hashes every batch into a chain. The state machine is deterministic, so the chain
//! also identifies its state, and a checkpoint needs no scan of the keys.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, MemberId, Reader, Time, variants};
use thiserror::Error as ThisError;

use crate::batch::RequestBatch;
use crate::epochs::checkpoint_digest;
use crate::hash::Hash;
use crate::keys::PublicKey;
use crate::numbers::{Epoch, Sequence, View};
use crate::options::PbftOptions;
use crate::request::{PbftOperation, SignedRequest};
use crate::roster::{AccessLevel, Roster};
use crate::vote::{PbftVote, VotePhase};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ledger {
    sequence: Sequence,
    time: Time,
    history_hash: Hash,
    /// The epoch of the next batch. `previous_epoch_end` is the last batch of the epoch before it.
    epoch: Epoch,
    previous_epoch_end: Sequence,
    roster: Roster,
    /// The digest of the roster that each member last endorsed.
    endorsements: BTreeMap<MemberId, Hash>,
    clients: BTreeMap<PublicKey, SessionTimestamps>,
}

/// The last timestamp of each session of one client key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct SessionTimestamps {
    /// An upper bound on the timestamps of evicted sessions.
    floor: Time,
    last_by_session: BTreeMap<u64, Time>,
}

/// A decided batch, ready for the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchExecution {
    pub sequence: Sequence,
    /// The batch's digest.
    pub digest: Hash,
    /// The encoded size of all requests, including those that were not admitted.
    pub size: usize,
    /// The agreed time. It decreases only after the members' clocks were far ahead and have been
    /// corrected.
    pub time: Time,
    /// The admitted requests, in order.
    pub requests: Vec<(SignedRequest, RequestVerdict)>,
    /// The ledger after the batch, if the batch is a checkpoint. Snapshots are taken only at
    /// checkpoints and include this ledger.
    pub checkpoint: Option<Ledger>,
}

/// The ledger's decision on an admitted request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestVerdict {
    /// Execute the request's commands with this access level.
    Admitted(AccessLevel),
    /// `count` members have endorsed the roster. It takes effect once `needed` members have.
    Endorsed {
        count: u32,
        needed: u32,
    },
    Rejected(PbftRequestError),
}

/// The reason a request was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ThisError)]
pub enum PbftRequestError {
    #[error("too many pending requests for this key")]
    Busy,
    #[error("the request's time is too far from the cluster's; set the client's clock")]
    ClockSkew,
    #[error("the request's signature is invalid; check that the roster belongs to this cluster")]
    InvalidSignature,
    #[error("only a member's key can endorse a roster")]
    NotMember,
    #[error(
        "the roster was changed concurrently, or the new one is not a valid successor; try again"
    )]
    RosterConflict,
    #[error("the session has already sent this request or a later one")]
    Stale,
    #[error("the roster does not list this key")]
    UnknownKey,
    #[error("the request exceeds the maximum batch size")]
    TooLarge,
}

impl Ledger {
    /// Creates the ledger as of before the first batch.
    #[must_use]
    pub fn new(founders: Roster) -> Self {
        Self {
            sequence: Sequence::ZERO,
            time: Time::ZERO,
            history_hash: founders.digest(),
            epoch: Epoch::ZERO,
            previous_epoch_end: Sequence::ZERO,
            roster: founders,
            endorsements: BTreeMap::new(),
            clients: BTreeMap::new(),
        }
    }

    /// Returns the sequence number of the last executed batch.
    #[must_use]
    pub fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// Returns the agreed time.
    #[must_use]
    pub fn time(&self) -> Time {
        self.time
    }

    /// Returns the epoch that orders the next batch.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns whether the last executed batch ended its epoch.
    #[must_use]
    pub fn ends_epoch(&self) -> bool {
        self.epoch > Epoch::ZERO && self.previous_epoch_end == self.sequence
    }

    /// Returns a digest that covers every batch so far, the clients' timestamps and the roster.
    #[must_use]
    pub fn digest(&self) -> Hash {
        Hash::of("ledger", self)
    }

    pub(crate) fn roster(&self) -> &Roster {
        &self.roster
    }

    pub(crate) fn endorsements(&self) -> impl Iterator<Item = (MemberId, Hash)> {
        self.endorsements.iter().map(|(member, roster)| (*member, *roster))
    }

    /// Returns the checkpoint vote for the current state.
    pub(crate) fn checkpoint_vote(&self) -> PbftVote {
        let next_roster = self.ends_epoch().then_some(&self.roster);
        PbftVote {
            phase: VotePhase::Checkpoint,
            epoch: Epoch::new(self.epoch.get() - u64::from(self.ends_epoch())),
            view: View::ZERO,
            sequence: self.sequence,
            digest: checkpoint_digest(self.digest(), next_roster),
        }
    }

    /// Returns whether the request is newer than all admitted requests of its session.
    pub(crate) fn is_new(&self, request: &SignedRequest) -> bool {
        self.clients.get(&request.client()).is_none_or(|sessions| {
            request.timestamp()
                > *sessions.last_by_session.get(&request.session()).unwrap_or(&sessions.floor)
        })
    }

    /// Applies the next batch.
    pub(crate) fn execute(
        &mut self,
        options: &PbftOptions,
        batch: &RequestBatch,
    ) -> BatchExecution {
        self.sequence = self.sequence.next();
        self.update_time(options, batch.time());
        self.history_hash = Hash::of("history", &(self.history_hash, batch.digest()));
        let mut next_roster = None;
        let mut requests = Vec::with_capacity(batch.requests().len());
        for request in batch.requests() {
            if let Some(access) = self.admit(options, request) {
                let verdict = match request.operation() {
                    PbftOperation::Commands(_) => RequestVerdict::Admitted(access),
                    PbftOperation::Endorse { epoch, roster } => {
                        self.endorse(request.client(), *epoch, roster, &mut next_roster)
                    }
                };
                requests.push((request.clone(), verdict));
            }
        }
        if let Some(roster) = next_roster {
            (self.epoch, self.previous_epoch_end, self.roster) =
                (self.epoch.next(), self.sequence, roster);
            self.endorsements.clear();
        }
        let is_checkpoint =
            self.ends_epoch() || self.sequence.get().is_multiple_of(options.checkpoint_period);
        let checkpoint = is_checkpoint.then(|| {
            self.evict_expired_sessions(options);
            self.clone()
        });
        let (sequence, digest, time) = (self.sequence, batch.digest(), self.time);
        BatchExecution { sequence, digest, size: batch.size(), time, requests, checkpoint }
    }

    /// Advances the agreed time, or resets it after a clock correction.
    ///
    /// A primary can backdate a batch only as far as the backups tolerate. An even older time means
    /// that the honest members' clocks were set back, and keeping the old time would reject every
    /// request.
    fn update_time(&mut self, options: &PbftOptions, time: Time) {
        let is_set_back = self.time.since(time) > 2 * options.clock_skew_max + options.timeout_max;
        // The null request has no time.
        if time > self.time || (is_set_back && time != Time::ZERO) {
            self.time = time;
        }
    }

    /// Records the request's timestamp and returns its key's access, or `None` if the request must
    /// be ignored.
    fn admit(&mut self, options: &PbftOptions, request: &SignedRequest) -> Option<AccessLevel> {
        let access = self.roster.access(request.client())?;
        let timestamp = request.timestamp();
        let distance = self.time.since(timestamp).max(timestamp.since(self.time));
        if distance > options.request_lifetime || !self.is_new(request) {
            return None;
        }
        let sessions = self.clients.entry(request.client()).or_default();
        sessions.last_by_session.insert(request.session(), timestamp);
        if sessions.last_by_session.len() > options.sessions_max {
            sessions.evict_older_half();
        }
        Some(access)
    }

    /// Counts a member's endorsement of `roster`, and sets `next_roster` once a quorum has endorsed
    /// it.
    fn endorse(
        &mut self,
        key: PublicKey,
        epoch: Epoch,
        roster: &Roster,
        next_roster: &mut Option<Roster>,
    ) -> RequestVerdict {
        let Some(member) = self.roster.member_by_key(key) else {
            return RequestVerdict::Rejected(PbftRequestError::NotMember);
        };
        let is_superseded = epoch != self.epoch
            || next_roster.as_ref().is_some_and(|next_roster| next_roster != roster);
        if is_superseded || self.roster.check_successor(roster).is_err() {
            return RequestVerdict::Rejected(PbftRequestError::RosterConflict);
        }
        let digest = roster.digest();
        self.endorsements.insert(member.id, digest);
        let count = self.endorsements.values().filter(|endorsed| **endorsed == digest).count();
        let needed = self.roster.quorum();
        if count >= needed {
            *next_roster = Some(roster.clone());
        }
        RequestVerdict::Endorsed { count: count as u32, needed: needed as u32 }
    }

    /// Evicts expired sessions, but only for keys that have many. Other keys keep theirs, so that
    /// their floor does not rise while the clocks are wrong.
    fn evict_expired_sessions(&mut self, options: &PbftOptions) {
        let busy_clients = self
            .clients
            .values_mut()
            .filter(|it| it.last_by_session.len() > options.sessions_max / 16);
        for SessionTimestamps { floor, last_by_session: last } in busy_clients {
            last.retain(|_, last| {
                let is_expired = self.time.since(*last) > options.request_lifetime;
                *floor = if is_expired { (*last).max(*floor) } else { *floor };
                !is_expired
            });
        }
    }
}

impl SessionTimestamps {
    /// Raises the floor to the median timestamp. The floor is per key, so other clients are
    /// unaffected.
    fn evict_older_half(&mut self) {
        let mut timestamps: Vec<Time> = self.last_by_session.values().copied().collect();
        timestamps.sort_unstable();
        self.floor = self.floor.max(timestamps[(timestamps.len() - 1) / 2]);
        self.last_by_session.retain(|_, last| *last > self.floor);
    }
}

variants!(PbftRequestError, "a rejection reason" {
    0 => Busy, 1 => ClockSkew, 2 => InvalidSignature, 3 => NotMember, 4 => RosterConflict, 5 => Stale, 6 => UnknownKey,
    7 => TooLarge,
});

impl Encode for Ledger {
    fn encode(&self, out: &mut Vec<u8>) {
        ((self.sequence, self.time), (self.history_hash, (self.epoch, self.previous_epoch_end)))
            .encode(out);
        self.roster.encode(out);
        encode_map(&self.endorsements, out);
        encode_map(&self.clients, out);
    }
}

impl Decode for Ledger {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let ((sequence, time), (history_hash, (epoch, previous_epoch_end))) =
            Decode::decode(input)?;
        let roster = Roster::decode(input)?;
        let (endorsements, clients) = (decode_map(input)?, decode_map(input)?);
        Ok(Self {
            sequence,
            time,
            history_hash,
            epoch,
            previous_epoch_end,
            roster,
            endorsements,
            clients,
        })
    }
}

impl Encode for SessionTimestamps {
    fn encode(&self, out: &mut Vec<u8>) {
        self.floor.encode(out);
        encode_map(&self.last_by_session, out);
    }
}

impl Decode for SessionTimestamps {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { floor: Time::decode(input)?, last_by_session: decode_map(input)? })
    }
}

fn encode_map<K: Encode, V: Encode>(map: &BTreeMap<K, V>, out: &mut Vec<u8>) {
    u32::try_from(map.len()).expect("options bound the maps").encode(out);
    for (key, value) in map {
        key.encode(out);
        value.encode(out);
    }
}

fn decode_map<K: Decode + Ord, V: Decode>(
    input: &mut Reader<'_>,
) -> Result<BTreeMap<K, V>, DecodeError> {
    let start = input.clone();
    let pairs = Vec::<(K, V)>::decode(input)?;
    if !pairs.is_sorted_by(|one, next| one.0 < next.0) {
        return Err(start.error("keys in ascending order"));
    }
    Ok(pairs.into_iter().collect())
}
