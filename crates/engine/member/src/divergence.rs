//! Detects that this member has applied a different log than the other voters, and stops it from serving.
//!
//! Raft assumes that entries with the same term and index are equal. Voters whose disks are rolled back to before an
//! election can reuse its term, which breaks that assumption without any conflict that Raft could see. Each member
//! therefore compares checksums with the voters periodically. [`PeerComparisons`] makes the decision.

pub(crate) mod marker;
mod probe;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use synod_base::MemberId;
use synod_net::TransportHandle;
use synod_replica::{ChecksumComparison, DivergenceDecision, PeerComparisons};
use synod_store::{Consistency, Error};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use self::probe::ProbeOutcome;
use crate::core_thread::mailbox::CoreMessage;
use crate::divergence_state::DivergenceState;
use crate::leader::LeaderClient;
use crate::roster::MemberRoster;
use crate::store::MemberStore;
use crate::topic;
use crate::view::voters;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// A peer that runs Synod 0.1.0 declines every probe and logs a warning. After `DECLINES_MAX`
/// declines in a row, a peer is probed only once in `BACKOFF_ROUNDS` rounds.
const DECLINES_MAX: u32 = 3;
const BACKOFF_ROUNDS: u64 = 60;

/// The task that runs the comparisons.
pub(crate) struct DivergenceMonitor {
    id: MemberId,
    leader: LeaderClient,
    data_dir: PathBuf,
    comparisons: PeerComparisons,
    consecutive_declines: BTreeMap<MemberId, u32>,
    rounds: u64,
}

impl DivergenceMonitor {
    pub(crate) fn new(id: MemberId, leader: LeaderClient, data_dir: PathBuf) -> Self {
        let (comparisons, consecutive_declines) = Default::default();
        Self { id, leader, data_dir, comparisons, consecutive_declines, rounds: 0 }
    }

    /// Runs until it is cancelled.
    pub(crate) async fn run(mut self) {
        let Some(peers) = self.leader.peers().cloned() else {
            self.state().is_verified.send_replace(true);
            return std::future::pending().await;
        };
        // Catch up before comparing: a member starts from its snapshot, which may predate the
        // divergence. A linearizable read waits until the committed log is applied.
        let store = MemberStore::new(self.leader.clone());
        while MemberRoster::read(&store, Consistency::Linearizable).await.is_err() {
            sleep(RETRY_DELAY).await;
        }
        loop {
            match self.compare_with_voters(&peers).await {
                Ok(DivergenceDecision::Serve) => self.resume(),
                Ok(DivergenceDecision::Suspend) => self.suspend(),
                Ok(DivergenceDecision::Stop) => break,
                Err(error) => tracing::debug!(%error, "skipped a comparison of checksums"),
            }
            sleep(ROUND_INTERVAL).await;
        }
        self.stop(&peers).await;
        std::future::pending::<()>().await;
    }

    async fn compare_with_voters(
        &mut self,
        peers: &TransportHandle,
    ) -> Result<DivergenceDecision, Error> {
        let voters = voters(self.id, &self.leader.view().await?.membership, &[]);
        self.rounds += 1;
        self.leader.mailbox.send_to_core_thread(CoreMessage::RecordChecksums(true));
        let mut probes = JoinSet::new();
        for peer in
            connected_peers(peers).filter(|peer| voters.contains(peer) && self.is_probe_due(*peer))
        {
            let probe = probe::compare(self.leader.mailbox.clone(), peers.clone(), peer);
            probes.spawn(async move { (peer, timeout(ROUND_TIMEOUT, probe).await) });
        }
        let mut results = BTreeMap::new();
        let mut matches = usize::from(voters.contains(&self.id));
        while let Some(joined) = probes.join_next().await {
            if let Ok((peer, Ok(outcome))) = joined
                && let Some(comparison) = self.on_outcome(peer, outcome)
            {
                results.insert(peer, comparison);
                matches += usize::from(comparison == ChecksumComparison::Match);
            }
            // A slow peer must not delay a member that the majority has confirmed.
            if matches > voters.len() / 2 {
                self.resume();
            }
        }
        self.leader.mailbox.send_to_core_thread(CoreMessage::RecordChecksums(false));
        Ok(self.comparisons.decide(self.id, &voters, &results))
    }

    fn is_probe_due(&self, peer: MemberId) -> bool {
        self.consecutive_declines.get(&peer).is_none_or(|declines| *declines < DECLINES_MAX)
            || self.rounds.is_multiple_of(BACKOFF_ROUNDS)
    }

    fn on_outcome(&mut self, peer: MemberId, outcome: ProbeOutcome) -> Option<ChecksumComparison> {
        match outcome {
            ProbeOutcome::Compared(index, comparison) => {
                self.consecutive_declines.remove(&peer);
                if comparison == ChecksumComparison::Mismatch
                    && self.comparisons.get(peer) != Some(comparison)
                {
                    tracing::error!(%peer, %index, "this member and a peer have applied different logs [SYN-0020]");
                }
                Some(comparison)
            }
            ProbeOutcome::Declined => {
                *self.consecutive_declines.entry(peer).or_default() += 1;
                None
            }
            ProbeOutcome::Failed => None,
        }
    }

    fn resume(&self) {
        if self.state().is_suspended.swap(false, Ordering::Relaxed) {
            tracing::info!("the checksum mismatch is resolved; this member accepts requests again");
        }
        self.state().is_verified.send_replace(true);
    }

    fn suspend(&self) {
        if !self.state().is_suspended.swap(true, Ordering::Relaxed) {
            tracing::error!(
                "this member rejects requests until a majority of the voters confirms its log; \
                 start the voters that are down [SYN-0020]"
            );
        }
    }

    async fn stop(&self, peers: &TransportHandle) {
        self.state().is_suspended.store(true, Ordering::Relaxed);
        let (data_dir, id) = (self.data_dir.clone(), self.id);
        let written = tokio::task::spawn_blocking(move || marker::write(&data_dir, id)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(%error, "failed to mark the data directory as diverged; the next start compares again");
        }
        let mut notifications = JoinSet::new();
        for peer in connected_peers(peers) {
            let peers = peers.clone();
            notifications.spawn(async move {
                peers.request(peer, topic::DIVERGED, &[], NOTIFY_TIMEOUT).await
            });
        }
        while notifications.join_next().await.is_some() {}
        self.leader.mailbox.send_to_core_thread(CoreMessage::Excluded(marker::reason(id)));
    }

    fn state(&self) -> &DivergenceState {
        &self.leader.divergence
    }
}

fn connected_peers(peers: &TransportHandle) -> impl Iterator<Item = MemberId> {
    // A peer has a feature level only while it is connected.
    peers.peers().into_iter().filter(|peer| peer.feature_level.is_some()).map(|peer| peer.member)
}
