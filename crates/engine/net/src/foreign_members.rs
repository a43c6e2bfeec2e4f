//! Tracks members of other clusters that connect to this one.
//!
//! After a restore or a forced start, the old cluster's members may return and dial their known
//! addresses. These connections are the only sign of them, because the new cluster never dials
//! them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use synod_base::{ClusterId, MemberId};
use synod_crypto::MemberIdentity;

/// A running member reconnects every few seconds, so an older entry means that it has stopped.
const ENTRY_TTL: Duration = Duration::from_secs(10);

/// Bounds memory use, and exceeds the size of any real cluster.
const ENTRIES_MAX: usize = 16;

/// The host and last connection time of each recently seen foreign member.
#[derive(Debug, Default)]
pub(crate) struct ForeignMembers(Mutex<BTreeMap<(ClusterId, MemberId), (IpAddr, Instant)>>);

impl ForeignMembers {
    /// Records `peer` if it does not belong to `own_cluster`. Logs only once while it keeps
    /// reconnecting.
    pub(crate) fn on_connect(&self, own_cluster: ClusterId, peer: MemberIdentity, host: IpAddr) {
        let MemberIdentity { cluster, member } = peer;
        let mut seen = self.0.lock().expect("lock poisoned");
        seen.retain(|_, (_, last_seen)| last_seen.elapsed() < ENTRY_TTL);
        if cluster != own_cluster
            && seen.len() < ENTRIES_MAX
            && seen.insert((cluster, member), (host, Instant::now())).is_none()
        {
            tracing::error!(
                %member, %cluster, %host,
                "a member of another cluster connected to this member. If one cluster was \
                 restored or forced from the other, stop the members of the old one: the new one \
                 never sees their writes [SYN-0019]"
            );
        }
    }

    /// Returns the hosts of recently seen foreign members.
    pub(crate) fn hosts(&self) -> Vec<IpAddr> {
        let seen = self.0.lock().expect("lock poisoned");
        let recent = seen.values().filter(|(_, last_seen)| last_seen.elapsed() < ENTRY_TTL);
        let mut hosts: Vec<IpAddr> = recent.map(|(host, _)| *host).collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }
}
