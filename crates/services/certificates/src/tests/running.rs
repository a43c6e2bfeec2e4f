//! Tests of the loops on an in-memory store. `interop/acme.py` covers successful ACME orders.

use std::sync::Arc;
use std::time::Duration;

use synod_controller::{ChangeNote, ControlKeyspace};
use synod_jobs::{AppRecord, AppState, keys};
use synod_secrets::{ROOT_KEY_FILE, SecretChange, SecretStore, SecretValue};
use synod_spec::Route;
use synod_store::{Op, Put, SYNOD, Store, Txn};
use synod_task::Tasks;
use synod_testkit::MemoryStore;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

struct Fixture {
    store: Arc<dyn Store>,
    dir: TempDir,
    secrets: SecretStore,
    acme: AcmeSettings,
}

impl Fixture {
    /// Stores an app whose route for `a.test` has `tls`.
    async fn new(tls: RouteTls) -> Self {
        let text = "app = 'shop'\n[service.web]\nrun = 'web'";
        let mut app =
            synod_manifest::parse(text, "/shop/app.toml".as_ref(), &Default::default()).unwrap();
        let route = Route { host: "a.test".into(), tls: Some(tls), ..Route::default() };
        app.routes.insert("web".into(), route);
        let (builds, sources, orphan_after_ms, generation) = Default::default();
        let record = AppRecord {
            app,
            builds,
            sources,
            orphan_after_ms,
            generation,
            state: AppState::Run,
            retired_rules: Vec::new(),
        };
        let put = Put::new(SYNOD, keys::app("shop"), keys::encode("", &record).unwrap());
        let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
        store.txn(Txn::new(vec![Op::Put(put)])).await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let secrets = SecretStore::new(ControlKeyspace::new(store.clone()), dir.path());
        Self { store, dir, secrets, acme: AcmeSettings::default() }
    }

    /// Runs a daemon's loops during `test`.
    async fn run<T>(&self, test: impl AsyncFnOnce(&Certificates) -> T) -> T {
        let (control, tasks) = (ControlKeyspace::new(self.store.clone()), Tasks::new());
        let certificates = Certificates::new(control, self.secrets.clone(), self.acme.clone());
        let loops = tokio::spawn(certificates.run("node", tasks.clone()));
        let result = tokio::time::timeout(Duration::from_secs(30), test(&certificates)).await;
        tasks.cancel();
        loops.await.unwrap();
        result.unwrap()
    }

    async fn set(&self, name: &str, value: &str) {
        let change = SecretChange::Set(SecretValue::new(value));
        let prepared = self.secrets.prepare("shop", name, &change, &ChangeNote::default()).await;
        self.store.txn(prepared.unwrap().txn).await.unwrap();
    }
}

/// Waits until a certificate other than `old` is served.
async fn served(certificates: &Certificates, old: Option<&SiteCertificate>) -> SiteCertificate {
    let mut served = certificates.served();
    let served =
        served.wait_for(|new| new.as_ref().is_some_and(|new| new.certificates.first() != old));
    served.await.unwrap().clone().unwrap().certificates.remove(0)
}

async fn settled(certificates: &Certificates) -> CertificateStatus {
    loop {
        match certificates.list(Some("shop")).await.unwrap().remove(0) {
            status if status.state == Pending => tokio::task::yield_now().await,
            status => return status,
        }
    }
}

#[tokio::test]
async fn certificates_survive_a_key_rotation_and_are_reissued_after_a_loss() {
    let fixture = Fixture::new(RouteTls::Local).await;
    let first = fixture.run(async |running| served(running, None).await).await;
    fixture.secrets.rotate_key(false).await.unwrap();
    let ca = fixture.run(async |running| {
        assert_eq!(served(running, None).await, first);
        running.renew("a.test").await.unwrap();
        served(running, Some(&first)).await;
        running.development_ca().await.unwrap()
    });
    let ca = ca.await;
    std::fs::remove_file(fixture.dir.path().join(ROOT_KEY_FILE)).unwrap();
    let test = async |running: &Certificates| {
        assert!(settled(running).await.error.unwrap().contains("rotate --force"));
        fixture.secrets.rotate_key(true).await.unwrap();
        running.renew("a.test").await.unwrap();
        served(running, None).await;
        assert_ne!(running.development_ca().await.unwrap(), ca);
    };
    fixture.run(test).await;
}

#[tokio::test]
async fn the_old_pair_serves_until_both_secrets_match() {
    let fixture = Fixture::new(RouteTls::Secrets { cert: "cert".into(), key: "key".into() }).await;
    let (old, new) = (bundle("a.test"), bundle("a.test"));
    let test = async |running: &Certificates| {
        fixture.set("cert", &old).await;
        fixture.set("key", &old).await;
        let first = served(running, None).await;
        let change = async {
            fixture.set("cert", &new).await;
            assert!(settled(running).await.error.unwrap().contains("another certificate"));
            fixture.set("key", &new).await;
        };
        let (second, ()) = tokio::join!(served(running, Some(&first)), change);
        assert_eq!(second.chain_pem + &second.key_pem, new);
    };
    fixture.run(test).await;
}

#[tokio::test]
async fn retry_after_outlives_the_daemon() {
    let mut fixture = Fixture::new(RouteTls::Acme).await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let ca = fixture.dir.path().join("ca.pem");
    std::fs::write(&ca, DevelopmentCa::generate().unwrap()).unwrap();
    fixture.acme = AcmeSettings::new(None, None, ca.to_str()).unwrap();
    fixture.acme.directory = format!("http://{}/", listener.local_addr().unwrap());
    assert_eq!(fixture.run(settled).await.state, Disabled);

    fixture.acme.has_http_listener = true;
    let refuse = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        let response = b"HTTP/1.1 503 Busy\r\nretry-after: 90000\r\ncontent-length: 0\r\n\r\n";
        stream.write_all(response).await.unwrap();
        stream
    };
    let (status, _stream) = tokio::join!(fixture.run(settled), refuse);
    assert!(status.next_order_ms > Some(synod_sys::clock::now_ms() + DAY), "{status:?}");
    assert_eq!(fixture.run(settled).await, status);
}
