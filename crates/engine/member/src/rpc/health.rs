//! Collects the health of all members over the peer connections.
//!
//! An operator may be unable to reach or authenticate to the other members' client ports, but the
//! peer connections work whenever the cluster does. The check needs no leader or quorum.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use synod_base::{Decode, MemberId, Reader};
use synod_net::{PeerRequestError, PeerStatus, TransportHandle};
use synod_store::{CertificateExpiry, DiskSpace, Error, HealthCheckResult, MemberHealth};
use synod_wal::FileName;
use tokio::task::JoinSet;

use crate::rpc::RpcHandler;
use crate::topic;

/// The timeout per peer. It covers the longest reconnect backoff.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

/// A callback that returns the expiry times of the certificates in use.
pub(crate) type CertificateExpirySource = Box<dyn Fn() -> Vec<CertificateExpiry> + Send + Sync>;

/// Reads disk space and certificate expiry for a health check.
pub(crate) struct HostInspector {
    data_dir: PathBuf,
    segment_bytes: u32,
    pub(crate) certificates: OnceLock<CertificateExpirySource>,
}

impl HostInspector {
    pub(crate) fn new(data_dir: &Path, segment_bytes: u32) -> Arc<Self> {
        let data_dir = data_dir.to_owned();
        Arc::new(Self { data_dir, segment_bytes, certificates: OnceLock::new() })
    }

    /// Returns the disk space and the certificates' expiry times. Reads files, so it may block.
    fn inspect(&self) -> (Option<DiskSpace>, Vec<CertificateExpiry>) {
        let disk = synod_sys::file::disk_space(&self.data_dir).map(|space| DiskSpace {
            free: space.free,
            size: space.size,
            needed: u64::from(self.segment_bytes) + largest_snapshot_bytes(&self.data_dir),
        });
        (disk, self.certificates.get().map(|source| source()).unwrap_or_default())
    }
}

impl RpcHandler {
    /// Checks the health of all peers concurrently, and of this member.
    pub(crate) async fn cluster_health(
        &self,
    ) -> Result<BTreeMap<MemberId, HealthCheckResult>, Error> {
        let view = self.leader.view().await?;
        let mut requests = JoinSet::new();
        for member in view.membership.members().filter(|member| *member != view.status.id) {
            if let Some(peers) = self.leader.peers().cloned() {
                requests.spawn(async move { (member, peer_health(&peers, member).await) });
            }
        }
        let mut results = BTreeMap::from_iter(requests.join_all().await);
        let health = Box::new(self.local_health().await?);
        results.insert(view.status.id, HealthCheckResult::Responded { health, clock_offset_ms: 0 });
        Ok(results)
    }

    pub(crate) async fn local_health(&self) -> Result<MemberHealth, Error> {
        let host = Arc::clone(&self.host_inspector);
        let inspection = tokio::task::spawn_blocking(move || host.inspect());
        let (disk, certificates) = inspection.await.unwrap_or_default();
        let peers = self.leader.peers().map(TransportHandle::peers).unwrap_or_default();
        let peers_where = |predicate: fn(&&PeerStatus) -> bool| {
            peers.iter().filter(predicate).map(|peer| peer.member).collect()
        };
        let foreign = self.leader.peers().map(TransportHandle::foreign_hosts).unwrap_or_default();
        Ok(MemberHealth {
            status: self.status().await?,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            clock_ms: now_ms(),
            unreachable: peers_where(|peer| peer.feature_level.is_none()),
            duplicates: peers_where(|peer| peer.is_cloned),
            awaited: self.leader.peers().map(TransportHandle::pending_voters).unwrap_or_default(),
            displaced: peers_where(|peer| peer.is_displaced),
            foreign_hosts: foreign.iter().map(ToString::to_string).collect(),
            disk,
            certificates,
            has_authority: self.requires_certificates.then(|| self.authority().is_some()),
            rejected: self.leader.peers().map(TransportHandle::rejected_peers).unwrap_or_default(),
            diverged: self.leader.divergence.stopped_peers(),
        })
    }
}

/// Requests a peer's health. The clock offset is measured against the midpoint of the round trip.
async fn peer_health(peers: &TransportHandle, member: MemberId) -> HealthCheckResult {
    // Connect with a throwaway request first, so that the time to connect does not count as clock
    // offset.
    let is_connected =
        peers.peers().iter().any(|p| p.member == member && p.feature_level.is_some());
    let request = || peers.request(member, topic::HEALTH, &[], HEALTH_TIMEOUT);
    if !is_connected && request().await.is_err_and(|error| error != PeerRequestError::Declined) {
        return HealthCheckResult::NoResponse;
    }
    let sent_ms = now_ms();
    let bytes = match request().await {
        Ok(bytes) => bytes,
        Err(PeerRequestError::Declined) => return HealthCheckResult::Unsupported,
        Err(_) => return HealthCheckResult::NoResponse,
    };
    let midpoint = u64::midpoint(sent_ms, now_ms());
    // Allow trailing bytes, because a later release may append fields.
    let Ok(health) = MemberHealth::decode(&mut Reader::new(&bytes)) else {
        return HealthCheckResult::Unsupported;
    };
    let clock_offset_ms = health.clock_ms.wrapping_sub(midpoint).cast_signed();
    HealthCheckResult::Responded { health: Box::new(health), clock_offset_ms }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the size of the largest snapshot, as an estimate for the next one.
fn largest_snapshot_bytes(data_dir: &Path) -> u64 {
    let files = std::fs::read_dir(data_dir).into_iter().flatten().flatten();
    let snapshots = files.filter(|file| {
        let name = file.file_name();
        matches!(name.to_str().and_then(FileName::parse), Some(FileName::Snapshot(_)))
    });
    snapshots.filter_map(|file| file.metadata().ok()).map(|file| file.len()).max().unwrap_or(0)
}
