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
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

/// More than a cluster has members.
const OUTSIDERS_MAX: usize = 16;

/// Who has called lately, from where, and when last.
#[derive(Debug, Default)]
pub(crate) struct Outsiders(Mutex<BTreeMap<(ClusterId, MemberId), (IpAddr, Instant)>>);

impl Outsiders {
    /// Notes the call if `caller` does not belong to `own`, and says so once for as long as it keeps calling.
    pub(crate) fn on_call(&self, own: ClusterId, caller: MemberIdentity, host: IpAddr) {
        let MemberIdentity { cluster, member } = caller;
        let mut calls = self.0.lock().expect("nobody panics with it");
        calls.retain(|_, (_, at)| at.elapsed() < REMEMBERED_FOR);
        if cluster != own
            && calls.len() < OUTSIDERS_MAX
            && calls.insert((cluster, member), (host, Instant::now())).is_none()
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
        let calls = self.0.lock().expect("nobody panics with it");
        let lately = calls.values().filter(|(_, at)| at.elapsed() < REMEMBERED_FOR);
        let mut hosts: Vec<IpAddr> = lately.map(|(host, _)| *host).collect();
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }
}
