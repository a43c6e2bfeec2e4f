//! `synod export k8s`.

use anyhow::Result;
use clap::Args;
use synod_cli_app::config_sources;
use synod_cli_session::CliSession;
use synod_cli_session::manifest_file::{self, ManifestArgs};
use synod_k8s::{ExportOptions, Installation, MeshProvider, export};
use synod_operation::{Failure, FailureKind};
use synod_term::Exit;

use crate::output;

#[derive(Debug, Args)]
pub(crate) struct K8sArgs {
    #[command(flatten)]
    manifest: ManifestArgs,

    /// The Gateway that the routes attach to
    #[arg(long, value_name = "[NAMESPACE/]NAME", default_value = "gateway")]
    gateway: String,

    /// What enforces the app's rules; required if the app has `mesh`
    #[arg(long, value_name = "MESH", value_parser = MeshProvider::CHOICES)]
    mesh: Option<String>,

    /// Name built images PREFIX/APP-SERVICE
    #[arg(long, value_name = "PREFIX")]
    registry: Option<String>,

    /// The Secret with which Pods pull images
    #[arg(long, value_name = "NAME")]
    pull_secret: Option<String>,

    /// The storage class of volume claims, instead of the cluster's default
    #[arg(long, value_name = "NAME")]
    storage_class: Option<String>,

    /// The size of each volume claim
    #[arg(long, value_name = "SIZE", default_value = "10Gi")]
    volume_size: String,
}

pub(crate) fn run(session: &CliSession, args: &K8sArgs) -> Result<Exit> {
    let app = manifest_file::read(&args.manifest, session)?;
    output::require_image(&app)?;
    if app.mesh.is_some() && args.mesh.is_none() {
        let message = format!(
            "{} has `mesh`; add --mesh istio, linkerd or network-policy, or none to omit its rules",
            app.name
        );
        return Err(Failure::new(FailureKind::Usage, message).into());
    }
    let options = ExportOptions {
        configs: config_sources::read(&app, &session.terminal)?,
        cluster: Installation {
            registry: args.registry.clone(),
            pull_secret: args.pull_secret.clone(),
            storage_class: args.storage_class.clone(),
            volume_size: Some(args.volume_size.clone()),
            mesh: args.mesh.as_ref().and_then(|name| name.parse().ok()),
            ..Installation::default()
        },
        gateway: args.gateway.clone(),
    };
    let exported = export(&app, &options)
        .map_err(|error| Failure::new(FailureKind::Usage, error.to_string()))?;
    output::print(
        &session.terminal,
        &exported.objects,
        exported.omissions.iter().map(ToString::to_string),
    )
}
