//! Resolves the host names of instances in the background, so that a slow name delays no other service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_store::BoxFuture;
use tokio::net::lookup_host;
use tokio::time::{Instant, timeout};

pub(super) const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Each lookup occupies a blocking thread.
const CONCURRENCY_MAX: usize = 16;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Resolution {
    #[default]
    Pending,
    Failed,
    Found(IpAddr),
}

#[derive(Default)]
pub(super) struct HostResolver {
    /// The result for each name, and the start of its last lookup.
    names: BTreeMap<String, (Resolution, Option<Instant>)>,
    lookups: FuturesUnordered<BoxFuture<'static, (String, Option<IpAddr>)>>,
}

impl HostResolver {
    pub(super) fn get(&self, host: &str) -> Resolution {
        let resolved = || Some(self.names.get(host)?.0);
        parse_ip(host).map(Resolution::Found).or_else(resolved).unwrap_or(Resolution::Failed)
    }

    pub(super) fn set_hosts(&mut self, hosts: BTreeSet<&str>) {
        self.names.retain(|name, _| hosts.contains(&**name));
        for name in hosts.into_iter().filter(|host| parse_ip(host).is_none()) {
            self.names.entry(name.to_owned()).or_default();
        }
    }

    /// Runs the lookups that are due, until a result changes. A name that stops resolving keeps its
    /// last address. Cancel safe.
    pub(super) async fn changed(&mut self) {
        loop {
            let due = self
                .names
                .iter_mut()
                .filter(|(_, (_, at))| at.is_none_or(|at| at.elapsed() >= RESOLVE_INTERVAL));
            for (name, (_, started)) in due.take(CONCURRENCY_MAX - self.lookups.len()) {
                *started = Some(Instant::now());
                self.lookups.push(Box::pin(resolve(name.clone())));
            }
            let Some((name, ip)) = self.lookups.next().await else {
                return std::future::pending().await;
            };
            let Some((known, _)) = self.names.get_mut(&name) else { continue };
            let new = ip.map_or(Resolution::Failed, Resolution::Found);
            if new != *known && (ip.is_some() || *known == Resolution::Pending) {
                *known = new;
                return;
            }
        }
    }
}

/// Picks the lowest address, which prefers IPv4, so that all servers pick the same.
async fn resolve(name: String) -> (String, Option<IpAddr>) {
    let found = timeout(RESOLVE_TIMEOUT, lookup_host((name.clone(), 0))).await;
    (name, found.into_iter().flatten().flatten().map(|address| address.ip()).min())
}

fn parse_ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}
