//! Compares random histories with a model. Transactions are first planned against an outdated view,
//! which tests their compares.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_base::Xoshiro256;
use synod_catalog::{
    Catalog, CatalogCheck, CatalogNode, CatalogRegistration, CheckStatus, NodeUpdate, SERF_HEALTH,
};
use synod_store::Consistency::{Linearizable, Serializable};
use synod_store::{KeyRange, Op, Put, RangeRequest, SYNOD, Txn};
use synod_testkit::MemoryStore;
use tokio::time::{Instant, advance, sleep, timeout};

use crate::KvAction as A;
use crate::plan::plan;
use crate::{
    ConsulSession, KvEntry, KvOp, KvQuery, KvStore, KvValue, KvView, SessionBehavior, SessionId,
    keys,
};

const KEYS: [&str; 5] = ["a", "a/", "a/b", "a/ü", "b"];
const SECOND: Duration = Duration::from_secs(1);

async fn start() -> (KvStore, Catalog) {
    let store = Arc::new(MemoryStore::new());
    let (kv, catalog) = (KvStore::new(store.clone(), SYNOD), Catalog::new(store, SYNOD));
    tokio::spawn(kv.run());
    tokio::spawn(catalog.run());
    let node = NodeUpdate::Set(CatalogNode {
        name: "n".into(),
        address: "192.0.2.1".into(),
        ..Default::default()
    });
    let check =
        CatalogCheck { id: SERF_HEALTH.into(), status: CheckStatus::Passing, ..Default::default() };
    let registration = CatalogRegistration { node, checks: vec![check], ..Default::default() };
    catalog.apply("n", &registration.into()).await.unwrap();
    (kv, catalog)
}

/// Returns the view of a server that starts now.
async fn load(kv: &KvStore) -> KvView {
    let listing =
        kv.store.range(RangeRequest::new(SYNOD, KeyRange::all()), Linearizable).await.unwrap();
    let mut view = KvView::default();
    listing.kvs.iter().for_each(|kv| view.apply(kv, Instant::now()));
    view.revision = listing.revision.get();
    view
}

/// Flags, lock index, holder and modify index.
type ModelEntry = (u64, u64, Option<SessionId>, u64);

#[derive(Clone, Default)]
struct KvModel {
    entries: BTreeMap<String, ModelEntry>,
    sessions: BTreeMap<SessionId, ConsulSession>,
    delays: BTreeMap<String, Instant>,
}

impl KvModel {
    fn apply(&mut self, KvOp { key, action }: &KvOp, revision: u64) -> bool {
        let (flags, locks, holder, index) = self.entries.get(key).copied().unwrap_or_default();
        let is_free =
            holder.is_none() && self.delays.get(key).is_none_or(|until| *until <= Instant::now());
        let mut set = |new: &KvValue, new_locks, new_holder| {
            if index == 0 || (new.flags, new_locks, new_holder) != (flags, locks, holder) {
                self.entries.insert(key.clone(), (new.flags, new_locks, new_holder, revision));
            }
            true
        };
        match action {
            A::Set(new) => set(new, 0, holder),
            A::Cas(new, expected) => *expected == index && set(new, 0, holder),
            A::Lock(new, id) => match SessionId::parse(id) {
                id if id == holder => set(new, locks, id),
                id => {
                    is_free && self.sessions.contains_key(&id.unwrap()) && set(new, locks + 1, id)
                }
            },
            A::Unlock(new, id) => SessionId::parse(id) == holder && set(new, locks, None),
            A::DeleteCas(expected) if index != 0 && *expected != index => false,
            A::Delete | A::DeleteCas(_) | A::DeleteTree => {
                let is_tree = matches!(action, A::DeleteTree);
                self.entries
                    .retain(|other, _| other != key && !(is_tree && other.starts_with(key)));
                true
            }
            A::Get => index != 0,
            A::GetOrEmpty | A::GetTree => true,
            A::CheckIndex(expected) => index != 0 && *expected == index,
            A::CheckSession(id) => SessionId::parse(id) == holder,
            A::CheckNotExists => index == 0,
        }
    }

    fn end_session(&mut self, id: SessionId, revision: u64) {
        let Some(session) = self.sessions.remove(&id) else { return };
        self.entries.retain(|key, entry| {
            if entry.2 != Some(id) {
                return true;
            }
            self.delays.insert(key.clone(), Instant::now() + session.lock_delay);
            *entry = (entry.0, entry.1, None, revision);
            session.behavior == SessionBehavior::Release
        });
    }
}

fn random_op(rng: &mut Xoshiro256, model: &KvModel, sessions: &[SessionId]) -> KvOp {
    let key = KEYS[rng.below(5) as usize];
    let value = KvValue { flags: rng.below(2), ..KvValue::default() };
    let index = model.entries.get(key).map_or(0, |entry| entry.3).saturating_sub(rng.below(2));
    let session = sessions[rng.below(sessions.len() as u64) as usize].to_string();
    let action = match rng.below(18) {
        0..3 => A::Set(value),
        3 => A::Cas(value, index),
        4..8 => A::Lock(value, session),
        8 => A::Unlock(value, session),
        9 => A::Delete,
        10 => A::DeleteCas(index),
        11 => A::DeleteTree,
        12 => A::Get,
        13 => A::CheckIndex(index),
        14 => A::CheckSession(session),
        15 => A::CheckNotExists,
        _ => A::GetTree,
    };
    KvOp { key: key.into(), action }
}

/// Returns the index and the result of every query.
fn observe(view: &KvView) -> Vec<(u64, String)> {
    let keys = KEYS.map(|key| (view.index(KvQuery::Key(key)), format!("{:?}", view.get(key))));
    let trees = KEYS.map(|key| (view.index(KvQuery::Tree(key)), format!("{:?}", view.tree(key))));
    let sessions = view.sessions().map(|(id, _)| id.to_string()).collect();
    [&keys[..], &trees, &[(view.index(KvQuery::NodeSessions("N")), sessions)]].concat()
}

async fn commit(kv: &KvStore, outdated: &KvView, ops: &[KvOp]) -> bool {
    let current = plan(&kv.view(), SYNOD, ops, Instant::now()).0;
    let (outcome, txn) = plan(outdated, SYNOD, ops, Instant::now());
    if !txn.then.is_empty() && kv.commit(txn).await.unwrap().is_some() {
        assert_eq!(outcome, current, "{ops:?}");
        return true;
    }
    match ops {
        [op] => kv.write(op).await.unwrap().is_ok(),
        _ => kv.txn(ops, Linearizable).await.unwrap().is_ok(),
    }
}

#[tokio::test(start_paused = true)]
async fn random_histories_match_the_model() {
    let (kv, catalog) = start().await;
    let (mut rng, mut model) = (Xoshiro256::new(1), KvModel::default());
    let (mut outdated, mut sessions) = (KvView::default(), Vec::new());
    let mut before = observe(&outdated);
    for step in 0..8000 {
        let revision = kv.view().revision + 1;
        match if step == 0 { 0 } else { rng.below(16) } {
            0..3 if model.sessions.len() < 2 => {
                let behavior =
                    [SessionBehavior::Release, SessionBehavior::Delete][rng.below(2) as usize];
                let lock_delay = Duration::from_secs(rng.below(3));
                let session =
                    ConsulSession { node: "n".into(), behavior, lock_delay, ..Default::default() };
                model
                    .sessions
                    .insert(kv.create_session(&catalog, &session).await.unwrap(), session);
                sessions = model.sessions.keys().copied().collect();
                // Ids are random, and the history must depend only on the seed.
                kv.sync(Serializable).await.unwrap();
                sessions.sort_by_key(|id| kv.view().index(KvQuery::Session(&id.to_string())));
            }
            0 | 1 => {
                kv.destroy_session(sessions[0]).await.unwrap();
                model.end_session(sessions[0], revision);
            }
            3 => advance(SECOND).await,
            4 => kv.clean_up().await.unwrap(),
            5 => outdated = load(&kv).await,
            _ => {
                let ops: Vec<_> =
                    (0..=rng.below(3)).map(|_| random_op(&mut rng, &model, &sessions)).collect();
                let mut next = model.clone();
                let succeeds = ops.iter().all(|op| next.apply(op, revision));
                assert_eq!(commit(&kv, &outdated, &ops).await, succeeds, "step {step}: {ops:?}");
                if succeeds {
                    model = next;
                }
            }
        }
        kv.sync(Linearizable).await.unwrap();
        let to_model = |e: KvEntry| (e.key, (e.flags, e.lock_index, e.session, e.modify_index));
        let entries: BTreeMap<_, _> =
            kv.view().tree("").unwrap().into_iter().map(to_model).collect();
        assert_eq!(entries, model.entries, "step {step}");
        let after = observe(&kv.view());
        for (old, new) in before.iter().zip(&after) {
            assert!(new.0 > old.0 || new == old, "step {step}: {old:?} became {new:?}");
        }
        if step % 16 == 0 {
            assert_eq!(observe(&load(&kv).await), after, "step {step}");
        }
        before = after;
    }
    assert!(kv.view().floor > 0 && kv.view().session_floor > 0);
}

#[tokio::test(start_paused = true)]
async fn only_affected_watches_wake() {
    let (kv, _) = start().await;
    kv.sync(Linearizable).await.unwrap();
    let mut watches =
        [KvQuery::Key("a"), KvQuery::Tree("a"), KvQuery::Sessions].map(|query| kv.watch(query));
    drop(kv.watch(KvQuery::Key("a")));
    for (key, expected) in [
        ("b", [false; 3]),
        ("ab", [false, true, false]),
        ("a", [true, true, false]),
        ("a", [false; 3]),
    ] {
        kv.write(&KvOp { key: key.into(), action: A::Set(KvValue::default()) })
            .await
            .unwrap()
            .unwrap();
        for (watch, wakes) in watches.iter_mut().zip(expected) {
            assert_eq!(timeout(SECOND, watch.changed()).await.is_ok(), wakes, "{key}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lost_agent_ends_only_sessions_without_a_ttl() {
    let (kv, catalog) = start().await;
    tokio::spawn(kv.run_maintenance(&catalog));
    kv.commit(Txn::new(vec![Op::Put(Put::new(SYNOD, "agents/n", ""))])).await.unwrap();
    let session = |ttl| ConsulSession {
        node: "N".into(),
        ttl,
        node_checks: vec![SERF_HEALTH.into()],
        ..Default::default()
    };
    let without_ttl = kv.create_session(&catalog, &session(Duration::ZERO)).await.unwrap();
    let with_ttl = kv.create_session(&catalog, &session(10 * SECOND)).await.unwrap();
    assert_eq!(kv.store.lease_status(with_ttl.0).await.unwrap().ttl, 20 * SECOND);
    sleep(3 * SECOND).await;
    assert!(kv.renew_session(without_ttl).await.unwrap());

    kv.commit(Txn::new(vec![keys::delete(SYNOD, KeyRange::key("agents/n"))])).await.unwrap();
    sleep(3 * SECOND).await;
    assert!(!kv.renew_session(without_ttl).await.unwrap());
    assert!(kv.renew_session(with_ttl).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn unreadable_value_is_an_error_and_can_be_overwritten() {
    let (kv, _) = start().await;
    kv.commit(Txn::new(vec![Op::Put(Put::new(SYNOD, "kv/entries/a", &[2; 40]))])).await.unwrap();
    kv.sync(Serializable).await.unwrap();
    assert!(kv.view().tree("").is_err());
    kv.write(&KvOp { key: "a".into(), action: A::Set(KvValue::default()) }).await.unwrap().unwrap();
    kv.sync(Serializable).await.unwrap();
    assert!(kv.view().get("a").unwrap().is_some());
}
