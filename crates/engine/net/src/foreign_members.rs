//! Members of other clusters that call here.
//!
//! After a restore or a forced start, the old cluster's members may come back. They call the addresses that they know,
//! and nothing else tells the new cluster of them: it leaves them alone.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use synod_base::{ClusterId, MemberId};
use synod_crypto::MemberIdentity;

/// A member that is up calls every few seconds.
const ENTRY_TTL: Duration = Duration::from_secs(10);

/// More than a cluster has members.
const ENTRIES_MAX: usize = 16;

/// Who has called lately, from where, and when last.
#[derive(Debug, Default)]
pub(crate) struct ForeignMembers(Mutex<BTreeMap<(ClusterId, MemberId), (IpAddr, Instant)>>);

impl ForeignMembers {
    /// Notes the call if `caller` does not belong to `own`, and says so once for as long as it keeps calling.
    pub(crate) fn on_connect(&self, own: ClusterId, peer: MemberIdentity, host: IpAddr) {
        let MemberIdentity { cluster, member } = peer;
        let mut seen = self.0.lock().expect("nobody panics with it");
        seen.retain(|_, (_, last_seen)| last_seen.elapsed() < ENTRY_TTL);
        if cluster != own
            && seen.len() < ENTRIES_MAX
            && seen.insert((cluster, member), (host, Instant::now())).is_none()
        {
            tracing::error!(
                %member, %cluster, %host,
                "a member of another cluster calls here. If one cluster was restored or forced from \
                 the other, stop the members of the old one: the new one never sees their writes \
                 [SYN-0019]"
            );
        }
    }

    /// The hosts that have called lately.
    pub(crate) fn hosts(&self) -> Vec<IpAddr> {
        let seen = self.0.lock().expect("nobody panics with it");
        let recent = seen.values().filter(|(_, last_seen)| last_seen.elapsed() < ENTRY_TTL);
        let mut hosts: Vec<IpAddr> = recent.map(|(host, _)| *host).collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }
}
