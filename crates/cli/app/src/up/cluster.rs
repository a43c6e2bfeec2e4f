//! The steps that `synod up` adds for a cluster.

mod architecture;
mod paths;
mod registry;
mod upload;
mod variables;

use std::fs;

use anyhow::Result;
use synod_api::ApplyRequest;
use synod_build::builds::images::push_sources;
use synod_cli_session::CliSession;
use synod_client::AdminClient;
use synod_daemon::launch;
use synod_images::{ImageStore, ImageWriter};
use synod_operation::{Failure, FailureKind, Interrupts};
use synod_spec::{App, MountSource, Service};

use architecture::NodeArchitectures;
use registry::AppRepository;

/// The cluster to which an app is deployed.
pub(super) struct ClusterTarget<'a> {
    session: &'a CliSession,
    client: AdminClient,
    architectures: NodeArchitectures,
    /// Set on Kubernetes, whose nodes pull images from registries.
    repository: Option<AppRepository>,
}

impl<'a> ClusterTarget<'a> {
    /// Refuses services that the cluster cannot run, and chooses the platforms of images. Returns
    /// `None` outside a cluster, and for a test, which stays on this machine.
    pub(super) async fn open(
        session: &'a CliSession,
        request: &mut ApplyRequest,
    ) -> Result<Option<Self>> {
        if request.apply.orphan_after_ms.is_some() || !session.is_cluster()? {
            return Ok(None);
        }
        let app = &mut request.apply.app;
        if session.data_dir.client().kube_location().is_some() {
            refuse(synod_k8s::check(app).iter().map(ToString::to_string))?;
        } else if session.data_dir.is_remote() {
            refuse(app.services.values().filter_map(pinning_reason))?;
        }
        let client = launch::ensure(&session.data_dir, &session.terminal).await?;
        let nodes = session.with_retry(async || client.list_nodes().await).await?;
        let health = session.with_retry(async || client.show_health().await).await?;
        let mut architectures = NodeArchitectures::new(nodes.nodes);
        portable_mut(app).for_each(|service| architectures.choose_platform(service));
        let mut repository = None;
        if let Some(installation) = &health.info.kubernetes {
            // Synod knows only the nodes of its own Pods, so it rules out no platform.
            architectures = NodeArchitectures::new(Vec::new());
            let sources = push_sources(app, &session.data_dir);
            let created = AppRepository::new(installation, &app.name, sources);
            repository = Some(created.map_err(|problem| refusal(&problem))?);
        }
        Ok(Some(Self { session, client, architectures, repository }))
    }

    pub(super) fn is_kubernetes(&self) -> bool {
        self.repository.is_some()
    }

    /// Makes the portable services of a resolved request independent of this machine.
    pub(super) fn relocate(&self, request: &mut ApplyRequest) -> Result<()> {
        let data_dir = &self.session.data_dir;
        let (app, store) = (&mut request.apply.app, ImageStore::new(data_dir.images()));
        let checked = portable_mut(app).map(|it| self.architectures.constrain(it, &store));
        refuse(checked.filter_map(Result::err))?;
        if let Some(repository) = &self.repository {
            repository.rename_images(app);
            refuse(portable_mut(app).filter_map(|it| registry::resolve_user(it, &store).err()))?;
        }
        // The parser resolves paths against the canonical location of the manifest.
        let manifest = fs::canonicalize(&app.path)?;
        let text = synod_manifest::decode_text(&fs::read(&manifest)?).unwrap_or_default();
        let daemon_dir = text.contains("${daemon.dir}").then(|| data_dir.path());
        paths::relocate(app, manifest.parent().unwrap_or(&manifest), daemon_dir);
        if let Some(environment) = &request.caller_env {
            refuse(variables::move_to_secrets(app, environment, &mut request.secrets))?;
        }
        for service in portable_mut(app) {
            request.apply.builds.remove(&service.name);
            request.apply.sources.remove(&service.name);
        }
        if app.is_relocated() {
            request.caller_env = None;
        }
        Ok(())
    }

    /// Relocates the request, and stores its images and artifacts on a majority of the servers, or
    /// in the registry.
    pub(super) async fn prepare(
        &self,
        request: &mut ApplyRequest,
        store: Option<&ImageWriter>,
        interrupts: &mut Interrupts,
    ) -> Result<()> {
        let local = request.apply.app.clone();
        self.relocate(request)?;
        let Some(store) = store else { return Ok(()) };
        let terminal = &self.session.terminal;
        let upload = async || match &self.repository {
            Some(repository) => repository.push(&local, store, terminal).await,
            None => upload::run(&self.client, store, &local, terminal).await,
        };
        tokio::select! {
            biased;
            () = interrupts.next() => {
                Err(Failure::new(FailureKind::Interrupted, "interrupted; nothing was changed").into())
            }
            uploaded = self.session.with_retry(upload) => uploaded,
        }
    }
}

fn portable_mut(app: &mut App) -> impl Iterator<Item = &mut Service> {
    app.services.values_mut().filter(|service| service.is_portable())
}

/// Explains why a service can run only on this machine, and names the key that changes that.
fn pinning_reason(service: &Service) -> Option<String> {
    let name = &service.name;
    match service.mounts().iter().find(|mount| matches!(mount.source, MountSource::Bind(_))) {
        _ if service.is_portable() => None,
        Some(mount) => Some(format!(
            "service.{name}.volumes: {} is mounted from this machine; use a named volume or \
             `files`, or copy it into the image",
            mount.target
        )),
        None => Some(format!(
            "service.{name}: runs from this machine's files; add artifact = \"DIRECTORY\" to upload \
             them, or image = \"NAME\""
        )),
    }
}

fn refuse(problems: impl IntoIterator<Item = String>) -> Result<()> {
    let problems = Vec::from_iter(problems);
    if problems.is_empty() {
        return Ok(());
    }
    Err(refusal(&problems.join("\n  ")).into())
}

fn refusal(problems: &str) -> Failure {
    let message =
        format!("the cluster cannot run this app; nothing was changed [SYN-0001]\n  {problems}");
    Failure::new(FailureKind::Usage, message)
}
