//! A deployer on an in-memory store, and two apps that share a configuration.

use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use synod_controller::{ChangeNote, ControlKeyspace, list};
use synod_document::ConfigContent;
use synod_jobs::{ApplyParams, ApplyPlan, Jobs, keys};
use synod_manifest::ManifestOptions;
use synod_placement::Job;
use synod_secrets::{SecretChange, SecretStore};
use synod_spec::ConfigFormat;
use synod_store::{KeyRange, SYNOD};
use synod_testkit::{FaultyStore, WritePhase};
use tempfile::TempDir;

use crate::{ChangeOutcome, ConfigChange, DeployError, DeployRequest, Deployer};

pub(super) const SHOP: &str = r#"
app = "shop"
config.prices.file = "prices.yaml"
secret.db.generate = "16B"
[service.variable]
run = "./run"
build = "make"
env = { A = "${config.prices.a}", DB = "${secret.db}" }
[service.rolled]
run = "./run"
files = { prices = "config.prices", old = "secret.db.previous" }
[service.signalled]
run = "./run"
files = { prices = "config.prices", db = "secret.db" }
reload = "signal:HUP"
[service.plain]
run = "./run"
"#;

pub(super) const READER: &str = r#"
app = "reader"
config.shared.from = "shop/prices"
[service.web]
run = ["./run", "${config.shared.b}"]
"#;

pub(super) fn request(manifest: &str) -> DeployRequest {
    let app =
        synod_manifest::parse(manifest, Path::new("/srv/app.toml"), &ManifestOptions::default());
    let builds = [("variable".into(), "b1".into())].into();
    let sources = BTreeMap::new();
    DeployRequest::new(ApplyParams {
        app: app.unwrap(),
        builds,
        sources,
        orphan_after_ms: None,
        force: false,
        on_save: false,
        skip_canary: false,
    })
}

pub(super) fn prices(a: u64, b: u64) -> String {
    format!("a: {a}\nb: {b}\n")
}

pub(super) fn shop(prices: &str) -> DeployRequest {
    let configs = [("prices".into(), ConfigContent::new(ConfigFormat::Yaml, prices))].into();
    DeployRequest { configs, ..request(SHOP) }
}

pub(super) struct Fixture {
    pub(super) store: Arc<FaultyStore>,
    pub(super) jobs: Jobs,
    pub(super) dir: TempDir,
}

impl Fixture {
    pub(super) fn new() -> Self {
        let store = FaultyStore::in_memory();
        Self { jobs: Jobs::new(store.clone()), store, dir: tempfile::tempdir().unwrap() }
    }

    pub(super) async fn with_shop() -> Self {
        let fixture = Self::new();
        fixture.apply(shop(&prices(1, 1))).await.unwrap();
        fixture
    }

    /// Returns a new deployer, which shares no queue with the others.
    pub(super) fn deployer(&self) -> Deployer {
        let control = ControlKeyspace::new(self.store.clone());
        Deployer::new(control.clone(), SecretStore::new(control, self.dir.path()))
    }

    pub(super) async fn apply(&self, request: DeployRequest) -> Result<ApplyPlan, DeployError> {
        self.deployer().apply(&self.jobs, &request).await
    }

    pub(super) async fn set(&self, text: &str) -> Result<ChangeOutcome, DeployError> {
        self.change(ConfigChange::Set { profile: None, text: text.into() }, None).await
    }

    pub(super) async fn change(
        &self,
        change: ConfigChange,
        expected: Option<u64>,
    ) -> Result<ChangeOutcome, DeployError> {
        let note = ChangeNote::new(Some("ops".into()), None, 1);
        self.deployer().change_config("shop", "prices", &change, expected, &note).await
    }

    pub(super) async fn secret(&self, change: SecretChange) -> Result<ChangeOutcome, DeployError> {
        self.deployer().change_secret("shop", "db", &change, &ChangeNote::default()).await
    }

    /// Returns the jobs of all apps, by service.
    pub(super) async fn stored_jobs(&self) -> BTreeMap<String, Job> {
        let listed = list(&*self.store, SYNOD, &[KeyRange::prefix(keys::JOBS)]).await.unwrap();
        let jobs = listed.kvs.iter().map(|kv| keys::decode::<Job>(kv).unwrap());
        jobs.map(|job| (job.spec.name.clone(), job)).collect()
    }

    /// Runs `change`, and names the services whose instances it replaces.
    pub(super) async fn replaced_by<T>(
        &self,
        change: impl Future<Output = Result<T, DeployError>>,
    ) -> Vec<String> {
        let before = self.stored_jobs().await;
        change.await.unwrap();
        let mut jobs = self.stored_jobs().await;
        jobs.retain(|name, job| job.version != before[name].version);
        jobs.into_keys().collect()
    }

    /// Runs `winner` between the reads and the commit of `loser`, unless that writes nothing.
    pub(super) async fn race<L, W>(
        &self,
        loser: impl Future<Output = L>,
        winner: impl Future<Output = W>,
    ) -> (L, Option<W>) {
        let (mut loser, held) = (pin!(loser), self.store.hold_txn(WritePhase::Before, |_| true));
        tokio::select! {
            result = &mut loser => {
                drop(self.store.hold_txn(WritePhase::Before, |_| false));
                (result, None)
            }
            held = held => {
                let won = winner.await;
                held.unwrap().resume();
                (loser.await, Some(won))
            }
        }
    }
}
