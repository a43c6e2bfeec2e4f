//! State transfer: a member that is too far behind for decisions fetches a snapshot (§4.3, §5.3).
//!
//! No single member is trusted. The fetch starts when f + 1 members have signed the same digest for
//! the same checkpoint, since one of them is honest. The file comes from one of them, and is kept
//! only if the state in it has that digest. A source that sends bad data, stalls or is too slow is
//! dropped for the next one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use synod_base::{Bytes, MemberId, Time};

use crate::context::PbftContext;
use crate::hash::Hash;
use crate::ledger::Ledger;
use crate::message::PbftMessage;
use crate::numbers::{Sequence, View};
use crate::output::{PbftEvent, PbftOutput};
use crate::snapshot::{PbftSnapshot, SnapshotOffer};
use crate::vote::{PbftVote, VotePhase};

/// The number of snapshots that a member offers. With two, members that finish snapshots at
/// different times still have one in common.
const SNAPSHOTS_MAX: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct StateTransfer {
    /// This member's own snapshots, oldest first.
    snapshots: Vec<PbftSnapshot>,
    /// The latest snapshots that each peer has offered, oldest first.
    offers: BTreeMap<MemberId, Vec<PbftSnapshot>>,
    fetch: Option<SnapshotFetch>,
    /// Sources that have failed in this round. A round tries each source once.
    failed_sources: BTreeSet<MemberId>,
    /// The number of rounds in which all sources failed. Each doubles the timeout.
    failed_rounds: u32,
}

#[derive(Debug)]
struct SnapshotFetch {
    source: MemberId,
    snapshot: PbftSnapshot,
    started_at: Time,
    stage: FetchStage,
}

#[derive(Debug)]
enum FetchStage {
    Receiving {
        offset: u64,
        last_received: Time,
        last_requested: Time,
    },
    /// All bytes are here, and the state machine is reading them.
    Reading,
    /// The state is verified and is being made durable.
    Persisting(Ledger),
}

impl StateTransfer {
    pub(crate) fn is_fetching(&self) -> bool {
        self.fetch.is_some()
    }

    /// Registers a local snapshot. If two are now on offer, returns the sequence number of the
    /// older one.
    pub(crate) fn add_snapshot(&mut self, snapshot: PbftSnapshot) -> Option<Sequence> {
        keep_newest(&mut self.snapshots, snapshot);
        (self.snapshots.len() == SNAPSHOTS_MAX).then(|| self.snapshots[0].sequence)
    }

    /// Offers a peer the snapshots newer than `after`.
    pub(crate) fn offer(&self, context: &mut PbftContext, to: MemberId, after: Sequence) {
        for snapshot in self.snapshots.iter().filter(|snapshot| snapshot.sequence > after) {
            let signed = context.sign(offer_vote(context, snapshot));
            context
                .send(to, PbftMessage::Offer(SnapshotOffer { snapshot: snapshot.clone(), signed }));
        }
    }

    pub(crate) fn on_offer(&mut self, context: &PbftContext, from: MemberId, offer: SnapshotOffer) {
        let SnapshotOffer { snapshot, signed } = offer;
        let offers = self.offers.entry(from).or_default();
        if !offers.contains(&snapshot)
            && snapshot.is_plausible()
            && (signed.voter, signed.vote) == (from, offer_vote(context, &snapshot))
            && context.is_signed(VotePhase::State, &signed)
        {
            keep_newest(offers, snapshot);
        }
    }

    /// Discards all offers, since only those of current members count.
    pub(crate) fn on_handover(&mut self) {
        self.offers.clear();
    }

    pub(crate) fn on_fetch_chunk(
        &self,
        context: &mut PbftContext,
        to: MemberId,
        sequence: Sequence,
        offset: u64,
    ) {
        if self.snapshots.iter().any(|local| local.sequence == sequence && offset < local.len) {
            let len = context.options.chunk_bytes;
            context.outputs.push(PbftOutput::ReadSnapshot { to, sequence, offset, len });
        } else {
            context.send(to, PbftMessage::Chunk { sequence, offset, bytes: None });
        }
    }

    pub(crate) fn on_chunk(
        &mut self,
        context: &mut PbftContext,
        from: MemberId,
        position: (Sequence, u64),
        bytes: Option<Bytes>,
    ) {
        let Some(fetch) = self.fetch.as_mut().filter(|fetch| fetch.source == from) else { return };
        let FetchStage::Receiving { offset, .. } = fetch.stage else { return };
        if position != (fetch.snapshot.sequence, offset) {
            return;
        }
        let remaining = fetch.snapshot.len - offset;
        let Some(bytes) = bytes.filter(|bytes| (1..=remaining).contains(&(bytes.len() as u64)))
        else {
            return self.abandon_source();
        };
        let end = offset + bytes.len() as u64;
        let snapshot = fetch.snapshot.clone();
        context.outputs.push(PbftOutput::WriteSnapshot { snapshot, offset, bytes });
        if end == fetch.snapshot.len {
            fetch.stage = FetchStage::Reading;
        } else {
            fetch.request_chunk(context, end, context.now);
        }
    }

    pub(crate) fn on_read(
        &mut self,
        context: &mut PbftContext,
        sequence: Sequence,
        contents: Option<(Hash, Ledger)>,
    ) {
        let Some(fetch) = self.fetch.as_mut().filter(|it| it.snapshot.sequence == sequence) else {
            return;
        };
        match contents {
            Some((digest, ledger)) if digest == fetch.snapshot.digest => {
                context.outputs.push(PbftOutput::PersistSnapshot(fetch.snapshot.clone()));
                fetch.stage = FetchStage::Persisting(ledger);
            }
            Some(_) => {
                context.emit(PbftEvent::SnapshotMismatch { from: fetch.source });
                self.abandon_source();
            }
            None => self.abandon_source(),
        }
    }

    /// Ends the fetch. Returns the snapshot and its ledger if they are durable.
    pub(crate) fn on_persisted(
        &mut self,
        sequence: Sequence,
        is_durable: bool,
    ) -> Option<(PbftSnapshot, Ledger)> {
        let fetch = self.fetch.take_if(|fetch| fetch.snapshot.sequence == sequence)?;
        let (FetchStage::Persisting(ledger), true) = (fetch.stage, is_durable) else { return None };
        self.failed_sources.clear();
        self.failed_rounds = 0;
        Some((fetch.snapshot, ledger))
    }

    /// Retries a chunk, abandons a slow source or starts a fetch. `complete_until` is the last
    /// batch reachable without a snapshot.
    pub(crate) fn on_tick(&mut self, context: &mut PbftContext, complete_until: Sequence) {
        let timeout = context.options.timeout.saturating_mul(2 << self.failed_rounds.min(8));
        if let Some(fetch) = &mut self.fetch
            && let FetchStage::Receiving { offset, last_received, last_requested } = fetch.stage
        {
            // A source must deliver a chunk within each timeout, and four per timeout on average.
            let timeouts_allowed = offset / (4 * u64::from(context.options.chunk_bytes)) + 2;
            let time_limit =
                timeout.saturating_mul(u32::try_from(timeouts_allowed).unwrap_or(u32::MAX));
            if fetch.snapshot.sequence <= complete_until {
                self.fetch = None;
            } else if context.now.since(last_received) > timeout
                || context.now.since(fetch.started_at) > time_limit
            {
                self.abandon_source();
            } else if context.now.since(last_requested) >= timeout / 4 {
                fetch.request_chunk(context, offset, last_received);
            }
        }
        if self.fetch.is_none() {
            self.start_fetch(context, complete_until);
        }
    }

    fn start_fetch(&mut self, context: &mut PbftContext, complete_until: Sequence) {
        let newer_offers =
            self.offers.iter().flat_map(|(from, offers)| offers.iter().map(|it| (*from, it)));
        let newer_offers = newer_offers.filter(|(_, snapshot)| snapshot.sequence > complete_until);
        let is_attested = |(_, snapshot): &(MemberId, &PbftSnapshot)| {
            let state = |offered: &PbftSnapshot| (offered.sequence, offered.digest, offered.size);
            let matching_offers =
                newer_offers.clone().filter(|(_, other)| state(other) == state(snapshot));
            matching_offers.count() >= context.committee().roster.weak_quorum()
        };
        let sources: Vec<_> = newer_offers.clone().filter(is_attested).collect();
        if !sources.is_empty() && sources.iter().all(|(from, _)| self.failed_sources.contains(from))
        {
            self.failed_sources.clear();
            self.failed_rounds += 1;
        }
        let untried = sources.into_iter().filter(|(from, _)| !self.failed_sources.contains(from));
        if let Some((from, snapshot)) = untried.max_by_key(|(_, snapshot)| snapshot.sequence) {
            let (snapshot, started_at) = (snapshot.clone(), context.now);
            let mut fetch =
                SnapshotFetch { source: from, snapshot, started_at, stage: FetchStage::Reading };
            fetch.request_chunk(context, 0, started_at);
            self.fetch = Some(fetch);
        }
    }

    fn abandon_source(&mut self) {
        self.failed_sources.extend(self.fetch.take().map(|fetch| fetch.source));
    }
}

impl SnapshotFetch {
    fn request_chunk(&mut self, context: &mut PbftContext, offset: u64, last_received: Time) {
        self.stage = FetchStage::Receiving { offset, last_received, last_requested: context.now };
        context.send(
            self.source,
            PbftMessage::FetchChunk { sequence: self.snapshot.sequence, offset },
        );
    }
}

fn offer_vote(context: &PbftContext, snapshot: &PbftSnapshot) -> PbftVote {
    let (epoch, sequence) = (context.committee().epoch, snapshot.sequence);
    PbftVote {
        phase: VotePhase::State,
        epoch,
        view: View::ZERO,
        sequence,
        digest: snapshot.state_hash(),
    }
}

/// Inserts a snapshot and drops the oldest beyond the limit. Keeps one per checkpoint, so that a
/// member is counted once.
fn keep_newest(snapshots: &mut Vec<PbftSnapshot>, snapshot: PbftSnapshot) {
    snapshots.retain(|known| known.sequence != snapshot.sequence);
    snapshots.push(snapshot);
    snapshots.sort_by_key(|snapshot| snapshot.sequence);
    snapshots.drain(..snapshots.len().saturating_sub(SNAPSHOTS_MAX));
}
