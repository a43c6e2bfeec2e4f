//! Resolves the images and artifacts of an app, and finds those that are still in use.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use synod_build::builds::images::ImageResolver;
use synod_build::builds::{self, AppLock, BuildPolicy};
use synod_cli_session::CliSession;
use synod_controller::ControlKeyspace;
use synod_daemon::DaemonOptions;
use synod_daemon::store_handle::StoreHandle;
use synod_datadir::{DataDir, StoreChoice};
use synod_images::{ImageStore, ImageWriter, TaggedImages};
use synod_oci::Digest;
use synod_operation::Interrupts;
use synod_releases::{ReleaseStore, UsedDigests};
use synod_spec::App;
use synod_sys::lock::LockFile;
use synod_task::Tasks;

use crate::caller_env;

/// Selects the work that is repeated although its inputs have not changed.
#[derive(Clone, Copy)]
pub(crate) struct RefreshPolicy {
    pub(crate) build: BuildPolicy,
    pub(crate) always_pull: bool,
}

impl From<BuildPolicy> for RefreshPolicy {
    fn from(build: BuildPolicy) -> Self {
        Self { build, always_pull: false }
    }
}

pub(crate) fn resolver(session: &CliSession, policy: RefreshPolicy) -> ImageResolver<'_> {
    ImageResolver {
        data_dir: &session.data_dir,
        build_policy: policy.build,
        always_pull: policy.always_pull,
        keeps_archives: false,
        variable: |app, name| match std::env::var(name) {
            Ok(value) => Ok(Some(value)),
            Err(_) => caller_env::dotenv_value(app, name),
        },
        reporter: &session.terminal,
    }
}

/// Runs the stale builds and sets the app's digests. Nothing is pruned until the result is dropped.
pub(crate) async fn prepare(
    session: &CliSession,
    app: &mut App,
    lock: &AppLock,
    interrupts: &mut Interrupts,
) -> Result<Option<ImageWriter>> {
    let (CliSession { data_dir, terminal }, policy) = (session, BuildPolicy::IfChanged);
    let _output = builds::build_all(app, lock, data_dir, policy, terminal, interrupts).await?;
    resolver(session, policy.into()).resolve(app, lock, interrupts).await
}

/// Gives the services outside `selected` their applied digests, so that a save rebuilds only the
/// watched services.
pub(crate) async fn keep_unselected(
    data_dir: &DataDir,
    app: &mut App,
    selected: &App,
) -> Result<()> {
    let unselected =
        app.services.values_mut().filter(|it| !selected.services.contains_key(&it.name));
    let services: Vec<_> = unselected.filter(|service| builds::runs_stored_copy(service)).collect();
    if services.is_empty() {
        return Ok(());
    }
    let applied = data_dir.client().app(&app.name).show_manifest().await?.app;
    for service in services {
        let Some(old) = applied.services.get(&service.name) else { continue };
        if let (Some(new), Some(old)) = (service.image_mut(), old.image())
            && (&new.source, &new.platform) == (&old.source, &old.platform)
        {
            new.digest.clone_from(&old.digest);
        }
        if let (Some(new), Some(old)) = (&mut service.artifact, &old.artifact)
            && new.path == old.path
        {
            new.digest.clone_from(&old.digest);
        }
    }
    Ok(())
}

/// Releases `lock`, then removes the unused artifacts and unnamed images. Does nothing if the app
/// took no lock, or another command holds one.
pub(crate) async fn collect_garbage(session: &CliSession, lock: Option<ImageWriter>) {
    // A cluster does not know which images this machine's own apps use.
    let Some(lock) = lock.filter(|_| !session.data_dir.is_remote()) else { return };
    drop(lock);
    let prune = async {
        if let Some(pruner) = ImageStore::new(session.data_dir.images()).pruner()? {
            pruner.prune(&roots(&used_digests(&session.data_dir).await?), TaggedImages::Keep)?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = prune.await {
        session.terminal.info(&format!("warning: cannot remove unused images: {error:#}"));
    }
}

pub(crate) fn roots(used: &UsedDigests) -> BTreeSet<Digest> {
    used.current.keys().chain(used.releases.keys()).flat_map(|digest| digest.parse()).collect()
}

/// Returns the digests of apps, releases and running instances.
pub(crate) async fn used_digests(data_dir: &DataDir) -> Result<UsedDigests> {
    let mut used =
        stored_digests(data_dir).await.context("cannot find the images that are in use")?;
    for instance in synod_agent::offline::running(data_dir.path())? {
        for digest in instance.digests {
            used.current
                .entry(digest)
                .or_default()
                .insert(format!("{}/{}", instance.app, instance.service));
        }
    }
    Ok(used)
}

/// Asks the daemon, or else reads its store. Starting a daemon would start every stored app.
async fn stored_digests(data_dir: &DataDir) -> Result<UsedDigests> {
    let client = data_dir.client();
    if client.is_up().await {
        return client.list_digests().await;
    }
    if !StoreChoice::may_have_state(data_dir)? {
        return Ok(UsedDigests::default());
    }
    let _lock =
        LockFile::acquire(&data_dir.lock()).context("the daemon does not respond; try again")?;
    let tasks = Tasks::new();
    let handle = StoreHandle::open(data_dir, &DaemonOptions::default(), &tasks).await?;
    let used = ReleaseStore::new(ControlKeyspace::new(handle.store.clone())).used_digests().await;
    tasks.cancel();
    handle.close().await;
    Ok(used?)
}
