//! The members of the store, its keyspaces, and who watches and leases there. It is shown also without a quorum.

use askama::Template;
use synod_store::{Consistency, KeyspaceId, MemberInfo, SYNOD};
use tokio::time::timeout;

use crate::console::{Console, MemberReport};
use crate::figure::{Count, Figure, Stand};
use crate::frame::{Frame, Page, STORE_WITHIN, render};

const LISTED_MAX: usize = 50;

#[derive(Template)]
#[template(path = "store.html")]
struct Store {
    frame: Frame,
    members: Vec<Member>,
    keyspaces: Vec<Keyspace>,
    /// `None` when no member tells.
    watched: Option<Vec<Watched>>,
    leases: Vec<Lease>,
    /// How many there are; `None` when the store does not say.
    lease_count: Option<usize>,
}

struct Member {
    name: String,
    id: String,
    urls: String,
    stand: Stand,
    /// Its term, what it has applied, and how far that is behind what any member knows to be committed.
    figures: Option<[Count; 3]>,
}

struct Keyspace {
    /// Empty for Synod's own.
    app: String,
    keys: Count,
    revision: Count,
    live: Figure,
    history: Figure,
    quota: Option<Figure>,
}

struct Watched {
    member: String,
    keyspace: String,
    keys: String,
    watchers: usize,
    slow: usize,
}

struct Lease {
    id: String,
    ttl: Figure,
    remaining: Figure,
    keys: Vec<String>,
    more: usize,
}

pub(super) async fn show(console: Console, frame: Frame) -> Page {
    let parts = &console.parts;
    let known =
        async { soon(parts.cluster.members(Consistency::Serializable)).await.unwrap_or_default() };
    let (known, reports, keyspaces, leases) =
        tokio::join!(known, (parts.members)(), keyspaces(&console), leases(&console));
    // Members on other machines are not asked, so nothing is said of them.
    let asks_all = parts.cluster.watch_revisions().is_some()
        || reports.iter().any(|report| report.watched.is_some());
    let mut members: Vec<_> =
        known.iter().map(|info| Member::new(info, &reports, asks_all)).collect();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let opened = parts.subscriptions.keyspaces().opened();
    let keyspace = |id: u64| {
        let of_app = opened
            .iter()
            .find(|(_, own)| u64::from(own.get()) == id)
            .map(|(app, _)| format!("app/{app}"));
        of_app.unwrap_or_else(|| {
            if id == u64::from(SYNOD.get()) { "synod".to_owned() } else { format!("number {id}") }
        })
    };
    let mut watched = Vec::new();
    for report in &reports {
        let member = members
            .iter()
            .find(|member| member.id == report.id)
            .map_or(&report.id, |member| &member.name);
        watched.extend(report.watched.iter().flatten().map(|one| Watched {
            member: member.clone(),
            keyspace: keyspace(one.keyspace),
            keys: one.keys.clone(),
            watchers: one.watchers,
            slow: one.slow,
        }));
    }
    watched.sort_by_key(|one| std::cmp::Reverse(one.slow));
    watched.truncate(LISTED_MAX);
    let (leases, lease_count) =
        leases.map_or((Vec::new(), None), |(leases, count)| (leases, Some(count)));
    render(&Store {
        frame,
        members,
        keyspaces,
        watched: asks_all.then_some(watched),
        leases,
        lease_count,
    })
}

/// The answer, unless the store is away.
async fn soon<T, E>(answer: impl Future<Output = Result<T, E>>) -> Option<T> {
    timeout(STORE_WITHIN, answer).await.ok()?.ok()
}

async fn keyspaces(console: &Console) -> Vec<Keyspace> {
    let of_apps = console.parts.subscriptions.keyspaces().opened();
    let all: Vec<(String, KeyspaceId)> =
        [(String::new(), SYNOD)].into_iter().chain(of_apps).collect();
    let mut keyspaces = Vec::new();
    for (app, id) in all {
        let Some(stats) = soon(console.parts.store.stats(id)).await else { break };
        keyspaces.push(Keyspace {
            app,
            keys: Count(stats.keys),
            revision: Count(stats.revision.get()),
            live: Figure::bytes(stats.live_bytes),
            history: Figure::bytes(stats.history_bytes),
            quota: (stats.quota_bytes > 0).then(|| Figure::bytes(stats.quota_bytes)),
        });
    }
    keyspaces
}

/// The first ones, and how many there are.
async fn leases(console: &Console) -> Option<(Vec<Lease>, usize)> {
    const KEYS_MAX: usize = 3;
    let store = &console.parts.store;
    let ids = soon(store.leases()).await?;
    let asked = ids.iter().take(LISTED_MAX).map(async |id| {
        let (status, keys) =
            (soon(store.lease_status(*id)).await?, soon(store.lease_keys(*id)).await?);
        Some(Lease {
            id: id.to_string(),
            ttl: Figure::took(status.ttl.as_secs() * 1_000_000),
            remaining: Figure::took(status.remaining.as_secs() * 1_000_000),
            more: keys.len().saturating_sub(KEYS_MAX),
            keys: keys.iter().take(KEYS_MAX).map(|attached| attached.key.to_text_lossy()).collect(),
        })
    });
    let leases = futures_util::future::join_all(asked.collect::<Vec<_>>()).await;
    Some((leases.into_iter().flatten().collect(), ids.len()))
}

impl Member {
    fn new(info: &MemberInfo, reports: &[MemberReport], asks_all: bool) -> Self {
        let id = info.id.to_string();
        let report = reports.iter().find(|report| report.id == id);
        let newest = reports.iter().max_by_key(|report| (report.term, report.leader.is_some()));
        let committed = reports.iter().map(|report| report.committed).max().unwrap_or_default();
        let word = match report {
            None if asks_all => "away",
            _ if newest.is_some_and(|newest| newest.leader.as_ref() == Some(&id)) => "leader",
            None => "not asked",
            Some(report) if report.leader.is_none() => "waits",
            Some(_) if info.is_learner => "learner",
            Some(_) => "follower",
        };
        Self {
            name: if info.name.is_empty() { id.clone() } else { info.name.clone() },
            urls: info.peer_urls.join(" "),
            stand: Stand::of(word),
            figures: report.map(|own| {
                [own.term, own.applied, committed.saturating_sub(own.applied)].map(Count)
            }),
            id,
        }
    }
}
