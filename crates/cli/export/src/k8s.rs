//! `synod export k8s`.

use anyhow::Result;
use clap::Args;
use synod_cli_app::config_sources;
use synod_cli_session::CliSession;
use synod_cli_session::manifest_file::{self, ManifestArgs};
use synod_k8s::{ExportOptions, Installation, export};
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
    let options = ExportOptions {
        configs: config_sources::read(&app, &session.terminal)?,
        cluster: Installation {
            registry: args.registry.clone(),
            pull_secret: args.pull_secret.clone(),
            storage_class: args.storage_class.clone(),
            volume_size: Some(args.volume_size.clone()),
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
