//! Tests of issue, refusal and renewal on an in-memory store.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use synod_base::ClusterId;
use synod_controller::{ControlKeyspace, RangeWatcher};
use synod_crypto::MeshTls;
use synod_jobs::{AppRecord, AppState, keys};
use synod_mesh::MeshIdentity;
use synod_nodes::NodeRole;
use synod_secrets::SecretStore;
use synod_store::{Bytes, DeleteRange, KeyRange, Op, Put, SYNOD, Store, Txn};
use synod_testkit::MemoryStore;
use tempfile::TempDir;

use crate::*;

const DAY_MS: u64 = 86_400_000;
const W1: RequestingNode<'_> = RequestingNode { name: "w1", id: "a1", role: NodeRole::Worker };
const S1: RequestingNode<'_> = RequestingNode { name: "s1", id: "b2", role: NodeRole::Server };

const MANIFEST: &str = r#"
service.order = { run = "x", ports.http = "auto" }
service.mesh = { run = "x", ports.http = "auto" }
route.web.to = "order"
subscription.mail = { on = ["order.*"], to = "order:/events" }
saga.checkout.steps = [{ name = "pay", call = "order:/charges", undo = "order:/refunds" }]
"#;

struct Fixture {
    store: Arc<dyn Store>,
    authority: MeshAuthority,
    dir: TempDir,
}

impl Fixture {
    /// Has the meshed app `shop` and the ordinary app `blog`, each with `order` on `w1`.
    async fn new() -> Self {
        let (store, dir) = (Arc::new(MemoryStore::default()), tempfile::tempdir().unwrap());
        let secrets = SecretStore::new(ControlKeyspace::new(store.clone()), dir.path());
        let fixture = Self { authority: MeshAuthority::new(store.clone(), secrets), store, dir };
        for (name, head) in [("shop", "mesh = true\nroute.inner.for = 'order'"), ("blog", "")] {
            let text = format!("app = '{name}'\n{head}{MANIFEST}");
            let record = AppRecord {
                app: synod_manifest::parse(&text, "/app.toml".as_ref(), &Default::default())
                    .unwrap(),
                builds: Default::default(),
                sources: Default::default(),
                orphan_after_ms: None,
                generation: 1,
                state: AppState::Run,
                retired_rules: vec![synod_mesh::RetiredRule {
                    rule: synod_spec::AllowRule { caller: "saga.old".into(), ..Default::default() },
                    ..Default::default()
                }],
            };
            fixture.put(&keys::app(name), keys::encode(name, &record).unwrap()).await;
            fixture.place(name, "order", "w1").await;
        }
        fixture.place("shop", "mesh", "s1").await;
        fixture.authority.create(ClusterId::new(1)).await.unwrap();
        fixture
    }

    async fn put(&self, key: &str, value: Bytes) {
        self.store.txn(Txn::new(vec![Op::Put(Put::new(SYNOD, key, value))])).await.unwrap();
    }

    async fn place(&self, app: &str, service: &str, node: &str) {
        let instance = serde_json::json!({
            "id": service, "app": app, "service": service, "slot": 0, "version": "v1",
            "restart_nonce": 0, "node": node, "desired": "stop", "waits": [], "failures": 0,
            "not_before_ms": 0, "created_ms": 0, "previous": null
        });
        self.put(&keys::instance(app, service), instance.to_string().into_bytes().into()).await;
    }

    async fn trust(&self) -> MeshTrust {
        self.authority.trust().await.unwrap().unwrap().0
    }

    async fn sign(
        &self,
        node: RequestingNode<'_>,
        names: &str,
    ) -> (PendingKeys, SignedCertificates) {
        let (keys, requests) = PendingKeys::create(&Vec::from_iter(identities(names))).unwrap();
        (keys, self.authority.sign(node, &requests).await.unwrap())
    }
}

fn identities(names: &str) -> BTreeSet<MeshIdentity> {
    names.split_whitespace().map(|name| MeshIdentity::parse(name).unwrap()).collect()
}

#[tokio::test]
async fn node_and_server_agree_on_the_identities_of_a_node() {
    let fixture = Fixture::new().await;
    let all = "shop/order shop/mesh shop/route.web shop/route.inner shop/saga.checkout \
        shop/subscription.mail shop/saga.old shop/unknown blog/order blog/route.web other/order node.w1";
    let check = async |node: RequestingNode<'_>, followed: &NodeAssignments, expected: &str| {
        let signed = Vec::from_iter(fixture.sign(node, all).await.1.certificates.into_keys());
        assert_eq!(identities(&signed.join(" ")), identities(expected), "{}", node.name);
        assert_eq!(followed.identities(), identities(expected), "{}", node.name);
    };
    let mut watcher = RangeWatcher::new(fixture.store.clone(), SYNOD, [KeyRange::all()]);
    let [mut w1, mut s1] = [W1, S1].map(|node| NodeAssignments::new(node.name, node.role));
    let snapshot = watcher.next().await;
    for assignments in [&mut w1, &mut s1] {
        assignments.update_apps(&snapshot);
        assignments.update_instances(&snapshot);
    }
    check(W1, &w1, "shop/order shop/route.web").await;
    let expected =
        "shop/mesh shop/route.web shop/saga.checkout shop/saga.old shop/subscription.mail";
    check(S1, &s1, expected).await;

    let delete = async |key: String| {
        let delete = Op::Delete(DeleteRange::new(SYNOD, KeyRange::key(key)));
        fixture.store.txn(Txn::new(vec![delete])).await.unwrap();
    };
    fixture.place("shop", "mesh", "w1").await;
    w1.update_instances(&watcher.next().await);
    check(W1, &w1, "shop/mesh shop/order shop/route.web").await;
    delete(keys::instance("shop", "order")).await;
    w1.update_instances(&watcher.next().await);
    check(W1, &w1, "shop/mesh shop/route.web").await;
    delete(keys::app("shop")).await;
    w1.update_apps(&watcher.next().await);
    check(W1, &w1, "").await;
}

#[tokio::test]
async fn rejects_malformed_and_oversized_requests() {
    let Fixture { authority, dir: _dir, .. } = Fixture::new().await;
    let malformed = [("shop/order".to_owned(), "no request".to_owned())].into();
    let oversized =
        (0..=REQUESTS_MAX).map(|index| (format!("a/b{index}"), String::new())).collect();
    for requests in [malformed, oversized] {
        let error = authority.sign(W1, &requests).await.unwrap_err();
        assert!(matches!(error, MeshCaError::InvalidRequest(_)), "{error}");
    }
}

#[tokio::test]
async fn renews_daily_and_keeps_the_old_certificate_after_a_failure() {
    let fixture = Fixture::new().await;
    let (trust, wanted) = (fixture.trust().await, identities("shop/order"));
    let mut set = CertificateSet::new(W1.id);
    assert_eq!(set.update(Some(&trust), &wanted, 0).len(), 1);
    let (keys, signed) = fixture.sign(W1, "shop/order").await;
    let now_ms = signed.issued_ms;
    set.accept(keys, &signed, now_ms).unwrap();
    MeshTls::new(&set.roots(), &set.identities()["shop/order"]).unwrap();
    for (now_ms, due) in
        [(now_ms + DAY_MS - 1, 0), (now_ms + DAY_MS, 1), (now_ms - 1000, 0), (now_ms - DAY_MS, 1)]
    {
        assert_eq!(set.update(Some(&trust), &wanted, now_ms).len(), due);
    }

    let before = set.identities();
    let (keys, refusal) = fixture.sign(S1, "shop/order").await;
    assert!(set.accept(keys, &refusal, now_ms).unwrap_err().contains("shop/order"));
    let (keys, signed) = fixture.sign(W1, "shop/order").await;
    assert!(set.accept(keys, &signed, now_ms + 9 * DAY_MS).unwrap_err().contains("clocks"));
    assert!(set.update(None, &wanted, now_ms).is_empty());
    assert_eq!((set.identities(), set.roots()), (before, trust.bundle()));
    set.update(Some(&trust), &BTreeSet::new(), now_ms);
    assert!(set.is_empty());
}

#[tokio::test]
async fn file_is_private_and_belongs_to_one_node() {
    let fixture = Fixture::new().await;
    let path = fixture.dir.path().join("mesh.json");
    let mut set = CertificateSet::load(&path, W1.id).unwrap();
    let (keys, signed) = fixture.sign(W1, "shop/order").await;
    set.accept(keys, &signed, signed.issued_ms).unwrap();
    set.save(&path).unwrap();
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(CertificateSet::load(&path, W1.id).unwrap() == set);
    assert!(CertificateSet::load(&path, "another").unwrap().is_empty());
    std::fs::write(&path, "{").unwrap();
    assert!(CertificateSet::load(&path, W1.id).is_err());
}

#[tokio::test]
async fn each_step_begins_once_and_the_signer_changes_in_the_second() {
    let fixture = Fixture::new().await;
    let first = fixture.trust().await;
    fixture.authority.create(ClusterId::new(2)).await.unwrap();
    assert_eq!(fixture.trust().await, first);
    for (step, roots, is_old) in [
        (RotationStep::Trust, 2, true),
        (RotationStep::Reissue, 2, false),
        (RotationStep::Retire, 1, false),
        (RotationStep::Idle, 1, false),
    ] {
        let (before, revision) = fixture.authority.trust().await.unwrap().unwrap();
        fixture.authority.advance(&before, revision).await.unwrap();
        let trust = fixture.trust().await;
        fixture.authority.advance(&before, revision).await.unwrap();
        assert_eq!(fixture.trust().await, trust);
        assert_eq!((trust.step, trust.roots.len(), trust.cluster), (step, roots, 1));
        assert_eq!(fixture.sign(W1, "shop/order").await.1.root, trust.signer().id);
        assert_eq!(trust.signer() == first.signer(), is_old);
    }
}

#[tokio::test]
async fn server_without_the_root_key_neither_signs_nor_rotates() {
    let (fixture, dir) = (Fixture::new().await, tempfile::tempdir().unwrap());
    let secrets = SecretStore::new(ControlKeyspace::new(fixture.store.clone()), dir.path());
    let other = MeshAuthority::new(fixture.store.clone(), secrets);
    let error = other.sign(W1, &SigningRequests::new()).await.unwrap_err();
    assert!(matches!(error, MeshCaError::KeyMissing(_)), "{error}");
    let (trust, revision) = other.trust().await.unwrap().unwrap();
    other.advance(&trust, revision).await.unwrap_err();
    assert_eq!(fixture.sign(W1, "shop/order").await.1.certificates.len(), 1);
}
