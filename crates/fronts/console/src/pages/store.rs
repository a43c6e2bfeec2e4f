//! The store page: members, keyspaces, watchers and leases. It also works without a quorum.

use askama::Template;
use synod_store::{Consistency, KeyspaceId, MemberInfo, SYNOD};
use tokio::time::timeout;

use crate::console::{Console, MemberReport};
use crate::display::{Count, Quantity, StatusLabel};
use crate::frame::{PageFrame, PageResult, STORE_TIMEOUT, render};
use crate::link::PageUrl;
use crate::znode_tree::ZnodeTree;

const LISTED_MAX: usize = 50;

#[derive(Template)]
#[template(path = "store.html")]
struct StorePage {
    frame: PageFrame,
    has_tree: bool,
    members: Vec<StoreMemberRow>,
    keyspaces: Vec<KeyspaceRow>,
    /// `None` if no member reports its watches.
    watched: Option<Vec<WatchRow>>,
    leases: Vec<LeaseRow>,
    /// `None` if the leases could not be listed.
    lease_count: Option<usize>,
}

struct StoreMemberRow {
    name: String,
    id: String,
    urls: String,
    badge: StatusLabel,
    /// The term, the applied index, and the lag behind the highest commit index of any member.
    stats: Option<[Count; 3]>,
}

struct KeyspaceRow {
    name: String,
    link: PageUrl,
    keys: Count,
    revision: Count,
    live: Quantity,
    history: Quantity,
    quota: Option<Quantity>,
}

struct WatchRow {
    member: String,
    keyspace: String,
    keys: String,
    watchers: usize,
    slow: usize,
}

struct LeaseRow {
    id: String,
    ttl: Quantity,
    remaining: Quantity,
    keys: Vec<String>,
    more: usize,
}

pub(super) async fn show(console: Console, frame: PageFrame) -> PageResult {
    let deps = &console.deps;
    let membership = async {
        with_timeout(deps.cluster.members(Consistency::Serializable)).await.unwrap_or_default()
    };
    let keyspaces = async {
        let tree = ZnodeTree::find(&console).await.map(|tree| tree.keyspace);
        (tree, keyspaces(&console, &frame, tree).await)
    };
    let (membership, reports, (tree, keyspaces), leases) =
        tokio::join!(membership, (deps.member_reports)(), keyspaces, leases(&console));
    // Members on other machines are not queried, so their status is unknown.
    let queried_all = deps.cluster.watched_ranges().is_some()
        || reports.iter().any(|report| report.watched.is_some());
    let mut members: Vec<_> =
        membership.iter().map(|info| StoreMemberRow::new(info, &reports, queried_all)).collect();
    members.sort_by(|row, other| row.name.cmp(&other.name));
    let opened = deps.subscriptions.keyspaces().opened();
    let keyspace = |id: u64| {
        let app_label = opened
            .iter()
            .find(|(_, keyspace_id)| u64::from(keyspace_id.get()) == id)
            .map(|(app, _)| format!("app/{app}"));
        app_label.unwrap_or_else(|| match u32::try_from(id).ok().map(KeyspaceId::new) {
            Some(SYNOD) => "synod".to_owned(),
            Some(id) if Some(id) == tree => synod_znode::KEYSPACE.to_owned(),
            _ => format!("number {id}"),
        })
    };
    let mut watched = Vec::new();
    for report in &reports {
        let member = members
            .iter()
            .find(|member| member.id == report.id)
            .map_or(&report.id, |member| &member.name);
        watched.extend(report.watched.iter().flatten().map(|row| WatchRow {
            member: member.clone(),
            keyspace: keyspace(row.keyspace),
            keys: row.keys.clone(),
            watchers: row.watchers,
            slow: row.slow,
        }));
    }
    watched.sort_by_key(|row| std::cmp::Reverse(row.slow));
    watched.truncate(LISTED_MAX);
    let (leases, lease_count) =
        leases.map_or((Vec::new(), None), |(leases, count)| (leases, Some(count)));
    render(&StorePage {
        frame,
        has_tree: tree.is_some(),
        members,
        keyspaces,
        watched: queried_all.then_some(watched),
        leases,
        lease_count,
    })
}

/// Awaits a store request. Returns `None` if it fails or times out.
async fn with_timeout<T, E>(request: impl Future<Output = Result<T, E>>) -> Option<T> {
    timeout(STORE_TIMEOUT, request).await.ok()?.ok()
}

async fn keyspaces(
    console: &Console,
    frame: &PageFrame,
    tree: Option<KeyspaceId>,
) -> Vec<KeyspaceRow> {
    let mut all = vec![("synod".to_owned(), frame.link("/keys"), SYNOD)];
    for (app, id) in console.deps.subscriptions.keyspaces().opened() {
        all.push((format!("app/{app}"), frame.link("/keys").with("space", app), id));
    }
    all.extend(tree.map(|id| (synod_znode::KEYSPACE.to_owned(), frame.link("/znodes"), id)));
    let mut keyspaces = Vec::new();
    for (name, link, id) in all {
        let Some(stats) = with_timeout(console.deps.store.stats(id)).await else { break };
        keyspaces.push(KeyspaceRow {
            name,
            link,
            keys: Count(stats.keys),
            revision: Count(stats.revision.get()),
            live: Quantity::bytes(stats.live_bytes),
            history: Quantity::bytes(stats.history_bytes),
            quota: (stats.quota_bytes > 0).then(|| Quantity::bytes(stats.quota_bytes)),
        });
    }
    keyspaces
}

/// Returns the first `LISTED_MAX` leases and the total count.
async fn leases(console: &Console) -> Option<(Vec<LeaseRow>, usize)> {
    const KEYS_MAX: usize = 3;
    let store = &console.deps.store;
    let ids = with_timeout(store.leases()).await?;
    let requests = ids.iter().take(LISTED_MAX).map(async |id| {
        let (status, keys) = (
            with_timeout(store.lease_status(*id)).await?,
            with_timeout(store.lease_keys(*id)).await?,
        );
        Some(LeaseRow {
            id: id.to_string(),
            ttl: Quantity::micros(status.ttl.as_secs() * 1_000_000),
            remaining: Quantity::micros(status.remaining.as_secs() * 1_000_000),
            more: keys.len().saturating_sub(KEYS_MAX),
            keys: keys.iter().take(KEYS_MAX).map(|attached| attached.key.to_text_lossy()).collect(),
        })
    });
    let leases = futures_util::future::join_all(requests.collect::<Vec<_>>()).await;
    Some((leases.into_iter().flatten().collect(), ids.len()))
}

impl StoreMemberRow {
    fn new(info: &MemberInfo, reports: &[MemberReport], queried_all: bool) -> Self {
        let id = info.id.to_string();
        let report = reports.iter().find(|report| report.id == id);
        let newest = reports.iter().max_by_key(|report| (report.term, report.leader.is_some()));
        let committed = reports.iter().map(|report| report.committed).max().unwrap_or_default();
        let label = match report {
            None if queried_all => "unreachable",
            _ if newest.is_some_and(|newest| newest.leader.as_ref() == Some(&id)) => "leader",
            None => "not queried",
            Some(report) if report.leader.is_none() => "no leader",
            Some(_) if info.is_learner => "learner",
            Some(_) => "follower",
        };
        Self {
            name: if info.name.is_empty() { id.clone() } else { info.name.clone() },
            urls: info.peer_urls.join(" "),
            badge: StatusLabel::new(label),
            stats: report.map(|report| {
                [report.term, report.applied, committed.saturating_sub(report.applied)].map(Count)
            }),
            id,
        }
    }
}
